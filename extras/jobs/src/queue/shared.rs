//! The untyped core of a queue, and its calls to the store.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mtaio::ConfigError;
use mtaio_runtime::{DynRuntime, Runtime, TaskName};

use super::list::{MAX_LIMIT, check_limit};
use super::observed::Observed;
use super::outages::Outages;
use super::push_hook::PushHook;
use super::settings::Settings;
use super::waiters::{self, Poller};
use crate::store::{
    Command, Condition, Counts, DelayReason, Detail, GroupQuery, GroupStatus, JobRecord, JobState,
    JobStore, QueueInfo, StoreError, StoreFuture,
};
use crate::validate::check_name;
use crate::{JobStatus, PushError};

/// The part of a queue that doesn't depend on the type of its jobs.
pub(crate) struct Shared {
    pub(crate) info: QueueInfo,
    pub(crate) store: Arc<dyn JobStore>,
    pub(crate) settings: Settings,
    pub(crate) observed: Observed,
    /// `None` without [`wait_out_outages`](crate::JobQueueBuilder::wait_out_outages).
    pub(crate) outages: Option<Outages>,
    pub(crate) task_names: TaskNames,
    /// Whether this process is running the last attempt of a job that is suspected of causing a crash.
    pub(crate) has_suspect: Arc<AtomicBool>,
    pub(super) before_push: Vec<PushHook>,
    /// The session of all pipelines that serve the queue. Its type belongs to a higher layer.
    pub(crate) session: Mutex<Option<Weak<dyn Any + Send + Sync>>>,
    /// Shared by all calls to [`JobQueue::wait`](super::JobQueue::wait).
    pub(crate) poller: Mutex<Weak<Poller>>,
    /// The schedules that run in this process, by name. Their type belongs to a higher layer.
    #[cfg_attr(not(feature = "schedule"), allow(dead_code, reason = "there are none"))]
    pub(crate) schedules: Mutex<BTreeMap<String, Arc<dyn Any + Send + Sync>>>,
}

/// The names of the tasks that run a job's code. They are made once, so that no job allocates one.
pub(crate) struct TaskNames {
    pub(crate) job: TaskName,
    pub(crate) dead_hook: TaskName,
    pub(crate) cancel_hook: TaskName,
}

impl TaskNames {
    fn new(queue: &str) -> Self {
        let name = |task| TaskName::from(format!("{task} of `{queue}`"));
        Self {
            job: name("job"),
            dead_hook: name("dead job hook"),
            cancel_hook: name("cancel hook"),
        }
    }
}

/// What the queues of an application's kinds have in common.
#[derive(Default)]
pub(crate) struct Common {
    /// A crash interrupts the jobs of all kinds, so suspects of different kinds must be kept apart too.
    has_suspect: Arc<AtomicBool>,
    pub(crate) before_push: Vec<PushHook>,
}

impl Shared {
    /// Validates the settings, and builds the part of a queue that doesn't depend on its job type.
    pub(super) fn new(
        name: String,
        settings: Settings,
        rt: &DynRuntime,
        store: Arc<dyn JobStore>,
        common: &Common,
    ) -> Result<Arc<Self>, ConfigError> {
        check_name("name", &name)?;
        settings.validate()?;
        let info = QueueInfo {
            lease: settings.lease,
            max_jobs: settings.max_jobs,
            max_dead: settings.dead_limit(),
            max_remembered: settings.max_remembered,
            max_result_bytes: settings.max_result_bytes,
            group_limits: settings.group_limits(),
            compensates: settings.has_on_cancel,
            ..QueueInfo::new(name, rt.clone())
        };
        let shared = Self {
            task_names: TaskNames::new(&info.name),
            info,
            store,
            outages: settings.waits_out_outages.then(Outages::new),
            settings,
            observed: Observed::new(rt.now()),
            has_suspect: Arc::clone(&common.has_suspect),
            before_push: common.before_push.clone(),
            session: Mutex::default(),
            poller: Mutex::default(),
            schedules: Mutex::default(),
        };
        Ok(Arc::new(shared))
    }

    pub(crate) async fn counts(&self) -> Result<Counts, StoreError> {
        let counts = self.store.counts(&self.info).await?;
        self.record_counts(counts);
        Ok(counts)
    }

    pub(crate) async fn retry(&self, id: &str) -> Result<bool, StoreError> {
        Ok(self.store.retry(&self.info, vec![id.to_owned()]).await? > 0)
    }

    /// Calls `change` with the ids of all jobs that are currently dead, one page at a time.
    pub(super) async fn each_dead_page<'a>(
        &'a self,
        change: impl Fn(Vec<String>) -> StoreFuture<'a, usize>,
    ) -> Result<usize, StoreError> {
        const PAGE: u64 = 100;
        let mut changed = 0;
        let mut after = 0;
        // Jobs that die again in the meantime are not included.
        let mut left = self.store.counts(&self.info).await?.dead;
        while left > 0 {
            let page = self.store.dead(&self.info, after, left.min(PAGE) as usize).await?;
            let Some(last) = page.last() else { break };
            after = last.number;
            left = left.saturating_sub(page.len() as u64);
            changed += change(page.into_iter().map(|job| job.id).collect()).await?;
        }
        self.record_counts(self.store.counts(&self.info).await?);
        Ok(changed)
    }

    /// The backoff after the failed attempt with this number.
    pub(crate) fn delay_after(&self, attempt: u32, requested: Option<Duration>) -> Duration {
        // The backoff reaches its maximum within 100 attempts.
        let index = attempt.clamp(1, 100) as usize - 1;
        let delays = self.settings.backoff.delays(&self.info.rt);
        let delay = delays.ok().and_then(|mut delays| delays.nth(index)).unwrap_or_default();
        delay.max(requested.unwrap_or_default().min(self.settings.max_retry_after))
    }

    pub(crate) async fn status(&self, id: &str) -> Result<JobStatus, StoreError> {
        self.find(id, Detail::Full).await.map(JobStatus::new)
    }

    pub(super) async fn statuses(&self, ids: Vec<String>) -> Result<Vec<JobStatus>, StoreError> {
        let is_possible = |id: &&String| check_name("id", id).is_ok();

        let mut statuses = Vec::with_capacity(ids.len());
        for chunk in ids.chunks(MAX_LIMIT) {
            let possible = chunk.iter().filter(is_possible).cloned().collect();
            let mut found = self.records(possible, Detail::Full).await?.into_iter();
            for id in chunk {
                let record = if is_possible(&id) { found.next() } else { None };
                let unknown = || JobRecord::new(id, JobState::Unknown);
                statuses.push(JobStatus::new(record.unwrap_or_else(unknown)));
            }
        }
        Ok(statuses)
    }

    /// Returns one record for each of up to 1,000 valid ids.
    pub(super) async fn records(
        &self,
        ids: Vec<String>,
        detail: Detail,
    ) -> Result<Vec<JobRecord>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.store.find(&self.info, ids.clone(), detail).await?;
        one_record_per_id(found, ids)
    }

    /// Like [`records`](Self::records) in full detail, but the states survive a failover.
    pub(super) async fn durable_records(
        &self,
        ids: Vec<String>,
    ) -> Result<Vec<JobRecord>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.store.find_durable(&self.info, ids.clone(), Detail::Full).await?;
        one_record_per_id(found, ids)
    }

    async fn find(&self, id: &str, detail: Detail) -> Result<JobRecord, StoreError> {
        let found = match check_name("id", id) {
            Ok(()) => self.store.find(&self.info, vec![id.to_owned()], detail).await?.pop(),
            // No job can have this id.
            Err(_) => None,
        };
        Ok(found.flatten().unwrap_or_else(|| JobRecord::new(id, JobState::Unknown)))
    }

    /// Cancels up to 1,000 jobs, and returns how many that affected.
    pub(crate) async fn cancel(&self, ids: Vec<String>) -> Result<usize, StoreError> {
        self.cancel_if(ids, None).await
    }

    /// Like [`cancel`](Self::cancel), for jobs that were just seen to meet a condition.
    pub(crate) async fn cancel_if(
        &self,
        mut ids: Vec<String>,
        condition: Option<Condition>,
    ) -> Result<usize, StoreError> {
        ids.retain(|id| check_name("id", id).is_ok());
        let command = match condition {
            Some(condition) => Command::CancelIf(ids.clone(), condition),
            None => Command::Cancel(ids.clone()),
        };

        let cancelled = self.control(command).await?;
        self.wake_waiters(ids.iter().map(String::as_str));
        self.add(cancelled as u64, |stats| &mut stats.cancelled);
        Ok(cancelled)
    }

    /// Removes jobs that were just seen to be dead, and spares those that were retried since.
    pub(crate) fn remove_dead(&self, ids: Vec<String>) -> StoreFuture<'_, usize> {
        self.store.control(&self.info, Command::RemoveDead(ids))
    }

    /// Restarts a dead job, unless it was cancelled: its steps say what is left to undo.
    pub(crate) async fn restart(&self, id: &str) -> Result<bool, StoreError> {
        if self.find(id, Detail::Summary).await?.is_cancelling {
            return Ok(false);
        }
        Ok(self.control(Command::Restart(vec![id.to_owned()])).await? > 0)
    }

    pub(crate) async fn run_now(&self, id: &str) -> Result<bool, StoreError> {
        self.end_delay(id, None).await
    }

    /// Makes a job due if it is delayed for this reason, or for any if it is `None`.
    pub(super) async fn end_delay(
        &self,
        id: &str,
        reason: Option<DelayReason>,
    ) -> Result<bool, StoreError> {
        let is_possible = check_name("id", id).is_ok();
        Ok(is_possible && self.control(Command::RunNow(vec![id.to_owned()], reason)).await? > 0)
    }

    pub(crate) async fn control(&self, command: Command) -> Result<usize, StoreError> {
        self.store.control(&self.info, command).await
    }

    pub(crate) async fn groups(&self, query: GroupQuery) -> Result<Vec<GroupStatus>, StoreError> {
        match &query {
            GroupQuery::Named(name) => check_group(name)?,
            GroupQuery::Busiest(limit) | GroupQuery::Blocked(limit) => check_limit(*limit)?,
        }
        self.store.groups(&self.info, query).await
    }

    /// Records a rejected push, and returns its error.
    pub(crate) fn push_failed(&self, id: String, source: StoreError) -> PushError {
        if source.is_full() {
            self.record_rejection(&source);
        }
        PushError::Store { id, source }
    }

    /// Has the waiters of these jobs look at them now, because they may have ended.
    pub(crate) fn wake_waiters<'a>(&self, ids: impl IntoIterator<Item = &'a str>) {
        waiters::wake(self, ids);
    }
}

/// Checks that a group can have this name.
pub(crate) fn check_group(name: &str) -> Result<(), StoreError> {
    check_name("group", name).map_err(|error| StoreError::refused(error.to_string()))
}

fn one_record_per_id(
    found: Vec<Option<JobRecord>>,
    ids: Vec<String>,
) -> Result<Vec<JobRecord>, StoreError> {
    if found.len() != ids.len() {
        return Err(StoreError::unavailable("the store returned the wrong number of results"));
    }
    let records = found.into_iter().zip(ids);
    Ok(records
        .map(|(job, id)| job.unwrap_or_else(|| JobRecord::new(id, JobState::Unknown)))
        .collect())
}
