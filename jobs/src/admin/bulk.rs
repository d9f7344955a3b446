//! Bulk actions, which run in the background so that they outlive their request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::oneshot;
use http::StatusCode;
use mtaio_core::time::timeout;
use mtaio_core::with_causes;
use mtaio_runtime::{Ambient, Instant, Runtime, RuntimeExt, Task};
use serde_json::{Value, json};

use super::json::bulk_action_name;
use super::reply::Failure;
use crate::Selection;
use crate::queue::Shared;
use crate::select::{Action, Progress};
use crate::sync::lock;

/// How long the request waits for its action, so that a small one has ended when the response arrives.
const RESPONSE_DELAY: Duration = Duration::from_secs(1);

/// The latest bulk action on each queue, by the queue's name. Dropping it stops them.
#[derive(Default)]
pub(super) struct BulkActions(Mutex<BTreeMap<String, Bulk>>);

struct Bulk {
    status: Arc<Mutex<Status>>,
    /// `None` once it was stopped.
    task: Option<Task<()>>,
}

struct Status {
    action: Action,
    started_at: Instant,
    /// `None` while the jobs are being selected.
    progress: Option<Progress>,
    end: Option<(Instant, End)>,
}

enum End {
    Finished,
    Stopped,
    Failed(String),
}

impl BulkActions {
    pub(super) async fn start(
        &self,
        queue: &Arc<Shared>,
        selection: Selection,
        action: Action,
    ) -> Result<Value, Failure> {
        selection.check(action)?;
        let ended = self.spawn(queue, selection, action)?;
        // Either way, the status says how far it has come.
        let _ = timeout(&queue.info.rt, RESPONSE_DELAY, ended).await;
        Ok(self.status(queue))
    }

    /// The receiver completes when the action has ended.
    fn spawn(
        &self,
        queue: &Arc<Shared>,
        selection: Selection,
        action: Action,
    ) -> Result<oneshot::Receiver<()>, Failure> {
        let (name, rt) = (queue.info.name(), &queue.info.rt);
        let mut actions = lock(&self.0);
        if actions.get(name).is_some_and(|bulk| lock(&bulk.status).end.is_none()) {
            let message = "another bulk action is running on this queue: wait for it, or stop it";
            return Err(Failure::new(StatusCode::CONFLICT, message));
        }
        let status = Status { action, started_at: rt.now(), progress: None, end: None };
        let status = Arc::new(Mutex::new(status));
        let (running, ended) = oneshot::channel();
        let (shared, queue) = (Arc::clone(&status), Arc::clone(queue));
        let run = async move {
            let _running = running;
            let report = |progress| {
                lock(&shared).progress = Some(progress);
                queue.invalidate_counts();
            };
            let result = selection.apply(action, report).await;
            let end =
                result.map_or_else(|error| End::Failed(with_causes(&error)), |_| End::Finished);
            lock(&shared).end.get_or_insert((queue.info.rt.now(), end));
        };
        let spawn = || rt.spawn_named(format!("bulk action {name}"), run);
        let task = Ambient::current().without_deadline().enter(spawn);
        actions.insert(name.to_owned(), Bulk { status, task: Some(task) });
        Ok(ended)
    }

    /// Returns whether an action was running.
    pub(super) fn stop(&self, queue: &Shared) -> bool {
        let mut actions = lock(&self.0);
        let Some(bulk) = actions.get_mut(queue.info.name()) else { return false };
        bulk.task = None;
        let mut status = lock(&bulk.status);
        let was_running = status.end.is_none();
        status.end.get_or_insert((queue.info.rt.now(), End::Stopped));
        was_running
    }

    pub(super) fn status(&self, queue: &Shared) -> Value {
        let now = queue.info.rt.now();
        let actions = lock(&self.0);
        json!({ "bulk": actions.get(queue.info.name()).map(|bulk| lock(&bulk.status).to_json(now)) })
    }
}

impl Status {
    fn to_json(&self, now: Instant) -> Value {
        let (state, error) = match &self.end {
            None => ("running", None),
            Some((_, End::Finished)) => ("finished", None),
            Some((_, End::Stopped)) => ("stopped", None),
            Some((_, End::Failed(error))) => ("failed", Some(error)),
        };
        let since = |time| now.saturating_duration_since(time).as_secs_f64();
        json!({
            "action": bulk_action_name(self.action),
            "state": state,
            "total": self.progress.map(|progress| progress.total),
            "done": self.progress.map_or(0, |progress| progress.done),
            "changed": self.progress.map_or(0, |progress| progress.changed),
            "started_ago": since(self.started_at),
            "ended_ago": self.end.as_ref().map(|(time, _)| since(*time)),
            "error": error,
        })
    }
}
