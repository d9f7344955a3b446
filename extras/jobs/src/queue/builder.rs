use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::cache::{Codec, Json};
use mtaio::callback::Callback;
use mtaio::limit::Rate;
use mtaio::time::Backoff;
use mtaio_runtime::{DynRuntime, Runtime};

use super::cancel_handler::CancelHandler;
use super::dead_hook::DeadHook;
use super::settings::Settings;
use super::{Common, Shared};
use crate::store::JobStore;
use crate::{FailedJob, HandlerResult, JobQueue};

/// Settings of a [`JobQueue`]. See [`JobQueue::builder`].
///
/// **Each instance applies its own settings.** During a rolling deploy, a new timeout or limit
/// takes full effect only when every instance has it. [Pauses](JobQueue::pause) are different: they
/// are stored, and apply to all instances.
///
/// **An instance also applies its settings to the jobs that other instances have pushed.** So a
/// single canary is enough for these settings to do harm. See [Deploying changes: Queue settings].
///
/// | setting | what one instance does for all |
/// | --- | --- |
/// | [`remove_dead_after`](Self::remove_dead_after), [`remove_dead_above`](Self::remove_dead_above) | deletes dead jobs |
/// | a lower `max_ids` in [`remember`](Self::remember), or a lower [`max_result_bytes`](Self::max_result_bytes) | forgets ids or results |
/// | [`expire_after`](Self::expire_after), [`max_age`](Self::max_age), or a lower [`max_attempts`](Self::max_attempts) | turns the jobs that it takes into dead jobs |
///
/// On PostgreSQL, a push from SQL follows the limits of the instance that last pushed or ran jobs.
/// Reads, admin actions and schedules don't change those limits. Only workers evict results.
///
/// [Deploying changes: Queue settings]: ../mtaio/guide/deploying/index.html#queue-settings
#[must_use = "a builder does nothing until `build`"]
#[derive(Debug)]
pub struct JobQueueBuilder<T, C = Json> {
    name: String,
    codec: C,
    pub(crate) settings: Settings,
    on_dead: Option<DeadHook<T>>,
    pub(crate) on_cancel: Option<CancelHandler>,
    value: PhantomData<fn() -> T>,
}

impl<T, C: Clone> Clone for JobQueueBuilder<T, C> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            codec: self.codec.clone(),
            settings: self.settings.clone(),
            on_dead: self.on_dead.clone(),
            on_cancel: self.on_cancel.clone(),
            value: PhantomData,
        }
    }
}

impl<T> JobQueueBuilder<T> {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            codec: Json,
            settings: Settings::default(),
            on_dead: None,
            on_cancel: None,
            value: PhantomData,
        }
    }

    pub(crate) fn with_settings(name: &str, settings: Settings) -> Self {
        Self { settings, ..Self::new(name.to_owned()) }
    }

    /// Returns the settings, for queues of any type.
    pub(crate) fn into_defaults(self) -> Result<Settings, ConfigError> {
        if self.on_cancel.is_some() {
            return Err(ConfigError::new(
                "on_cancel",
                "a default handler",
                "a handler for one kind",
            ));
        }
        match self.on_dead {
            Some(_) => Err(ConfigError::new("on_dead", "a default hook", "a hook for one kind")),
            None => Ok(self.settings),
        }
    }
}

impl<T, C> JobQueueBuilder<T, C> {
    /// Sets how many attempts a job gets before it becomes a [dead job](JobQueue::dead). Default: 20, which takes about
    /// 6 hours.
    ///
    /// An attempt counts as soon as the store has handed out the job, even if the process dies or the reply is lost. So
    /// with a limit of 1, a job can die without ever having run.
    ///
    /// A crash costs every running job an attempt. Two rules keep the other jobs from dying
    /// together with the job that caused the crash. First, an interrupted job waits for a random,
    /// growing delay before its third and later attempts, and before its last attempt. Second, the
    /// last attempts of interrupted jobs run one at a time. The second rule applies across all
    /// kinds of a [`Jobs`](crate::Jobs), or within a queue that you use alone.
    #[doc(alias = "dead letter")]
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.settings.max_attempts = attempts;
        self
    }

    /// Sets the delay between attempts. A [`RetryAfter`](crate::RetryAfter) error, or a rejection
    /// by one of mtaio's rate limiters or circuit breakers, can extend the delay up to
    /// `max_retry_after`. Default: exponential from 1 s to 1 h, with
    /// [`Jitter::Equal`](mtaio::time::Jitter::Equal).
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.settings.backoff = backoff;
        self
    }

    /// Limits how long an attempt may run. A job can [override](crate::Push::timeout) it. Default:
    /// no limit, so a job that hangs blocks its worker and its key. A warning is logged after ten
    /// leases.
    ///
    /// The limit is the handler's [deadline](mtaio::time::Deadline), so timeouts and policies
    /// inside the handler respect it. At the deadline, the handler is dropped, and the attempt
    /// fails. Work that the handler has passed to a thread
    /// [continues](crate::JobsBuilder::register). A pipeline's stages are dropped too, but don't
    /// see the deadline.
    #[doc(alias = "job timeout")]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = Some(timeout);
        self
    }

    /// Sets how long an unresponsive process keeps its jobs. The lease of a running job is renewed
    /// automatically, so jobs may take longer than this. The lease can be 1 s to 1 h.
    /// Default: 30 s.
    #[doc(alias = "visibility timeout")]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease;
        self
    }

    /// Sets how many jobs the queue can hold, not counting dead ones. Further pushes are rejected.
    /// Default: 1,000,000.
    ///
    /// For pushes inside PostgreSQL transactions, the limit is approximate, and a large transaction
    /// can far exceed it: see `PostgresJobs::push_in`.
    pub const fn max_jobs(mut self, jobs: u64) -> Self {
        self.settings.max_jobs = jobs;
        self
    }

    /// Sets the number of dead jobs at which new jobs are rejected. Default: 1,000,000, or no limit
    /// if dead jobs are removed [by age](Self::remove_dead_after) or
    /// [by number](Self::remove_dead_above).
    ///
    /// Dead jobs keep their payloads and steps. On a Redis that other data shares, set a limit that
    /// fits its memory.
    ///
    /// In a queue with many tenants, also set [`max_dead_per_group`](Self::max_dead_per_group).
    /// Otherwise one tenant's dead jobs can reach this limit, and the queue rejects everyone's
    /// pushes.
    pub const fn max_dead(mut self, jobs: u64) -> Self {
        self.settings.max_dead = Some(jobs);
        self
    }

    /// [Removes](JobQueue::remove) jobs that have been dead for this long. Default: they stay until you retry or remove them.
    ///
    /// A job whose time of death is unknown counts from its last attempt or
    /// its push.
    ///
    /// Instances that run workers check this every 5 s. Dead jobs then no longer make the queue reject pushes, unless you also
    /// set [`max_dead`](Self::max_dead) or [`max_dead_per_group`](Self::max_dead_per_group).
    ///
    /// Also set it on instances that only push, because each instance applies its own limits.
    /// Removals are logged and counted, and a removed job's state is `Cancelled`.
    ///
    /// **One instance with this setting removes the dead jobs of all instances**, even if it is only
    /// a canary. A rollback doesn't bring them back. See [Deploying changes: Queue settings].
    ///
    /// [Deploying changes: Queue settings]: ../mtaio/guide/deploying/index.html#queue-settings
    #[doc(alias("retention", "prune", "removeOnFail"))]
    pub const fn remove_dead_after(mut self, time: Duration) -> Self {
        self.settings.remove_dead_after = Some(time);
        self
    }

    /// Keeps at most this many dead jobs, by removing the oldest ones. Default: all are kept.
    ///
    /// In other respects, this works like [`remove_dead_after`](Self::remove_dead_after), and you
    /// can combine the two. The number can be 0, and must be less than `max_dead` if you set that.
    pub const fn remove_dead_above(mut self, jobs: u64) -> Self {
        self.settings.remove_dead_above = Some(jobs);
        self
    }

    /// Sets the maximum size of an encoded job in bytes. Default: 256 KiB.
    /// PostgreSQL stores at most 64 MiB.
    pub const fn max_size(mut self, bytes: usize) -> Self {
        self.settings.max_size = bytes;
        self
    }

    /// Sets the deduplication window: how long the [id](crate::Push::id) of a finished job is
    /// remembered, and how many ids at most. Default: 24 h and 1,000,000 ids. A generated id is
    /// remembered for up to 10 minutes, and the id of a schedule's run for `time` plus the
    /// schedule's interval plus one day, or longer with `Overlap::Queue`. A schedule needs a
    /// `max_ids` of at least 1.
    ///
    /// Above `max_ids`, the ids that are closest to expiry are forgotten early, with their results.
    /// **So at the limit, a job is forgotten as soon as it ends, if the other jobs have longer
    /// windows.** That happens to a job with a generated id among jobs with your own ids, and to
    /// any job after you have lowered `time`. The job's state is then unknown, and a second push
    /// runs the job again.
    ///
    /// To prevent that, raise `max_ids` above the number of jobs that end within the longest
    /// window. Or give the job an id, or its own kind. An id doesn't help if a schedule's runs
    /// reach the limit within a day.
    ///
    /// While the queue is at the limit, it logs a warning once an hour. Before you lower `time` or
    /// `max_ids`, see [Deploying changes: Queue settings].
    ///
    /// [Deploying changes: Queue settings]: ../mtaio/guide/deploying/index.html#queue-settings
    #[doc(alias = "deduplication window")]
    pub const fn remember(mut self, time: Duration, max_ids: u64) -> Self {
        self.settings.remember = time;
        self.settings.max_remembered = max_ids;
        self
    }

    /// Sets the age at which a job that fails or snoozes becomes a dead job, even if it has attempts left. Default: no limit.
    ///
    /// The age counts from the push, so it includes any delay or sleep. It never prevents an attempt from starting.
    ///
    /// Retrying a dead job doesn't reset its age.
    pub const fn max_age(mut self, age: Duration) -> Self {
        self.settings.max_age = Some(age);
        self
    }

    /// Sets how long after it was first due a job may still start an attempt. A job that is later
    /// than that becomes a dead job, without running. Default: no limit.
    ///
    /// Use it for work that is useless when it is late, such as mailing a sign-in link. It also
    /// applies to retries, but not to a job that has stored a [step](crate::JobExt::step) or a
    /// cursor.
    ///
    /// **Set [`remove_dead_after`](Self::remove_dead_after) too.** Otherwise expired jobs stay and
    /// keep their ids, and [a million](Self::max_dead) of them make the queue reject all pushes.
    ///
    /// **Give the processes that push this setting too**, so that they store each job's delay. On
    /// PostgreSQL they always store it, unless you wrap the store in a type of your own, or they
    /// run an earlier release of mtaio. For a delayed job without a stored delay, the time counts
    /// from the push if the job has a key, is retried or snoozed, or is in PostgreSQL. Before you
    /// add the setting to a queue with such jobs, start with a `time` above your longest delay, and
    /// lower it once they have run.
    ///
    /// On the other stores, the first attempt of a job without a key or a stored delay counts from
    /// when the job became ready. That time starts again if a shutdown releases the attempt. The
    /// [replacement](crate::Push::replace) of a running job becomes ready once that job has ended.
    /// A delayed job becomes ready only when a process next uses the queue, so **without a stored
    /// delay, a job that became due during an outage can run late**.
    ///
    /// A job is never due before its push, even with [`at`](crate::Push::at) in the past. So a
    /// schedule's missed run gets the full time: to drop such runs, use the schedule's
    /// `skip_after`.
    ///
    /// Snoozing, pausing, `run_now` and retrying a dead job don't change when it expires. An
    /// expired job counts as an attempt toward `rate_per_group`, so expiry doesn't shorten a
    /// backlog that is waiting for the rate limit.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio_jobs::{JobKind, JobQueueBuilder};
    ///
    /// const HOUR: Duration = Duration::from_hours(1);
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Reminder { meeting: u64 }
    ///
    /// impl JobKind for Reminder {
    ///     const NAME: &str = "reminder";
    ///
    ///     fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
    ///         queue.expire_after(HOUR).remove_dead_after(24 * HOUR)
    ///     }
    /// }
    /// ```
    #[doc(alias = "ttl")]
    pub const fn expire_after(mut self, time: Duration) -> Self {
        self.settings.expire_after = Some(time);
        self
    }

    /// Limits the delay that an error can request, as with [`RetryAfter`](crate::RetryAfter).
    /// Default: 1 h.
    pub const fn max_retry_after(mut self, delay: Duration) -> Self {
        self.settings.max_retry_after = delay;
        self
    }

    /// Lets jobs wait for a service that is down, without using up their attempts. Unless their
    /// backlog is large, they resume within about 15 s of its recovery. This also sets
    /// [`max_age`](Self::max_age), which ends the wait. Default: off.
    ///
    /// An error then uses an attempt only if the job's [group](crate::Push::group) has had a
    /// success on this instance since the last error that used one. A rejection by one of mtaio's
    /// circuit breakers or limiters never uses one. So a job that keeps failing among healthy jobs
    /// still dies. [`GiveUp`](crate::GiveUp), panics, crashes and the attempt's
    /// [`timeout`](Self::timeout) count as usual, so give your call a shorter timeout of its own.
    /// `max_attempts` must be at least 2.
    ///
    /// After an error that uses no attempt, the job waits for up to 15 s, or for a longer
    /// [`RetryAfter`](crate::RetryAfter). To spare the store, each instance retries a large backlog
    /// at about 200 jobs a second per group, but delays no job by more than its age. So 100,000
    /// jobs can take 500 s to resume on a single instance.
    ///
    /// After three such errors without a success in any group, an instance takes this queue's new
    /// jobs 50 ms late, until one succeeds. So if only its own network is broken, the other
    /// instances get the jobs.
    ///
    /// **A failing call can repeat far more often than `max_attempts`, so it must be idempotent.**
    /// A job that always fails in an otherwise idle group looks like an outage, and runs about
    /// 8,000 times a day. Return `GiveUp` for an error that no retry can fix, such as a 400
    /// response. Many such jobs can also keep a breaker open for their group's healthy jobs.
    ///
    /// Each group should stand for one service. The jobs without a group count as one group. If a
    /// service may hang, set [`max_running_per_group`](Self::max_running_per_group), so that it
    /// can't hold all workers.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio_jobs::{JobKind, JobQueueBuilder};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct SyncPrice { product: u64 }
    ///
    /// impl JobKind for SyncPrice {
    ///     const NAME: &str = "sync_price";
    ///
    ///     fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
    ///         queue.wait_out_outages(Duration::from_hours(24))
    ///     }
    /// }
    /// ```
    #[doc(alias("downtime", "circuit breaker"))]
    pub const fn wait_out_outages(mut self, max_age: Duration) -> Self {
        self.settings.waits_out_outages = true;
        self.settings.max_age = Some(max_age);
        self
    }

    /// [Snoozes](crate::JobExt::snooze) a job that fails because one of mtaio's circuit breakers or limiters rejected a call, so
    /// that the rejection costs no attempt. Default: off.
    ///
    /// Use it if a failing call must not repeat more often than `max_attempts`. A breaker's probes
    /// still use attempts, so a long outage produces dead jobs. Otherwise, prefer
    /// [`wait_out_outages`](Self::wait_out_outages), which overrides this setting.
    ///
    /// The job waits as long as it would after a failure, but **rejections don't make that delay
    /// grow**. So the workers retry a whole backlog every few seconds, unless you set
    /// [`rate_per_group`](Self::rate_per_group). Set [`max_age`](Self::max_age) to end endless
    /// snoozing.
    ///
    /// To keep such a backlog from delaying other groups, pause its group with `pause_for`. Without
    /// `rate_per_group`, the queue logs a warning once 1,000 attempts were rejected within a minute.
    pub const fn snooze_when_rejected(mut self) -> Self {
        self.settings.snooze_when_rejected = true;
        self
    }

    /// Sets how long a handler may keep running after its job was [cancelled](crate::JobExt::cancelled). Then it is dropped.
    /// Default: 5 s.
    ///
    /// With [`on_cancel`](Self::on_cancel), a step that has begun may finish however long it takes,
    /// and the grace period starts after it.
    pub const fn cancel_grace(mut self, time: Duration) -> Self {
        self.settings.cancel_grace = time;
        self
    }

    /// Sets the maximum size of an encoded [result](crate::JobExt::set_result) in bytes. Default: 64 KiB.
    pub const fn max_result_size(mut self, bytes: usize) -> Self {
        self.settings.max_result_size = bytes;
        self
    }

    /// Sets how many bytes the results of all jobs may take together. It must be at least
    /// `max_result_size`. Default: 64 MiB.
    ///
    /// A result is kept as long as its job is [remembered](Self::remember), even after it has been
    /// read. Above this limit, the results that are closest to expiry are evicted. **So at the
    /// limit, a result is evicted as soon as it is stored, if the other results have longer
    /// windows.** That happens when a job with a generated id shares its kind with a schedule.
    ///
    /// To prevent that, raise the limit above the size of the results that are stored within the
    /// longest window. Or give the job an id, or its own kind. An id doesn't help if a schedule's
    /// results reach the limit within a day.
    pub const fn max_result_bytes(mut self, bytes: u64) -> Self {
        self.settings.max_result_bytes = bytes;
        self
    }

    /// Sets how many [steps](crate::JobExt::step) and sleeps one job may have. Default: 1,000.
    pub const fn max_steps(mut self, steps: usize) -> Self {
        self.settings.max_steps = steps;
        self
    }

    /// Sets how many bytes one job's steps and cursor may take together, including their names. Default: 1 MiB.
    pub const fn max_step_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_step_bytes = bytes;
        self
    }

    /// Limits how many of the queue's jobs run concurrently, across all instances. Default: no
    /// limit.
    #[doc(alias = "global concurrency")]
    pub const fn max_running(mut self, jobs: u64) -> Self {
        self.settings.groups.max_running = Some(jobs);
        self
    }

    /// Limits how many jobs of one [group](crate::Push::group) run concurrently, across all
    /// instances. Default: no limit.
    ///
    /// For this and the other per-group settings, the jobs without a group form one more group.
    pub const fn max_running_per_group(mut self, jobs: u64) -> Self {
        self.settings.groups.max_running_per_group = Some(jobs);
        self
    }

    /// Sets how many jobs one group can hold, not counting dead ones. Further pushes to it are rejected. Default: no limit.
    ///
    /// Like [`max_jobs`](Self::max_jobs), it is approximate inside PostgreSQL transactions.
    pub const fn max_jobs_per_group(mut self, jobs: u64) -> Self {
        self.settings.groups.max_jobs_per_group = Some(jobs);
        self
    }

    /// Sets the number of dead jobs at which a group's new jobs are rejected. Other groups can then keep pushing, even beyond
    /// [`max_dead`](Self::max_dead). Default: no limit.
    ///
    /// All groups' pushes are rejected when the queue's dead and unfinished jobs together reach
    /// `max_dead` plus `max_jobs`.
    pub const fn max_dead_per_group(mut self, jobs: u64) -> Self {
        self.settings.groups.max_dead_per_group = Some(jobs);
        self
    }

    /// Limits how often the attempts of one group start, across all instances. A job that waits for its turn holds no worker.
    /// Default: no limit.
    ///
    /// The range is one per day to 1,000,000 per second.
    ///
    /// With the default burst of 1, each call to the store starts only one of the group's attempts.
    /// So above about 20 per second, a group can fall short of its rate. For such a rate, set
    /// [`burst_per_group`](Self::burst_per_group) to a tenth of the rate.
    #[doc(alias = "rate limit")]
    pub const fn rate_per_group(mut self, rate: Rate) -> Self {
        self.settings.rate_per_group = Some(rate);
        self
    }

    /// Sets how many attempts an idle group may start together under its [rate](Self::rate_per_group). Default: 1.
    ///
    /// The range is 1 to 1,000,000, and the rate must be set. If the rate is above about 20 per
    /// second, set the burst to a tenth of the rate. Otherwise, the group can fall short of its
    /// rate, because each attempt waits for its own call to the store.
    pub const fn burst_per_group(mut self, attempts: u32) -> Self {
        self.settings.burst_per_group = attempts;
        self
    }

    /// Sets how long the next job of a lower [priority](crate::Push::priority) waits before that
    /// priority shares the workers with higher priorities. Default: 1 min.
    ///
    /// The lower priority then gets about an eighth of each process's busy workers. If fewer than
    /// eight jobs are running, it gets one worker for part of the time, which adds up to an eighth
    /// of the workers' total time.
    ///
    /// Under [`rate_per_group`](Self::rate_per_group), a backlog of short `Low` jobs can get half of
    /// the rate. If urgent jobs need more than the other half, raise this time.
    pub const fn max_priority_wait(mut self, time: Duration) -> Self {
        self.settings.groups.max_priority_wait = time;
        self
    }

    /// Runs a job even if it has a field that its type doesn't know, as after you have removed a
    /// field.
    ///
    /// By default, a worker logs a warning and leaves such a job to a release that knows the field,
    /// unless the field is null. After an hour of that, the job uses up its attempts, and you can
    /// [retry](JobQueue::retry) it later.
    ///
    /// The check needs the [`Json`] codec. It skips jobs that were pushed from SQL or as a
    /// `serde_json::Value`, and those whose own type ignores one of their fields, as with
    /// `skip_deserializing`. It also doesn't see a field in or beside a `flatten`, or in an
    /// untagged or internally tagged enum. Such a job doesn't wait, and runs without the field. See
    /// [Deploying changes: Jobs].
    ///
    /// [Deploying changes: Jobs]: ../mtaio/guide/deploying/index.html#jobs
    pub const fn ignore_unknown_fields(mut self) -> Self {
        self.settings.ignores_unknown_fields = true;
        self
    }

    /// Sets how values are stored. Default: [`Json`], so that new fields can be added.
    ///
    /// Only `Json` keeps an older release from running a job without
    /// [a field that it doesn't know](Self::ignore_unknown_fields). Before you change the job's
    /// type or its codec, see [Deploying changes: Jobs].
    ///
    /// The codec only applies to the job's value. Results, steps and cursors are always plain JSON,
    /// and ids, keys, groups, headers, progress and error messages bypass it too. **A codec that
    /// encrypts protects none of them**, so keep secrets out of those values, or encrypt them
    /// yourself.
    ///
    /// [Deploying changes: Jobs]: ../mtaio/guide/deploying/index.html#jobs
    pub fn codec<D: Codec<T>>(self, codec: D) -> JobQueueBuilder<T, D> {
        let Self { name, settings, on_dead, on_cancel, value, .. } = self;
        JobQueueBuilder { name, codec, settings, on_dead, on_cancel, value }
    }

    /// Calls `hook` when a job is about to become a dead job, including one whose last attempt was ended by a crash.
    ///
    /// The hook runs in the worker's process, before the outcome is stored, so it is called at
    /// least once, and after a crash possibly again. It is not called for a job that was cancelled,
    /// or that the handler has already finished in a transaction. It gets 30 s. If it fails, panics
    /// or times out, that is logged and the job dies anyway. After three crashes during the hook,
    /// it is skipped. If a shutdown interrupts it, only the hook runs again.
    ///
    /// Use it for alerts. A dead job can still be retried, so undo its work in
    /// [`on_cancel`](Self::on_cancel) instead.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{FailedJob, JobQueue};
    ///
    /// let builder = JobQueue::<String>::builder("mails").on_dead(async |job: FailedJob<String>| {
    ///     eprintln!("no mail for {:?}: {}", job.value, job.error);
    ///     anyhow::Ok(())
    /// });
    /// ```
    #[doc(alias = "discard")]
    pub fn on_dead<F>(mut self, hook: F) -> Self
    where
        T: 'static,
        F: Callback<FailedJob<T>, Output: HandlerResult> + Send + Sync + 'static,
        F::Future: Send + 'static,
    {
        self.on_dead = Some(DeadHook::new(hook));
        self
    }

    /// Builds the queue. Queues can share a store: pass clones of it.
    ///
    /// The name has 1 to 200 bytes. Unless a setting says otherwise, counts are at least 1, and
    /// durations are positive and at most 100 years. `max_retry_after`, `cancel_grace`,
    /// `max_priority_wait` and `remember` take any value.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is out of range.
    pub fn build<R: Runtime>(self, rt: &R, store: impl JobStore) -> Result<JobQueue<T>, ConfigError>
    where
        C: Codec<T>,
    {
        self.build_shared(&DynRuntime::new(rt), Arc::new(store), &Common::default())
    }

    /// Builds a queue that may share its store with others.
    pub(crate) fn build_shared(
        self,
        rt: &DynRuntime,
        store: Arc<dyn JobStore>,
        common: &Common,
    ) -> Result<JobQueue<T>, ConfigError>
    where
        C: Codec<T>,
    {
        let Self { name, codec, settings, on_dead, on_cancel, .. } = self;
        let shared = Shared::new(name, settings, rt, store, common)?;
        Ok(JobQueue { shared, codec: Arc::new(codec), on_dead, on_cancel, prepare: |_, push| push })
    }
}
