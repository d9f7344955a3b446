use std::time::Duration;

/// A snapshot of a [`BatchWriter`](super::BatchWriter)'s counters.
///
/// Once its put or `write` has ended, each item is in exactly one of `pending`, `written`,
/// `discarded` and `rejected`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchWriterStats {
    /// Items that were accepted, and are waiting or being written.
    pub pending: usize,
    /// Items whose call succeeded.
    pub written: u64,
    /// Items that were accepted, and then discarded.
    pub discarded: u64,
    /// Items that a put returned in an error, whose put was cancelled, or that a `write` has
    /// withdrawn. An item that you put again counts again.
    pub rejected: u64,
    /// Calls of the write function that have begun, including retries and halves.
    pub calls: u64,
    /// Calls that returned an error, panicked or timed out.
    pub failed: u64,
    /// Whether items are pending, and the last call has failed.
    pub is_failing: bool,
    /// The age of the oldest pending item, or zero if there is none.
    pub oldest: Duration,
}
