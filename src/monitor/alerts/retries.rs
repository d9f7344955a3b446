//! Calls the `on_alert` handlers, and calls them again for the alerts on which they have failed.
//!
//! The emitter makes the first call, so that its order, hooks and `Flow` apply. A retry goes only
//! to the handler that failed, and runs beside the emits, so it delays no other receiver.

use std::error::Error;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, Either, join_all, select};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use super::alert::Alert;
use super::backlog::{Backlog, Loss, Outcome};
use crate::contain::{Contained, discard};
use crate::event::{EventEmitter, Flow, Handler, HandlerOutput};
use crate::log;
use crate::retryable::{GiveUp, Retryable};
use crate::sync::{Signal, lock};

type BoxError = Box<dyn Error + Send + Sync>;
type Call<'a> = BoxFuture<'a, Result<Flow, BoxError>>;

/// An `on_alert` handler of any type.
#[derive(Clone)]
pub(super) struct AlertHandler(Arc<dyn Fn(&Alert) -> Call<'_> + Send + Sync>);

impl AlertHandler {
    pub(super) fn new(handler: impl for<'a> Handler<'a, Alert>) -> Self {
        Self(Arc::new(move |alert| {
            let handler = handler.clone();
            Box::pin(async move { handler.call(alert).await.into_flow() })
        }))
    }
}

/// The handlers of a monitor, each with its undelivered alerts.
pub(super) struct Retries {
    rt: DynRuntime,
    handlers: Vec<(AlertHandler, Mutex<Backlog>)>,
    /// Notified after each change of a backlog.
    changed: Signal,
    /// Retries that failed or panicked.
    pub(super) failed: AtomicU64,
}

/// An alert in the backlog of a handler.
#[derive(Clone, Copy)]
struct Key {
    handler: usize,
    id: u64,
}

impl Retries {
    /// Subscribes the handlers to `emitter`.
    pub(super) fn new(
        rt: &DynRuntime,
        handlers: &[AlertHandler],
        emitter: &EventEmitter,
    ) -> Arc<Self> {
        let retries = Arc::new(Self {
            rt: rt.clone(),
            handlers: handlers.iter().map(|it| (it.clone(), Mutex::default())).collect(),
            changed: Signal::new(),
            failed: AtomicU64::new(0),
        });

        for (index, handler) in handlers.iter().cloned().enumerate() {
            let retries = Arc::downgrade(&retries);
            emitter.on(async move |alert: &Alert| match retries.upgrade() {
                Some(retries) => retries.call_first(index, alert).await,
                // The emitter has outlived the monitor, so nothing could retry the call.
                None => (handler.0)(alert).await,
            });
        }
        retries
    }

    /// Calls a handler for the emitter, unless the alert has to wait for an earlier one.
    async fn call_first(&self, handler: usize, alert: &Alert) -> Result<Flow, BoxError> {
        let now = self.rt.now();
        let Some(id) = self.update(handler, |backlog| backlog.add(alert.clone(), now)) else {
            return Ok(Flow::Continue);
        };

        let mut guard = AbortOnDrop { retries: self, key: Some(Key { handler, id }) };
        let (result, outcome) = self.call(handler, alert).await;
        if let Some(key) = guard.key.take() {
            self.end_call(key, outcome, result.as_ref().err());
        }
        result
    }

    /// Makes the retries of all handlers, one at a time for each. It ends only if there is no handler.
    pub(super) async fn run(&self) {
        let of_handler = |handler| async move {
            loop {
                let (key, alert) = self.next(handler).await;
                self.retry(key, &alert).await;
                self.rt.yield_now().await;
            }
        };
        join_all((0..self.handlers.len()).map(of_handler)).await;
    }

    /// Waits until a retry of this handler is due, and starts it.
    async fn next(&self, handler: usize) -> (Key, Alert) {
        loop {
            let changed = self.changed.changed_since(self.changed.version());
            let Some(due) = lock(&self.handlers[handler].1).next_due() else {
                changed.await;
                continue;
            };

            if let Either::Left(_) = select(pin!(self.rt.sleep_until(due)), changed).await
                && let Some((id, alert)) = self.update(handler, |it| it.start_retry(due))
            {
                return (Key { handler, id }, alert);
            }
        }
    }

    async fn retry(&self, key: Key, alert: &Alert) {
        let called = Contained::new(self.call(key.handler, alert)).await;
        let (result, outcome) = called.unwrap_or_else(|panic| {
            let error = panic.message().to_string().into();
            discard(panic);
            (Err(error), Outcome::Aborted)
        });

        self.failed.fetch_add(result.is_err().into(), Ordering::Relaxed);
        self.end_call(key, outcome, result.as_ref().err());
        discard(result);
    }

    /// Makes all retries due immediately.
    pub(super) fn hurry(&self) {
        (0..self.handlers.len()).for_each(|handler| self.update(handler, Backlog::hurry));
    }

    /// Waits until each alert has been delivered or dropped.
    pub(super) async fn settled(&self) {
        self.changed.until(|| self.sum(Backlog::len) == 0).await;
    }

    /// Adds up a number over the backlogs of all handlers.
    pub(super) fn sum<T: std::iter::Sum>(&self, number: impl Fn(&Backlog) -> T) -> T {
        self.handlers.iter().map(|(_, backlog)| number(&lock(backlog))).sum()
    }

    async fn call(&self, handler: usize, alert: &Alert) -> (Result<Flow, BoxError>, Outcome) {
        let (AlertHandler(call), _) = &self.handlers[handler];
        let result = call(alert).await;
        let outcome = match &result {
            Ok(_) => Outcome::Delivered,
            Err(error) if GiveUp::is_in(&**error) => Outcome::GaveUp,
            Err(error) => Outcome::Failed { retry_after: error.retry_after().unwrap_or_default() },
        };
        (result, outcome)
    }

    fn end_call(&self, key: Key, outcome: Outcome, error: Option<&BoxError>) {
        let now = self.rt.now();
        let loss = self.update(key.handler, |backlog| backlog.end_call(key.id, outcome, now));
        if let Some(Loss { alert, reason }) = loss {
            log::alert_dropped(&alert, reason, error.map(|error| &**error as _));
        }
    }

    /// Changes the backlog of a handler, and keeps it within its limit.
    fn update<T>(&self, handler: usize, change: impl FnOnce(&mut Backlog) -> T) -> T {
        let mut backlog = lock(&self.handlers[handler].1);
        let result = change(&mut backlog);
        let evicted = backlog.trim();
        drop(backlog);

        if let Some(Loss { alert, reason }) = evicted {
            log::alert_dropped(&alert, reason, None);
        }
        self.changed.notify();
        result
    }
}

/// Ends a first call that panics or is cancelled, so that it blocks no later alert.
struct AbortOnDrop<'a> {
    retries: &'a Retries,
    key: Option<Key>,
}

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.retries.end_call(key, Outcome::Aborted, None);
        }
    }
}
