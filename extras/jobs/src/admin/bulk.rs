//! Bulk actions, which run in the background so that they outlive their request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::oneshot;
use http::StatusCode;
use mtaio::time::timeout;
use mtaio::with_causes;
use mtaio_runtime::{Ambient, Instant, Runtime, RuntimeExt, Task};
use serde_json::{Value, json};

use super::audit::Audit;
use super::overview::Cache;
use super::plan::{Halt, Plan};
use super::reply::Failure;
use crate::queue::Shared;
use crate::select::Progress;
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
    action: &'static str,
    started_at: Instant,
    /// `None` while the jobs are being selected.
    progress: Option<Progress>,
    end: Option<(Instant, End)>,
}

enum End {
    Finished,
    Stopped,
    /// More jobs matched than were counted, so none was changed.
    Refused(String),
    Failed(String),
}

/// Owned by an action's task, so that the action ends even if the task doesn't get to its end.
struct Running {
    status: Arc<Mutex<Status>>,
    queue: Arc<Shared>,
    cache: Arc<Cache>,
    audit: Audit,
    _ended: oneshot::Sender<()>,
}

impl Running {
    fn end(&self, end: End) {
        let now = self.queue.info.rt.now();
        lock(&self.status).end(now, end);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end(End::Failed("the store panicked, or the runtime shut down".to_owned()));
        self.cache.after_bulk_action(&self.queue);

        let status = lock(&self.status);
        let (state, error) = status.state();
        self.audit.outcome = state;
        self.audit.error = error.map(str::to_owned);
        self.audit.changed = status.progress.map_or(0, |progress| progress.changed);
    }
}

impl BulkActions {
    pub(super) async fn start(
        &self,
        queue: &Arc<Shared>,
        plan: Plan,
        cache: &Arc<Cache>,
    ) -> Result<Value, Failure> {
        let ended = self.spawn(queue, plan, cache)?;
        // Either way, the status says how far it has come.
        let _ = timeout(&queue.info.rt, RESPONSE_DELAY, ended).await;
        Ok(self.status(queue))
    }

    /// The receiver completes when the action has ended.
    fn spawn(
        &self,
        queue: &Arc<Shared>,
        plan: Plan,
        cache: &Arc<Cache>,
    ) -> Result<oneshot::Receiver<()>, Failure> {
        let (name, rt) = (queue.info.name(), &queue.info.rt);
        let mut audit = Audit::new(queue, plan.name, plan.filter.clone());
        let status =
            self.reserve(queue, &plan).inspect_err(|failure| audit.fail(&failure.message))?;
        audit.log_start();

        let (sender, ended) = oneshot::channel();
        let running = Running {
            status: Arc::clone(&status),
            queue: Arc::clone(queue),
            cache: Arc::clone(cache),
            audit,
            _ended: sender,
        };
        let run = async move {
            let report = |progress| {
                lock(&running.status).progress = Some(progress);
                running.queue.invalidate_counts();
            };
            let end = match plan.run(&running.queue, report).await {
                Ok(()) => End::Finished,
                Err(halt @ Halt::TooMany { .. }) => End::Refused(halt.to_string()),
                Err(Halt::Store(error)) => End::Failed(with_causes(&error)),
            };
            running.end(end);
        };
        let spawn = || rt.spawn_named(format!("bulk action {name}"), run);
        let mut task = Some(Ambient::current().without_deadline().enter(spawn));
        // If the action was stopped in the meantime, the task is dropped.
        if let Some(bulk) = lock(&self.0).get_mut(name).filter(|_| lock(&status).end.is_none()) {
            bulk.task = task.take();
        }
        Ok(ended)
    }

    /// Records the start of an action, unless it is invalid or another one is running.
    fn reserve(&self, queue: &Arc<Shared>, plan: &Plan) -> Result<Arc<Mutex<Status>>, Failure> {
        plan.check(queue)?;
        let status = Status {
            action: plan.name,
            started_at: queue.info.rt.now(),
            progress: None,
            end: None,
        };
        let (name, status) = (queue.info.name(), Arc::new(Mutex::new(status)));
        let mut actions = lock(&self.0);
        if actions.get(name).is_some_and(|bulk| lock(&bulk.status).end.is_none()) {
            let message = "another bulk action is running on this queue: wait for it, or stop it";
            return Err(Failure::new(StatusCode::CONFLICT, message));
        }
        let _earlier =
            actions.insert(name.to_owned(), Bulk { status: Arc::clone(&status), task: None });
        drop(actions);
        Ok(status)
    }

    /// Returns whether an action was running.
    pub(super) fn stop(&self, queue: &Shared) -> bool {
        let now = queue.info.rt.now();
        let mut actions = lock(&self.0);
        let Some(bulk) = actions.get_mut(queue.info.name()) else { return false };
        let was_running = lock(&bulk.status).end(now, End::Stopped);
        let _task = bulk.task.take();
        drop(actions);
        was_running
    }

    pub(super) fn status(&self, queue: &Shared) -> Value {
        let now = queue.info.rt.now();
        let actions = lock(&self.0);
        json!({ "bulk": actions.get(queue.info.name()).map(|bulk| lock(&bulk.status).to_json(now)) })
    }
}

impl Status {
    /// Returns `false` if the action had already ended.
    fn end(&mut self, now: Instant, end: End) -> bool {
        let was_running = self.end.is_none();
        self.end.get_or_insert((now, end));
        was_running
    }

    /// Returns the name of the state, and the error.
    fn state(&self) -> (&'static str, Option<&str>) {
        match &self.end {
            None => ("running", None),
            Some((_, End::Finished)) => ("finished", None),
            Some((_, End::Stopped)) => ("stopped", None),
            Some((_, End::Refused(error))) => ("refused", Some(error)),
            Some((_, End::Failed(error))) => ("failed", Some(error)),
        }
    }

    fn to_json(&self, now: Instant) -> Value {
        let (state, error) = self.state();
        let since = |time| now.saturating_duration_since(time).as_secs_f64();
        json!({
            "action": self.action,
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
