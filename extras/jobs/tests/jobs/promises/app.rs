//! The application under test: its queue, and the history that its parts write to.

use std::borrow::Borrow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use mtaio::time::Backoff;
use mtaio_jobs::{FailedJob, JobQueueBuilder};
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::generator::{Options, PERIOD, Retention, Settings, Task, ms, secs};
use super::history::{At, History, Hook, JobLog, Note};
use super::kinds::KINDS;

pub(super) const LEASE: Duration = secs(4);
pub(super) const TIMEOUT: Duration = secs(8);
pub(super) const BACKOFF: Duration = secs(2);
pub(super) const CANCEL_GRACE: Duration = ms(2_500);
pub(super) const MAX_PRIORITY_WAIT: Duration = secs(3);

#[derive(Clone)]
pub(super) struct App(Arc<Shared>);

struct Shared {
    rt: DynRuntime,
    settings: Settings,
    started: SystemTime,
    points: AtomicU64,
    history: Mutex<History>,
}

impl App {
    pub(super) fn new(rt: &impl Runtime, settings: Settings) -> Self {
        let history = Mutex::new(History::new(settings.clone()));
        let (rt, started, points) = (DynRuntime::new(rt), rt.wall_clock(), AtomicU64::new(0));
        Self(Arc::new(Shared { rt, settings, started, points, history }))
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.0.history.lock().unwrap()
    }

    pub(super) fn now(&self) -> At {
        let number = self.0.points.fetch_add(1, Ordering::Relaxed);
        At { time: self.0.rt.now() - Instant::ZERO, number }
    }

    /// Adds a line to the story of an id, or to that of every id.
    pub(super) fn log(&self, id: Option<&str>, text: String) -> At {
        let at = self.now();
        self.history().lines.push((at, id.map(str::to_owned), text));
        at
    }

    /// Applies the settings of the workers.
    pub(super) fn configure<T>(&self, queue: JobQueueBuilder<T>) -> JobQueueBuilder<T> {
        let settings = self.settings();
        let mut queue = queue
            .lease(LEASE)
            .timeout(TIMEOUT)
            .backoff(Backoff::constant(BACKOFF))
            .cancel_grace(CANCEL_GRACE)
            .max_priority_wait(MAX_PRIORITY_WAIT)
            .max_attempts(settings.max_attempts);
        queue = match settings.retention {
            Some(Retention::After(age)) => queue.remove_dead_after(age),
            Some(Retention::Above(jobs)) => queue.remove_dead_above(jobs),
            None => queue,
        };
        if let Some(time) = settings.expire_after {
            queue = queue.expire_after(time);
        }
        if let Some(age) = settings.max_age {
            queue = queue.max_age(age);
        }
        if let Some(jobs) = settings.max_running {
            queue = queue.max_running(jobs);
        }
        if let Some(jobs) = settings.max_running_per_group {
            queue = queue.max_running_per_group(jobs);
        }
        queue
    }

    pub(super) fn on_dead<T: Borrow<Task>>(&self, job: &FailedJob<T>, process: usize) {
        let token = job.value.as_ref().expect("the value should decode").borrow().token;
        let at = self.log(Some(&job.id), format!("{token:?} on_dead: {}", job.error));
        let mut history = self.history();
        let log = history.job(token);
        let steps = log.notes().filter_map(|(_, note)| match note {
            Note::StepRuns(name, _) => Some((name.clone(), job.step(name).unwrap()?)),
            _ => None,
        });
        let steps = steps.collect();
        log.hooks.push(Hook { at, process, steps });
    }

    /// Creates the schedule's run for this time. Several processes may do so.
    pub(super) fn make_run(&self, time: SystemTime) -> Task {
        let period = time.duration_since(self.0.started).unwrap().as_secs() / PERIOD.as_secs();
        let task = self.settings().scheduled_task(period);
        if !self.history().jobs.contains_key(&task.token) {
            let id = id_of_run(period);
            let at = self.log(Some(&id), format!("the schedule pushes {task:?}"));
            let options = Options { kind: KINDS[0], key: Some(KINDS[0]), ..Options::default() };
            self.history().jobs.insert(task.token, JobLog::new(id, task.clone(), options, at));
        }
        task
    }
}

/// A simulation starts at midnight.
fn id_of_run(period: u64) -> String {
    let seconds = period * PERIOD.as_secs();
    format!("{} 2025-01-01T00:{:02}:{:02}Z", KINDS[0], seconds / 60, seconds % 60)
}
