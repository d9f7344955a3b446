use std::hash::Hash;
use std::time::Duration;

use super::Debouncer;
use crate::scope::CloseFailure;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};
use crate::sync::lock;

/// Calls [`shutdown`](Debouncer::shutdown), with 30 s in a scope that has no time limit.
///
/// It fails with the number of unsaved values, including those that were
/// [evicted](super::DebouncerBuilder::max_keys). To keep the values, call `shutdown` yourself.
impl<K, V> AsyncClose for Debouncer<K, V>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), CloseFailure> {
        let unsaved = self.shutdown(limit).await.len();
        let evicted = lock(&self.0.state).evicted;
        if unsaved == 0 && evicted == 0 {
            return Ok(());
        }

        let loss = format!("not all values were saved: {unsaved} unsaved, {evicted} evicted");
        Err(CloseFailure::Failed(loss.into()))
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
