//! When a run ends by itself.

/// When the keeper stops taking jobs by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// Never: only the token or a permanent error stops it.
    Stopped,
    /// The run has no job, and none can be taken now.
    Idle,
    /// The queue has only dead jobs.
    Empty,
}
