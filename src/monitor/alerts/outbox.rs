//! Queues alerts and emits them, so that a slow handler doesn't delay the readings.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{Runtime, RuntimeExt};

use super::alert::Alert;
use crate::config::ConfigError;
use crate::event::EventEmitter;
use crate::executor::CancellationToken;
use crate::log;
use crate::queue::{Overflow, Queue};
use crate::sync::lock;

/// How long a shutdown waits for the handlers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The alerts that were raised but not yet handled.
pub(crate) struct Outbox {
    pub(crate) queue: Queue<Alert>,
    /// Handler calls that failed or panicked.
    pub(crate) failed: AtomicU64,
    /// The thread that is polling a handler right now.
    handler_thread: Mutex<Option<ThreadId>>,
    /// Cancelled once the delivery task is gone, as it is after its runtime has shut down.
    ended: CancellationToken,
}

impl Outbox {
    pub(crate) fn new() -> Result<Self, ConfigError> {
        Ok(Self {
            queue: Queue::new(Overflow::DropOldest(1_024))?.discard_on_drop(),
            failed: AtomicU64::new(0),
            handler_thread: Mutex::new(None),
            ended: CancellationToken::new(),
        })
    }

    /// Returns the delivery task, which emits the alerts one at a time.
    pub(super) fn deliver(self: Arc<Self>, emitter: EventEmitter) -> impl Future<Output = ()> {
        let ended = self.ended.clone().drop_guard();
        async move {
            let _ended = ended;
            while let Ok(alert) = self.queue.get().await {
                let mut emit = pin!(emitter.emit(alert));
                let report = poll_fn(|cx| {
                    *lock(&self.handler_thread) = Some(thread::current().id());
                    let polled = emit.as_mut().poll(cx);
                    *lock(&self.handler_thread) = None;
                    polled
                })
                .await;

                self.failed.fetch_add(report.failed() as u64, Ordering::Relaxed);
                // This can't fail right after `get`.
                let _ = self.queue.task_done();
            }
        }
    }

    /// Waits until all alerts are handled, or never will be.
    pub(crate) async fn delivered(&self) {
        self.ended.run_until_cancelled(self.queue.join()).await;
    }

    /// Waits for the handlers, for at most [`DRAIN_TIMEOUT`].
    pub(crate) async fn drain<R: Runtime>(&self, rt: &R) {
        // A handler that shuts the monitor down would wait for itself.
        if *lock(&self.handler_thread) == Some(thread::current().id()) {
            return;
        }

        let time_up = async {
            // A timer need not be `Sync`. The mutex makes this future `Sync`.
            let timer = Mutex::new(Box::pin(rt.sleep(DRAIN_TIMEOUT)));
            poll_fn(|cx| lock(&timer).as_mut().poll(cx)).await;
            log::alerts_undelivered(self.queue.len());
        };
        select(pin!(self.delivered()), pin!(time_up)).await;
    }
}
