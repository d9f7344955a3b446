//! Starts a run for each kind, as the members of one pool.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use mtaio::{CancellationToken, ConfigError};

use super::{JobKind, Jobs, Kind};
use crate::RunReport;
use crate::run::{Observer, Pool, Until};
use crate::sync::BoxFuture;

/// Starts a schedule, which runs until the result is dropped.
type StartSchedule = Box<dyn FnOnce() -> Result<Box<dyn Send>, ConfigError> + Send>;

/// A pool of workers for many kinds of job, which can be configured before it is awaited. See [`Jobs::workers`].
///
/// Awaiting it runs jobs until the [token](Self::until) is cancelled, and returns one [`RunReport`]
/// for all kinds. An invalid setting, or a permanent error of the store, ends the run early. Call
/// [`into_result`](RunReport::into_result) to get that error.
///
/// # How workers are shared
///
/// The pool takes a job only when a worker is free, so a job's timeout never runs while the job
/// waits. Among the kinds that have jobs ready, a free worker goes to the kind with the fewest
/// running jobs. If only one kind has jobs, it gets all workers.
///
/// A kind's [priority](JobKind::PRIORITY) weights that count. Each running job counts as 1 if the
/// priority is high, as 4 if it is normal, and as 16 if it is low.
///
/// In a tie, the kind that has waited longest gets the worker. For this comparison, 30 s are
/// subtracted from the wait of a normal kind, and 60 s from the wait of a low kind. So no kind
/// starves, even with one worker. But if there are fewer workers than busy kinds, a kind with a
/// lower priority may start only one job in those 30 or 60 s.
///
/// Running jobs are never interrupted, so slow jobs can fill the pool. Limit their kind with
/// [`max_running`](crate::JobQueueBuilder::max_running), or give the kind [its own
/// pool](Self::only).
///
/// Each kind makes its own calls to the store. If more kinds have a backlog than there are workers,
/// each call takes one job, and throughput drops. So short jobs need a large pool: see
/// [Jobs: Sizing the pool].
///
/// If a kind has a backlog of jobs that are quicker than a call to the store, the kind delays its
/// next call. It waits until the jobs that it has just started have ended, for up to about 25 ms.
/// [`batch_calls`](Self::batch_calls) saves more calls.
///
/// # Cancel safety
///
/// Dropping the future drops the jobs in progress. Background tasks release them, and their attempts don't count.
///
/// [Jobs: Sizing the pool]: ../mtaio/guide/jobs/index.html#sizing-the-pool
#[must_use = "nothing runs until it is awaited"]
pub struct Workers<C> {
    jobs: Jobs<C>,
    size: usize,
    batches_calls: bool,
    context: C,
    only: Vec<&'static str>,
    except: Vec<&'static str>,
    schedules: Vec<StartSchedule>,
    stop: CancellationToken,
    until: Until,
    drain: Option<Duration>,
    observer: Option<Observer>,
}

impl<C: Clone + Send + Sync + 'static> Jobs<C> {
    /// Runs up to `workers` jobs of all registered kinds concurrently.
    ///
    /// Each attempt gets a clone of `context`. Each attempt also runs in its own task, so jobs use
    /// all of the runtime's threads.
    ///
    /// Another task renews the leases, so handlers that block those threads can lose their jobs.
    /// Move blocking code into [`unblock`](mtaio_runtime::RuntimeExt::unblock).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::ResourceScope;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # use mtaio::RuntimeExt;
    /// # use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Invoice(u32);
    /// # impl JobKind for Invoice { const NAME: &str = "invoice"; }
    /// # async fn send(_: Job<Invoice>, _: ()) -> std::io::Result<()> { Ok(()) }
    /// # let jobs = Jobs::builder(&rt, MemoryStore::new()).register(send).build()?;
    /// # let shutdown_signal = rt.sleep(Duration::from_secs(1));
    /// jobs.push(&Invoice(17)).await?;
    ///
    /// let service = ResourceScope::new(&rt).run(async |scope| {
    ///     scope.add_task("workers", |stop| jobs.workers(16, ()).until(&stop));
    ///     // After the signal, the whole shutdown takes at most 9 s.
    ///     scope.serve_until(shutdown_signal, Duration::from_secs(9)).await;
    /// });
    /// service.await.into_value()?;
    /// assert_eq!(jobs.queue::<Invoice>()?.stats().succeeded, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "MaxWorkers")]
    pub fn workers(&self, workers: usize, context: C) -> Workers<C> {
        Workers {
            jobs: self.clone(),
            size: workers,
            batches_calls: false,
            context,
            only: Vec::new(),
            except: Vec::new(),
            schedules: Vec::new(),
            stop: CancellationToken::new(),
            until: Until::Stopped,
            drain: None,
            observer: None,
        }
    }
}

impl<C: Clone + Send + Sync + 'static> Workers<C> {
    /// Stops taking jobs once the token is cancelled, and finishes those in progress.
    ///
    /// A scope gives its task's token a [deadline](CancellationToken::deadline). Jobs that
    /// still run a second before it are dropped and released, as by
    /// [`drain_within`](Self::drain_within). If under two seconds are left, they get half of that.
    ///
    /// Those jobs aren't lost, so the shutdown fails only if the store doesn't confirm the last
    /// outcomes. If you or a supervisor cancel the token, it has no deadline, so limit the wait
    /// with `drain_within`.
    #[doc(alias = "graceful shutdown")]
    pub fn until(mut self, token: &CancellationToken) -> Self {
        self.stop = token.clone();
        self
    }

    /// Limits how long the jobs in progress may take after the token is cancelled. After that, they are dropped and
    /// released: they run again later, and the attempt doesn't count. Default: only the token's
    /// [deadline](Self::until), if it has one.
    ///
    /// If the store is down during the shutdown, the last outcomes can't be stored and those jobs
    /// run again: the run logs a warning, and its report counts them as `unconfirmed`.
    pub const fn drain_within(mut self, time: Duration) -> Self {
        self.drain = Some(time);
        self
    }

    /// Runs a [schedule](Jobs::schedule) until the pool begins to shut down.
    #[cfg(feature = "schedule")]
    pub fn schedule<T: Send + Sync + 'static, O: crate::schedule::HasOverlap>(
        mut self,
        schedule: crate::ScheduleBuilder<T, O>,
    ) -> Self {
        self.schedules.push(Box::new(move || Ok(Box::new(schedule.start()?))));
        self
    }

    /// Runs only this kind. To run several kinds, call this method once for each. Default: all
    /// registered kinds.
    pub fn only<K: JobKind>(mut self) -> Self {
        self.only.push(K::NAME);
        self
    }

    /// Excludes this kind, so that another pool can run it.
    pub fn except<K: JobKind>(mut self) -> Self {
        self.except.push(K::NAME);
        self
    }

    /// Lets kinds take turns during a backlog, so that each call to the store carries more jobs.
    /// Use it for short jobs on PostgreSQL. It speeds up a backlog if the server is the bottleneck,
    /// and otherwise trades a little throughput for fewer calls. Default: off.
    ///
    /// Batching affects a kind only if three conditions hold. The kind has at least as many jobs
    /// waiting as the pool has workers, its last job took under 100 ms, and its calls to the store
    /// take 1 ms or more. Batching then has these effects:
    ///
    /// - If three or more kinds are affected, they take turns. The kind that gets a free worker
    ///   also gets the next free workers, for up to the duration of two calls. That kind can exceed
    ///   its share by about an eighth of the pool.
    /// - Outcomes wait up to 25 ms for their kind's next call, which delays
    ///   [`wait`](crate::JobQueue::wait) and the next job with the same key. If the process crashes
    ///   meanwhile, those jobs run again.
    ///
    /// Jobs are still taken only for free workers. A turn leaves a worker for each kind that has
    /// jobs ready and none running, so that kind keeps running even if the others begin to hang.
    pub const fn batch_calls(mut self) -> Self {
        self.batches_calls = true;
        self
    }

    /// Also ends the run when no job is in progress and no kind has a job that can start now. The
    /// run first handles any jobs that its own jobs push, if they can start now.
    pub const fn until_idle(mut self) -> Self {
        self.until = Until::Idle;
        self
    }

    /// Also ends the run when its kinds have no jobs left except dead ones. It waits for retries, delays and pauses.
    pub const fn until_empty(mut self) -> Self {
        self.until = Until::Empty;
        self
    }

    #[cfg(feature = "testing")]
    pub(crate) fn observe(mut self, observer: Observer) -> Self {
        self.observer = Some(observer);
        self
    }

    fn validate(&self) -> Result<(), ConfigError> {
        if self.size == 0 {
            return Err(ConfigError::new("workers", "0", "1 or more"));
        }
        let find = |name: &str| self.jobs.kinds.iter().find(|kind| kind.name == name);
        let has_handler = |name: &str| find(name).is_some_and(|kind| kind.run.is_some());
        if let Some(name) = self.only.iter().find(|name| !has_handler(name)) {
            let expected = "a kind that was passed to `register`";
            return Err(ConfigError::new("only", format!("{name:?}"), expected));
        }
        if let Some(name) = self.except.iter().find(|name| find(name).is_none()) {
            let expected = "a kind that was passed to `register` or `declare`";
            return Err(ConfigError::new("except", format!("{name:?}"), expected));
        }
        if !self.jobs.kinds.iter().any(|kind| self.runs(kind)) {
            return Err(ConfigError::new("kind", "none", "at least one kind with a handler"));
        }
        Ok(())
    }

    fn runs(&self, kind: &Kind<C>) -> bool {
        let is_chosen = self.only.is_empty() || self.only.contains(&kind.name);
        kind.run.is_some() && is_chosen && !self.except.contains(&kind.name)
    }

    async fn run(mut self) -> Result<RunReport, ConfigError> {
        self.validate()?;
        let schedules = self.schedules.drain(..).map(|start| start());
        let schedules = schedules.collect::<Result<Vec<_>, _>>()?;
        let stop = self.stop.child();
        let runs = self.start(&stop);
        let orphans = self.jobs.keep_reporting_orphans();
        let upkeep = async move {
            stop.run_until_cancelled(orphans).await;
            drop(schedules);
        };
        let (reports, ()) = join(join_all(runs), upkeep).await;
        Ok(reports.into_iter().fold(RunReport::default(), RunReport::merge))
    }

    /// Returns the run of each kind. All of them have joined the pool before the first one is polled.
    fn start(&self, stop: &CancellationToken) -> Vec<BoxFuture<'static, RunReport>> {
        let pool = Pool::new(
            &self.jobs.rt,
            self.size,
            self.batches_calls,
            self.until,
            stop,
            self.observer.clone(),
        );
        let pool = Arc::new(pool);
        let runs = self.jobs.kinds.iter().filter(|kind| self.runs(kind)).filter_map(|kind| {
            let run = kind.run.as_ref()?;
            let member = pool.join(kind.name, kind.priority);
            kind.metrics.joined(&pool);
            Some(run(self.context.clone()).run(
                member,
                Arc::clone(&self.jobs.around_attempt),
                self.drain,
            ))
        });
        runs.collect()
    }
}

impl<C: Clone + Send + Sync + 'static> IntoFuture for Workers<C> {
    type Output = RunReport;
    type IntoFuture = BoxFuture<'static, RunReport>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let failed = |error| RunReport { error: Some(Box::new(error)), ..RunReport::default() };
            self.run().await.unwrap_or_else(failed)
        })
    }
}

impl<C> fmt::Debug for Workers<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workers")
            .field("workers", &self.size)
            .field("only", &self.only)
            .field("except", &self.except)
            .finish_non_exhaustive()
    }
}
