//! What executors, scopes and supervisors share to stop a task: its token, and its time.

use std::time::Duration;

pub(crate) mod cleanup;
mod token;

#[cfg(feature = "executor")]
pub use self::token::cancel_on_with_deadline;
pub use self::token::{CancellationToken, Cancelled, DropGuard, RunUntilCancelled};

/// The time that our own components get to stop, if nothing else sets a limit.
pub const DEFAULT_CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// Returns the limit to announce to work that is cut off after `limit`. The last tenth lets it
/// report what it has lost.
#[cfg(feature = "scope")]
pub(crate) fn announced(limit: Duration) -> Duration {
    limit - limit / 10
}
