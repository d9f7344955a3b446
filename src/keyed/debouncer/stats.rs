use std::time::Duration;

use crate::uncompared::Uncompared;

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
    pub(crate) oldest_call: Uncompared<Duration>,
}
