use std::time::Duration;

use super::shutdown::{Drain, ShutdownError};
use super::task_executor::TaskExecutor;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};

/// The longest wait for tasks that were cancelled.
const MAX_GRACE: Duration = Duration::from_secs(1);

/// Calls [`shutdown`](TaskExecutor::shutdown), with 30 s in a scope that has no time limit.
///
/// It cancels the remaining tasks for the last tenth of that time, or the last second if that is
/// shorter. It fails if a task was cut off or is stuck, or if the executor has any
/// [`failures`](TaskExecutor::failures).
impl AsyncClose for TaskExecutor {
    type Error = ShutdownError;

    fn close(self) -> impl Future<Output = Result<(), ShutdownError>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), ShutdownError> {
        let grace = (limit / 10).min(MAX_GRACE);
        self.shutdown(Drain::within(limit.saturating_sub(grace)).grace(grace)).await.into_result()
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
