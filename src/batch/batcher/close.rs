use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::RuntimeExt;

use super::Batcher;
use super::state::Phase;
use crate::scope::CloseFailure;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose, close_handle};
use crate::sync::lock;

/// Calls [`shutdown`](Batcher::shutdown), and waits 30 s in a scope that has no time limit.
///
/// It fails with the number of batches that haven't ended by then. It doesn't cancel them. A batch
/// that fails is no error here, since its callers get the error.
impl<In: Send, Out: Send, E: Send> AsyncClose for Batcher<In, Out, E> {
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), CloseFailure> {
        let shared = &*self.0;
        select(pin!(shared.shutdown()), pin!(shared.settings.rt.sleep(limit))).await;

        let state = lock(&shared.state);
        let unfinished = || state.batches.iter().filter(|(_, batch)| batch.phase != Phase::Done);
        let batches = unfinished().count();
        if batches == 0 {
            return Ok(());
        }

        let calls: usize = unfinished().map(|(_, batch)| batch.callers.len()).sum();
        let loss = format!("not all batches ended: {batches} unfinished, {calls} calls waiting");
        Err(CloseFailure::Failed(loss.into()))
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(close_handle(this, limit))
    }
}
