use std::time::Duration;

use futures_util::TryFutureExt;

use super::buffered::BufferedSubscription;
use super::error::DrainError;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose};

/// Calls [`shutdown`](BufferedSubscription::shutdown), with 30 s in a scope that has no time limit.
///
/// It fails if the handler has ever failed, or if events are unhandled when the time is up. Events
/// that the overflow policy dropped or rejected are no error.
impl AsyncClose for BufferedSubscription {
    type Error = DrainError;

    fn close(self) -> impl Future<Output = Result<(), DrainError>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), DrainError> {
        self.shutdown(limit).await
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(Box::pin(this.shutdown(limit).err_into()))
    }
}
