//! Queues alerts and emits them, so that a slow handler doesn't delay the readings.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use futures_util::future::{join, select};
use mtaio_runtime::{Runtime, RuntimeExt};

use super::alert::Alert;
use super::backlog::Backlog;
use super::retries::Retries;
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
    pub(super) retries: Arc<Retries>,
    /// Handler calls that failed or panicked during an emit.
    failed: AtomicU64,
    /// The thread that is polling a handler right now.
    handler_thread: Mutex<Option<ThreadId>>,
    /// Cancelled once the delivery task is gone, as it is after its runtime has shut down.
    ended: CancellationToken,
}

impl Outbox {
    pub(super) fn new(retries: Arc<Retries>) -> Result<Self, ConfigError> {
        Ok(Self {
            queue: Queue::new(Overflow::DropOldest(1_024))?.discard_on_drop(),
            retries,
            failed: AtomicU64::new(0),
            handler_thread: Mutex::new(None),
            ended: CancellationToken::new(),
        })
    }

    /// Returns the delivery task, which emits one alert at a time, and makes the retries.
    pub(super) fn deliver(self: Arc<Self>, emitter: EventEmitter) -> impl Future<Output = ()> {
        let ended = self.ended.clone().drop_guard();
        async move {
            let _ended = ended;
            let emits = async {
                while let Ok(alert) = self.queue.get().await {
                    let report = emitter.emit(alert).await;
                    self.failed.fetch_add(report.failed() as u64, Ordering::Relaxed);
                    // This can't fail right after `get`.
                    let _ = self.queue.task_done();
                }
            };
            join(self.run_handlers(emits), self.run_handlers(self.retries.run())).await;
        }
    }

    /// Awaits `calls`, and lets [`drain`](Self::drain) recognize a call from inside them.
    async fn run_handlers<T>(&self, calls: impl Future<Output = T>) -> T {
        let mut calls = pin!(calls);
        poll_fn(|cx| {
            *lock(&self.handler_thread) = Some(thread::current().id());
            let polled = calls.as_mut().poll(cx);
            *lock(&self.handler_thread) = None;
            polled
        })
        .await
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len() + self.retries.sum(Backlog::waiting)
    }

    pub(super) fn dropped(&self) -> u64 {
        self.queue.dropped() + self.retries.sum(|backlog| backlog.dropped)
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed) + self.retries.failed.load(Ordering::Relaxed)
    }

    /// Reports the alerts that are lost because the monitor is being dropped.
    pub(super) fn report_undelivered(&self) {
        let alerts = self.queue.len() + self.retries.sum(Backlog::len);
        if alerts > 0 {
            log::monitor_dropped(alerts);
            log::print_loss(
                "Monitor",
                alerts,
                "await its `shutdown`, and check its alert handlers",
            );
        }
    }

    /// Waits until all alerts are handled, or never will be.
    pub(crate) async fn delivered(&self) {
        let handled = async {
            self.queue.join().await;
            self.retries.settled().await;
        };
        self.ended.run_until_cancelled(handled).await;
    }

    /// Waits for the handlers, for at most [`DRAIN_TIMEOUT`].
    pub(crate) async fn drain<R: Runtime>(&self, rt: &R) {
        self.retries.hurry();

        // A handler that shuts the monitor down would wait for itself.
        if *lock(&self.handler_thread) == Some(thread::current().id()) {
            return;
        }

        let time_up = async {
            // A timer need not be `Sync`. The mutex makes this future `Sync`.
            let timer = Mutex::new(Box::pin(rt.sleep(DRAIN_TIMEOUT)));
            poll_fn(|cx| lock(&timer).as_mut().poll(cx)).await;
            log::alerts_undelivered(self.waiting());
        };
        select(pin!(self.delivered()), pin!(time_up)).await;
    }
}
