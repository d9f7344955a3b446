//! Runs an application's jobs until none is left to run, and reports those that failed.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use mtaio::CancellationToken;
use thiserror::Error;

use crate::attempt::Running;
use crate::kinds::Kind;
use crate::queue::Shared;
use crate::queue::list::MAX_LIMIT;
use crate::run::Observer;
use crate::store::{Command, End, Filter, JobState, StoreError};
use crate::sync::BoxFuture;
use crate::sync::lock;
use crate::{Jobs, RunReport, RunSummary, WorkerError};

/// Ends a test whose jobs snooze, or push delayed jobs, forever.
const MAX_PASSES: usize = 1_000;

/// Ends a test whose jobs push due jobs forever. The limit grows with the largest backlog, so that
/// a big fan-out doesn't reach it.
const BASE_ATTEMPTS: u64 = 50_000;
const ATTEMPTS_PER_WAITING_JOB: u64 = 100;

/// Delayed jobs whose due times are this close are made due together.
const SAME_TIME: Duration = Duration::from_secs(1);

/// Runs the jobs of a test, and can be configured before it is awaited. See [`Jobs::drain`].
///
/// # Cancel safety
///
/// Dropping the future drops the job in progress, which is then released.
#[must_use = "nothing runs until it is awaited"]
pub struct DrainJobs<C> {
    jobs: Jobs<C>,
    context: C,
    skips_delays: bool,
    max_total_attempts: Option<u64>,
}

/// The error from [`Jobs::drain`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DrainError {
    /// A job panicked, became a dead job, or failed and is waiting for a retry.
    #[error("the {kind} job {id:?} failed: {error}")]
    #[non_exhaustive]
    Failed {
        /// The name of its kind.
        kind: &'static str,
        /// Its id.
        id: String,
        /// Its error with all causes, or the message of its panic.
        error: String,
    },
    /// Delays were skipped 1,000 times, and there are still delayed jobs.
    ///
    /// Look for a job that always snoozes, or pushes itself.
    #[error("the {kind} job {id:?} is delayed, although delays were skipped {MAX_PASSES} times")]
    #[non_exhaustive]
    Endless {
        /// The name of the kind of one such job.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// The jobs needed more than [`max_total_attempts`](DrainJobs::max_total_attempts).
    #[error(
        "jobs keep becoming due: check whether the {kind} job {id:?} pushes itself forever, or \
         raise `max_total_attempts`"
    )]
    #[non_exhaustive]
    Runaway {
        /// The name of the kind of the last job that ran.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// The store failed to list the delayed jobs or to make them due, or lacks the feature.
    #[error(fmt = write_store_error)]
    Store(#[from] StoreError),
    /// The workers could not start or continue.
    #[error(transparent)]
    Workers(#[from] WorkerError),
}

fn write_store_error(error: &StoreError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("can't skip the delays of jobs")?;
    if f.alternate() { write!(f, ": {error:#}") } else { Ok(()) }
}

impl<C: Clone + Send + Sync + 'static> Jobs<C> {
    /// For tests: runs the jobs of all registered kinds that are due, one at a time, until none is left. This includes the
    /// jobs that they push. It works on any store and runtime (the `testing` feature).
    ///
    /// It has only one worker, so a job that calls `wait` for another job blocks it.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore, testing};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct Remind { user: u64 }
    ///
    /// impl JobKind for Remind {
    ///     const NAME: &str = "remind";
    /// }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let remind = async |_: Job<Remind>, (): ()| anyhow::Ok(());
    /// let jobs = Jobs::builder(&rt, MemoryStore::new()).register(remind).build()?;
    /// jobs.push(&Remind { user: 7 }).delay(Duration::from_hours(24)).await?;
    ///
    /// assert_eq!(testing::pushed(jobs.queue::<Remind>()?).await?[0].value.user, 7);
    /// assert_eq!(jobs.drain(()).await?.succeeded, 0);
    /// assert_eq!(jobs.drain(()).skip_delays().await?.succeeded, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`DrainError::Failed`] for the first job that panicked, became a dead job, or failed without succeeding later. The
    /// other due jobs have run by then. [`DrainError::Runaway`] if jobs keep pushing more jobs, beyond
    /// [`max_total_attempts`](DrainJobs::max_total_attempts).
    pub fn drain(&self, context: C) -> DrainJobs<C> {
        DrainJobs { jobs: self.clone(), context, skips_delays: false, max_total_attempts: None }
    }
}

impl<C: Clone + Send + Sync + 'static> DrainJobs<C> {
    /// Also runs delayed jobs, without waiting for their delays, backoffs, snoozes and sleeps. No clock is changed.
    ///
    /// The delayed jobs run in the order of their due times, to within a second, and then those that became delayed in the
    /// meantime. A job that fails is retried until it succeeds or is dead. Pauses and rate limits still hold. Since no time
    /// passes, a loop of short sleeps never reaches a longer one that it races against: test such a deadline in virtual time.
    pub const fn skip_delays(mut self) -> Self {
        self.skips_delays = true;
        self
    }

    /// Sets how many attempts all jobs together may make. One more ends the drain with
    /// [`DrainError::Runaway`], so that a job that pushes itself forever doesn't hang the test.
    ///
    /// Default: 50,000, plus 100 for each job of the largest backlog, counted anew whenever delays
    /// are skipped.
    pub const fn max_total_attempts(mut self, attempts: u64) -> Self {
        self.max_total_attempts = Some(attempts);
        self
    }

    async fn run(self) -> Result<RunSummary, DrainError> {
        let failures = Arc::<Failures>::default();
        let attempts = Arc::default();
        let mut total = self.run_due(RunReport::default(), &failures, &attempts).await?;
        let mut passes = 0;
        loop {
            let delayed = if self.skips_delays { self.delayed().await? } else { Vec::new() };
            let Some(first) = delayed.first() else { break };
            passes += 1;
            if passes > MAX_PASSES {
                return Err(DrainError::Endless { kind: first.kind.name, id: first.id.clone() });
            }
            let mut rest = &delayed[..];
            while !rest.is_empty() {
                rest = make_next_due(rest).await?;
                total = self.run_due(total, &failures, &attempts).await?;
            }
        }
        failures.check(|_| true)?;
        Ok(total.into_result()?)
    }

    /// Runs the jobs that are due, and adds their counts to `total`.
    async fn run_due(
        &self,
        total: RunReport,
        failures: &Arc<Failures>,
        attempts: &Arc<AtomicU64>,
    ) -> Result<RunReport, DrainError> {
        let queues = self.jobs.kinds.iter().map(|kind| Arc::clone(&kind.shared)).collect();
        let limit = self.max_total_attempts;
        let spent = if limit.is_some() { Arc::clone(attempts) } else { Arc::default() };
        let budget = Arc::new(Budget { queues, limit, spent, ..Budget::default() });
        let observer = observer(Arc::clone(failures), Arc::clone(&budget));
        let workers = self.jobs.workers(1, self.context.clone()).observe(observer);
        let summary = workers.until(&budget.stop).until_idle().await.into_result()?;

        if let Some((kind, id)) = budget.exceeded_by.get().cloned() {
            return Err(DrainError::Runaway { kind, id });
        }
        if self.skips_delays {
            failures.check(|failure| failure.is_final)?;
        }
        Ok(total.merge(summary.0))
    }

    /// Returns the delayed jobs of the kinds that have a handler, by due time.
    async fn delayed(&self) -> Result<Vec<Delayed<'_, C>>, StoreError> {
        let mut delayed = Vec::new();
        for kind in self.jobs.kinds.iter().filter(|kind| kind.run.is_some()) {
            let (queue, mut after) = (&kind.shared, None);
            loop {
                let filter = Filter::State(JobState::Delayed);
                let page = queue.store.list(&queue.info, filter, after, MAX_LIMIT).await?;
                delayed.extend(page.jobs.into_iter().map(|job| Delayed {
                    kind,
                    id: job.id,
                    due_in: job.due_in.unwrap_or_default(),
                }));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        delayed.sort_by_key(|job| job.due_in);
        Ok(delayed)
    }
}

struct Delayed<'a, C> {
    kind: &'a Kind<C>,
    id: String,
    due_in: Duration,
}

/// Makes the first of these jobs due, with those that have about the same due time. Returns the others.
async fn make_next_due<'a, C>(
    jobs: &'a [Delayed<'a, C>],
) -> Result<&'a [Delayed<'a, C>], StoreError> {
    let until = jobs.first().map_or(Duration::ZERO, |job| job.due_in).saturating_add(SAME_TIME);
    let (next, rest) = jobs.split_at(jobs.partition_point(|job| job.due_in <= until));
    for Delayed { kind, id, .. } in next {
        kind.shared.control(Command::RunNow(vec![id.clone()], None)).await?;
    }
    Ok(rest)
}

fn observer(failures: Arc<Failures>, budget: Arc<Budget>) -> Observer {
    Arc::new(move |kind, attempt, end| {
        failures.record(kind, attempt, end);
        budget.spend(kind, &attempt.start.id);
    })
}

/// Stops the workers after a number of attempts.
#[derive(Default)]
struct Budget {
    queues: Vec<Arc<Shared>>,
    /// `None` for the default, which depends on `max_backlog`.
    limit: Option<u64>,
    /// The most jobs of one kind that were waiting at the same time.
    max_backlog: AtomicU64,
    spent: Arc<AtomicU64>,
    /// The kind and the id of a job.
    exceeded_by: OnceLock<(&'static str, String)>,
    stop: CancellationToken,
}

impl Budget {
    fn spend(&self, kind: &'static str, id: &str) {
        let queue = self.queues.iter().find(|queue| queue.info.name() == kind);
        let backlog = queue.map_or(0, |queue| queue.stats().counts.waiting);
        let max_backlog = self.max_backlog.fetch_max(backlog, Ordering::Relaxed);

        let limit = self.limit.unwrap_or(BASE_ATTEMPTS + ATTEMPTS_PER_WAITING_JOB * max_backlog);
        if self.spent.fetch_add(1, Ordering::Relaxed) >= limit {
            self.exceeded_by.get_or_init(|| (kind, id.to_owned()));
            self.stop.cancel();
        }
    }
}

/// The jobs that have failed, oldest failure first.
#[derive(Default)]
struct Failures(Mutex<Vec<Failure>>);

struct Failure {
    kind: &'static str,
    id: String,
    /// Distinguishes the job from a replacement.
    pushed_at: Option<SystemTime>,
    error: String,
    /// Whether the job is dead or has panicked. A panic is usually a failed assertion, which a retry must not hide.
    is_final: bool,
}

impl Failures {
    fn record(&self, kind: &'static str, attempt: &Running, end: &End) {
        let (id, pushed_at) = (&attempt.start.id, attempt.pushed_at);
        let failure = match (end, attempt.panic.get()) {
            (End::GivenUp { error, .. }, _) | (_, Some(error)) => Some((error.clone(), true)),
            (End::Failed { error, .. }, None) => Some((error.clone(), false)),
            (End::Postponed { reason, .. }, None) if attempt.context.settings.waits_out_outages => {
                Some((reason.clone(), false))
            }
            _ => None,
        };
        let mut failures = lock(&self.0);
        failures.retain(|known| {
            known.is_final || (known.kind, &known.id, known.pushed_at) != (kind, id, pushed_at)
        });
        failures.extend(failure.map(|(error, is_final)| Failure {
            kind,
            id: id.clone(),
            pushed_at,
            error,
            is_final,
        }));
    }

    /// Fails with the first failure that `counts`.
    fn check(&self, counts: fn(&Failure) -> bool) -> Result<(), DrainError> {
        match lock(&self.0).iter().find(|failure| counts(failure)) {
            Some(Failure { kind, id, error, .. }) => {
                Err(DrainError::Failed { kind, id: id.clone(), error: error.clone() })
            }
            None => Ok(()),
        }
    }
}

impl<C: Clone + Send + Sync + 'static> IntoFuture for DrainJobs<C> {
    type Output = Result<RunSummary, DrainError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<C> fmt::Debug for DrainJobs<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DrainJobs")
            .field("skip_delays", &self.skips_delays)
            .field("max_total_attempts", &self.max_total_attempts)
            .finish_non_exhaustive()
    }
}
