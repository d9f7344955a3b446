use std::time::Duration;

/// Counters for a [`Debouncer`](super::Debouncer).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DebouncerStats {
    /// The number of keys whose newest value isn't saved yet.
    pub unsaved: usize,
    /// Calls of `put`, including rejected ones.
    pub puts: u64,
    /// Values that `put` rejected.
    pub rejected: u64,
    /// Calls of the function, including retries.
    pub calls: u64,
    /// Calls that returned an error or panicked.
    pub failed: u64,
    /// Failed calls that returned a [`GiveUp`](crate::GiveUp).
    pub gave_up: u64,
    /// The age of the oldest running call, or zero if there is none.
    pub oldest_call: Duration,
}
