use std::time::Duration;

use super::{BatchWriter, FlushError};
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};

/// Calls [`shutdown`](BatchWriter::shutdown), with 30 s in a scope that has no time limit.
///
/// It fails if a put's item was ever discarded, or is still unwritten when the time is up.
impl<T: Send> AsyncClose for BatchWriter<T> {
    type Error = FlushError;

    fn close(self) -> impl Future<Output = Result<(), FlushError>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), FlushError> {
        self.shutdown(limit).await
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
