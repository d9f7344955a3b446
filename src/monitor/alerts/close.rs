use std::pin::pin;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::select;
use mtaio_runtime::RuntimeExt;

use super::monitor::Monitor;
use crate::scope::CloseFailure;
use crate::scope::async_close::{AsyncClose, DEFAULT_CLOSE_LIMIT, SharedClose};

/// Like [`shutdown`](Monitor::shutdown), but waits for the handlers until the time is up. That is
/// 30 s in a scope that has no time limit.
///
/// It fails if alerts are undelivered by then, or if any were ever
/// [dropped](crate::monitor::MonitorStats::dropped). The failures of handlers that you add directly
/// to the [`emitter`](Monitor::emitter) don't count, so page with
/// [`on_alert`](crate::monitor::MonitorBuilder::on_alert).
impl AsyncClose for Monitor {
    type Error = CloseFailure;

    fn close(self) -> impl Future<Output = Result<(), CloseFailure>> + Send {
        self.close_in(DEFAULT_CLOSE_LIMIT)
    }

    async fn close_in(self, limit: Duration) -> Result<(), CloseFailure> {
        self.finish_within(limit).await
    }

    fn __close_shared(this: &Self, limit: Duration) -> Option<SharedClose<'_>> {
        Some(Box::pin(this.finish_within(limit).err_into()))
    }
}

impl Monitor {
    async fn finish_within(&self, limit: Duration) -> Result<(), CloseFailure> {
        let outbox = &self.shared.outbox;
        let finished = async {
            // The retries don't wait for the last reading, which may hang.
            outbox.retries.hurry();
            self.stop_readings().await;
            outbox.delivered().await;
        };
        select(pin!(finished), pin!(self.shared.rt.sleep(limit))).await;

        let undelivered = outbox.waiting() + outbox.queue.stats().in_work;
        let dropped = outbox.dropped();
        if undelivered == 0 && dropped == 0 {
            return Ok(());
        }

        let loss =
            format!("not all alerts were delivered: {undelivered} undelivered, {dropped} dropped");
        Err(CloseFailure::Failed(loss.into()))
    }
}
