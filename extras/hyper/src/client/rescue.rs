//! Finishes a connect for requests that keep leaving before theirs has ended.
//!
//! A connect is dropped with its request, so if connecting takes longer than callers wait, none
//! would ever end. One request that leaves is normal, as after a hedge. From the second in a row,
//! one connect at a time goes on in the background.

use std::future::pending;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_runtime::{DynNetwork, Instant, Runtime, RuntimeExt};
use parking_lot::Mutex;

use super::idle_task::IdleTask;
use super::spare::{Link, Opening, Spare};

/// After a waiting request has taken a connection, new requests come first for this long.
///
/// A waiting request may have too little time left for its response, and on HTTP/1.1 it closes the
/// connection when it leaves. With steady traffic, that would happen to every connection.
const NEW_REQUESTS_FIRST_FOR: Duration = Duration::from_mins(1);

pub(super) struct Rescue {
    rt: DynNetwork,
    /// Separate from the route's spare, so that a connect that hangs here delays no probe.
    spare: Spare,
    /// Whether a request has left its connect, and none has seen one to its end since.
    was_abandoned: AtomicBool,
    /// Cancelled and replaced when a connect moves to the background.
    continued: Mutex<CancellationToken>,
    /// When a request last got the connection after waiting for it.
    waiter_served_at: Mutex<Option<Instant>>,
}

impl Rescue {
    pub(super) fn new(rt: &DynNetwork, idle_timeout: Duration) -> Self {
        Self {
            rt: rt.clone(),
            spare: Spare::new(rt, idle_timeout),
            was_abandoned: AtomicBool::new(false),
            continued: Mutex::default(),
            waiter_served_at: Mutex::default(),
        }
    }

    /// Records that a request's own connect has succeeded or failed.
    pub(super) fn reset(&self) {
        self.was_abandoned.store(false, Ordering::Relaxed);
    }

    /// Continues or drops a connect whose request has left.
    pub(super) fn offer(&self, task: IdleTask, opening: Opening, shed: CancellationToken) {
        let is_repeated = self.was_abandoned.swap(true, Ordering::Relaxed);
        if !is_repeated || self.spare.has_link() {
            return;
        }

        drop(self.spare.open(task, opening, shed));
        let continued = mem::take(&mut *self.continued.lock());
        continued.cancel();
    }

    /// Takes the connection that is ready, or else waits for the next one. Never completes if that
    /// fails, or goes to another request.
    pub(super) async fn take(&self) -> Link {
        let continued = self.continued.lock().clone();
        let is_opening = self.spare.is_opening();
        if let Some(link) = self.spare.try_take() {
            return link;
        }
        if !is_opening {
            continued.cancelled().await;
        }

        let served_at = *self.waiter_served_at.lock();
        if served_at.is_some_and(|time| self.rt.now() - time < NEW_REQUESTS_FIRST_FOR) {
            // A request that is still here after another connect time can wait for longer than a
            // connect takes. Its own may be blocked by this connection, which can hold a permit.
            let Some(connect_time) = self.spare.connect_time().await else {
                return pending().await;
            };
            self.rt.sleep(connect_time).await;
        }

        let link = self.spare.take().await;
        let now = self.rt.now();
        *self.waiter_served_at.lock() = Some(now);
        link
    }
}
