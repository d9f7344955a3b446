//! Background calls. Each call admits pushes from the inbox and moves due jobs, so these keep a queue up to date
//! while its workers are busy or absent.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use mtaio_jobs::store::QueueInfo;
use mtaio_runtime::{Runtime, RuntimeExt};
use parking_lot::Mutex;

use super::client::Client;
use super::request::Request;

/// The delay between two calls for a backlog, during which other callers have the lock to themselves.
const BACKLOG_DELAY: Duration = Duration::from_millis(10);

/// The delay after a push in a transaction, which has usually committed by then.
const COMMIT_DELAY: Duration = Duration::from_secs(1);

/// A queue has an entry for as long as its task runs. The value is the delay before its next call, if one was requested.
#[derive(Default)]
pub(super) struct Upkeep(Mutex<HashMap<String, Option<Duration>>>);

impl Upkeep {
    pub(super) fn work_off_backlog(client: &Arc<Client>, queue: &QueueInfo) {
        Self::request(client, queue, BACKLOG_DELAY);
    }

    pub(super) fn expect_commit(client: &Arc<Client>, queue: &QueueInfo) {
        Self::request(client, queue, COMMIT_DELAY);
    }

    fn request(client: &Arc<Client>, queue: &QueueInfo, delay: Duration) {
        let mut queues = client.upkeep.0.lock();
        if let Some(requested) = queues.get_mut(queue.name()) {
            *requested = Some(requested.map_or(delay, |earlier| earlier.min(delay)));
            return;
        }
        queues.insert(queue.name().to_owned(), None);
        drop(queues);
        let task = Box::pin(run(Arc::downgrade(client), queue.clone(), delay));
        client.database.rt.spawn_detached("postgres jobs upkeep".into(), task);
    }

    /// Returns the delay before the next call, or ends the queue's entry.
    fn next(&self, queue: &str) -> Option<Duration> {
        let mut queues = self.0.lock();
        let delay = queues.get_mut(queue)?.take();
        if delay.is_none() {
            queues.remove(queue);
        }
        delay
    }
}

/// Ends when no more calls are requested, or the store is gone.
async fn run(client: Weak<Client>, queue: QueueInfo, mut delay: Duration) {
    loop {
        let Some(sleep) = client.upgrade().map(|client| client.database.rt.sleep(delay)) else {
            return;
        };
        sleep.await;
        let Some(client) = client.upgrade() else { return };
        // Idle workers notice a commit, and admit its pushes themselves.
        if delay != COMMIT_DELAY || !client.watch.is_idle(queue.name()) {
            // Nothing is lost by a failure: the next call of any instance does the same work, and reports its own error.
            let _ = client.call::<()>(&queue, Request::counts()).await;
        }
        let Some(next) = client.upkeep.next(queue.name()) else { return };
        delay = next;
    }
}
