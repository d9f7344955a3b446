use std::time::Duration;

use super::layered_cache::LayeredCache;
use crate::scope::CloseFailure;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};

/// Closes the [shared cache](LayeredCache::remote), which waits for its pending removals.
///
/// It fails if a removal was discarded, or hasn't reached a node when the time is up.
impl<K: Send + Sync + 'static, V: Send + Sync + 'static> AsyncClose for LayeredCache<K, V> {
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), CloseFailure> {
        self.remote().clone().close_in(limit).await
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
