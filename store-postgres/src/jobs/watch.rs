//! Wakes idle workers. One task polls for all queues, and backs off while nothing happens.
//!
//! There is no `NOTIFY`: it serializes the commits of all transactions that use it, and `LISTEN` fails behind PgBouncer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use futures_util::future::select;
use mtaio_runtime::{Instant, Runtime};
use parking_lot::Mutex;
use serde_json::Value;

use super::client::CLIENT_VERSION;
use super::{reply, request};
use crate::database::Database;
use crate::driver::Param;

/// The interval right after something has happened.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Watch {
    database: Database,
    max_interval: Duration,
    state: Mutex<State>,
    /// Notifies the task that its next poll may be due earlier.
    activity: Event,
}

struct State {
    queues: HashMap<String, Watched>,
    is_polling: bool,
    last_activity: Instant,
}

#[derive(Default)]
struct Watched {
    /// The version in the latest reply, which may be lower than an earlier one after a failover. `None` if the queue needs a
    /// call whatever its version.
    version: Option<u64>,
    waiters: usize,
    changed: Arc<Event>,
}

impl Watch {
    pub(super) fn new(database: Database, max_interval: Duration) -> Self {
        let last_activity = database.rt.now();
        let state = State { queues: HashMap::new(), is_polling: false, last_activity };
        Self { database, max_interval, state: Mutex::new(state), activity: Event::new() }
    }

    /// Waits until the queue's version is no longer `since`.
    pub(super) async fn wait(self: &Arc<Self>, queue: &str, since: u64) {
        let waiter = Waiter::register(self, queue, since);
        loop {
            let changed = waiter.changed.listen();
            if self.state.lock().queues.get(queue).and_then(|queue| queue.version) != Some(since) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn record_version(&self, queue: &str, version: u64) {
        if self.set_version(queue, Some(version)).is_some_and(|previous| previous != version) {
            self.record_activity();
        }
    }

    /// Restarts the backoff.
    pub(super) fn record_activity(&self) {
        self.state.lock().last_activity = self.database.rt.now();
        self.activity.notify(1);
    }

    /// Wakes the waiters if the version has changed, and returns the previous one.
    fn set_version(&self, queue: &str, version: Option<u64>) -> Option<u64> {
        let mut state = self.state.lock();
        let watched = state.queues.entry(queue.to_owned()).or_default();
        let previous = std::mem::replace(&mut watched.version, version);
        let changed = Arc::clone(&watched.changed);
        drop(state);
        if previous != version {
            changed.notify(usize::MAX);
        }
        previous
    }

    /// Polls for as long as anyone waits.
    async fn run(self: Arc<Self>) {
        let rt = &self.database.rt;
        let mut last_poll = rt.now();
        loop {
            let activity = self.activity.listen();
            let quiet_for = last_poll.saturating_duration_since(self.state.lock().last_activity);
            let interval = (quiet_for / 2).max(MIN_INTERVAL).min(self.max_interval);
            let due = last_poll.saturating_add(interval);
            if rt.now() < due {
                select(rt.sleep_until(due), activity).await;
                continue;
            }
            let Some(queues) = self.awaited_queues() else { return };
            self.poll(&queues).await;
            last_poll = rt.now();
        }
    }

    /// Returns the queues that have waiters. If there are none, the task must end.
    fn awaited_queues(&self) -> Option<Vec<String>> {
        let mut state = self.state.lock();
        let awaited = state.queues.iter().filter(|(_, queue)| queue.waiters > 0);
        let names: Vec<String> = awaited.map(|(name, _)| name.clone()).collect();
        state.is_polling = !names.is_empty();
        state.is_polling.then_some(names)
    }

    async fn poll(&self, queues: &[String]) {
        let names = Value::from_iter(queues.iter().map(request::hex)).to_string();
        let params = [CLIENT_VERSION, Param::Bytes(Some(names.as_bytes()))];
        let reply = self.database.query("select mtaio.poll($1, $2)", &params).await;
        // After an error, all workers wake up. Their own calls then report it, and back off.
        let versions = reply.ok().and_then(|reply| reply::decode(reply.as_deref()).ok());
        let versions: Vec<Option<u64>> = versions.unwrap_or_default();
        for (i, queue) in queues.iter().enumerate() {
            match versions.get(i) {
                Some(Some(version)) => self.record_version(queue, *version),
                // The inbox has pushes.
                Some(None) => {
                    self.set_version(queue, None);
                    self.record_activity();
                }
                None => _ = self.set_version(queue, None),
            }
        }
    }
}

/// Keeps a queue in the polls.
struct Waiter<'a> {
    watch: &'a Watch,
    queue: &'a str,
    changed: Arc<Event>,
}

impl<'a> Waiter<'a> {
    fn register(watch: &'a Arc<Watch>, queue: &'a str, since: u64) -> Self {
        let mut state = watch.state.lock();
        let unseen = || Watched { version: Some(since), ..Watched::default() };
        let watched = state.queues.entry(queue.to_owned()).or_insert_with(unseen);
        watched.waiters += 1;
        let changed = Arc::clone(&watched.changed);
        let was_polling = std::mem::replace(&mut state.is_polling, true);
        drop(state);
        if !was_polling {
            watch.database.rt.spawn_detached("postgres jobs poll".into(), Arc::clone(watch).run());
        }
        Self { watch, queue, changed }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(watched) = self.watch.state.lock().queues.get_mut(self.queue) {
            watched.waiters -= 1;
        }
    }
}
