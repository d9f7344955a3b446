//! The open connections of a server.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures_util::task::AtomicWaker;
use mtaio_runtime::{DynRuntime, Runtime};
use parking_lot::Mutex;

use super::activity::{Activity, GRACE, Mode};
use super::stats::ConnectionStats;

/// Owned by the accept loop. Dropping it aborts every connection.
pub(super) struct Connections {
    rt: DynRuntime,
    limit: usize,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    table: Mutex<Table>,
    /// Wakes the accept loop when a connection closes.
    on_close: AtomicWaker,
}

#[derive(Default)]
struct Table {
    /// Ordered, so that a simulation wakes the connections in a reproducible order.
    open: BTreeMap<u64, Arc<Activity>>,
    /// Also the ID of the next connection.
    accepted: u64,
    evicted: u64,
    delayed: u64,
}

/// Counts a connection as open until it is dropped.
pub(super) struct Registration {
    pub(super) activity: Arc<Activity>,
    id: u64,
    shared: Arc<Shared>,
}

impl Connections {
    pub(super) fn new(rt: &impl Runtime, limit: usize) -> Self {
        Self { rt: DynRuntime::new(rt), limit, shared: Arc::default() }
    }

    pub(super) fn register(&self) -> Registration {
        let activity = Arc::new(Activity::new(&self.rt));
        let mut table = self.shared.table.lock();
        let id = table.accepted;
        table.accepted += 1;
        table.open.insert(id, Arc::clone(&activity));
        Registration { activity, id, shared: Arc::clone(&self.shared) }
    }

    pub(super) fn len(&self) -> usize {
        self.shared.table.lock().open.len()
    }

    /// The number of connections with a request in flight or a response in transit.
    pub(super) fn busy(&self) -> usize {
        self.shared.table.lock().busy()
    }

    /// Counts a new connection that has to wait for room.
    pub(super) fn count_delayed(&self) {
        self.shared.table.lock().delayed += 1;
    }

    /// Returns a function that reads the metrics, or `None` once the server has stopped.
    pub(super) fn stats_reader(
        &self,
    ) -> impl Fn() -> Option<ConnectionStats> + Send + Sync + use<> {
        let (shared, limit) = (Arc::downgrade(&self.shared), self.limit);
        move || shared.upgrade().map(|shared| shared.table.lock().stats(limit))
    }

    pub(super) async fn fewer_than(&self, count: usize) {
        poll_fn(|cx| {
            self.shared.on_close.register(cx.waker());
            if self.len() < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(super) fn set_mode(&self, mode: Mode) {
        let open: Vec<_> = self.shared.table.lock().open.values().cloned().collect();
        for activity in open {
            activity.set_mode(mode);
        }
    }

    /// Closes the connection that has gone longest without a request, unless its client may be about to send one.
    /// Returns whether there was one.
    pub(super) fn evict_longest_idle(&self) -> bool {
        let now = self.rt.now();
        let mut table = self.shared.table.lock();
        let idle = table.open.values().filter_map(|open| Some((open.evictable_since(now)?, open)));
        let longest =
            idle.min_by_key(|(since, _)| *since).filter(|(since, _)| now - *since >= GRACE);
        let Some(activity) = longest.map(|(_, activity)| Arc::clone(activity)) else {
            return false;
        };
        table.evicted += u64::from(activity.mode() == Mode::Open);
        drop(table);
        // If a response may still be in transit, the client is asked to close, which it does once it has read it.
        activity.set_mode(if activity.is_busy() { Mode::Draining } else { Mode::Evicted });
        true
    }
}

impl Table {
    fn busy(&self) -> usize {
        self.open.values().filter(|activity| activity.is_busy()).count()
    }

    fn stats(&self, limit: usize) -> ConnectionStats {
        let Self { accepted, evicted, delayed, .. } = *self;
        let busy = self.open.values().filter(|activity| activity.has_requests()).count();
        ConnectionStats { limit, open: self.open.len(), busy, accepted, evicted, delayed }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.set_mode(Mode::Aborted);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shared.table.lock().open.remove(&self.id);
        self.shared.on_close.wake();
    }
}
