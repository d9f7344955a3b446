use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_runtime::RuntimeExt;

use super::distributed_cache::DistributedCache;
use crate::scope::CloseFailure;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};

/// Waits for [`replayed`](DistributedCache::replayed), for 30 s in a scope that has no time limit.
///
/// It fails if a removal was discarded, or hasn't reached a node when the time is up. Other clones
/// of the cache keep working, but it doesn't wait for their later removals.
impl<K: 'static, V: 'static> AsyncClose for DistributedCache<K, V> {
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), CloseFailure> {
        let replayed = pin!(self.0.replicas.replayed());
        let time_up = pin!(self.runtime().sleep(limit));
        if let Either::Left((result, _)) = select(replayed, time_up).await {
            return result.map_err(|error| CloseFailure::Failed(error.into()));
        }

        let loss = match self.stats().removals_pending {
            0 => "not all removals reached their nodes: some are still in flight".to_owned(),
            pending => format!("not all removals reached their nodes: {pending} pending"),
        };
        Err(CloseFailure::Failed(loss.into()))
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
