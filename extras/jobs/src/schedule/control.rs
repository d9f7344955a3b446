//! What the admin service sees of a schedule that runs in this process.
#![cfg_attr(not(feature = "admin"), allow(dead_code, reason = "only the admin service uses it"))]

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_channel::{mpsc, oneshot};
use mtaio_runtime::Runtime;

use super::calendar::{Calendar, utc};
use crate::JobStatus;
use crate::queue::Shared;
use crate::store::{Detail, StoreError};
use crate::sync::lock;

/// How many triggers may wait for the schedule's task.
const MAX_TRIGGERS: usize = 8;

/// How many scheduled times are searched for the last run, since runs can be skipped.
const MAX_LOOKBACK: usize = 100;

/// Asks the task for an extra run at this time. The reply says whether it was pushed.
pub(super) type Trigger = (SystemTime, oneshot::Sender<Result<bool, String>>);

pub(crate) struct Control {
    name: String,
    calendar: Arc<Calendar>,
    triggers: Mutex<mpsc::Sender<Trigger>>,
    last_triggered: Mutex<Option<SystemTime>>,
}

impl Control {
    pub(super) fn new(name: &str, calendar: &Arc<Calendar>) -> (Self, mpsc::Receiver<Trigger>) {
        let (sender, receiver) = mpsc::channel(MAX_TRIGGERS);
        let control = Self {
            name: name.to_owned(),
            calendar: Arc::clone(calendar),
            triggers: Mutex::new(sender),
            last_triggered: Mutex::default(),
        };
        (control, receiver)
    }

    /// Returns the schedules of a queue that run in this process, ordered by name.
    pub(crate) fn all(queue: &Shared) -> Vec<Arc<Self>> {
        lock(&queue.schedules).values().filter_map(|any| Arc::clone(any).downcast().ok()).collect()
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the expression and the time zone.
    pub(crate) fn expression(&self) -> (&str, &str) {
        self.calendar.version().rsplit_once(' ').unwrap_or_default()
    }

    pub(crate) fn next_run(&self, now: SystemTime) -> Option<SystemTime> {
        self.calendar.next(now)
    }

    /// Returns the time and the summary of the latest run that the store still knows.
    pub(crate) async fn last_run(
        &self,
        queue: &Shared,
    ) -> Result<Option<(SystemTime, JobStatus)>, StoreError> {
        let now = queue.info.rt.wall_clock();
        let mut times: Vec<SystemTime> = self.calendar.backwards(now).take(MAX_LOOKBACK).collect();
        times.extend(*lock(&self.last_triggered));
        let ids = times.iter().map(|time| run_id(&self.name, *time)).collect();
        let runs = queue.store.find(&queue.info, ids, Detail::Summary).await?;
        let known = times.into_iter().zip(runs).filter_map(|(time, run)| Some((time, run?)));
        Ok(known.max_by_key(|(time, _)| *time).map(|(time, run)| (time, JobStatus::new(run))))
    }

    /// Pushes an extra run for the current second, and returns its id. Returns `None` if that second already has a run, or the
    /// overlap policy skips it.
    pub(crate) async fn trigger(&self, now: SystemTime) -> Result<Option<String>, String> {
        const STOPPED: &str = "the schedule has stopped";
        let seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let (reply, pushed) = oneshot::channel();
        let sent = lock(&self.triggers).try_send((time, reply));
        sent.map_err(|error| if error.is_full() { "the schedule is busy" } else { STOPPED })?;
        if !pushed.await.map_err(|_| STOPPED)?? {
            return Ok(None);
        }
        *lock(&self.last_triggered) = Some(time);
        Ok(Some(run_id(&self.name, time)))
    }
}

pub(super) fn run_id(schedule: &str, time: SystemTime) -> String {
    format!("{schedule} {}", utc(time))
}
