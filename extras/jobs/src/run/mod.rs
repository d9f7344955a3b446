//! Workers: take jobs, run a function for each, and report how it ended.

mod chunk_size;
mod keeper;
mod linger;
mod link;
mod outbox;
mod pool;
mod pooled;
mod priorities;
mod renewal;
mod report;
mod retention;
mod roster;
mod session;
mod source;
mod step_writer;
mod until;
mod workers;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mtaio::callback::Callback;
use mtaio::{CancellationToken, ConfigError};
use mtaio_runtime::{Ambient, Runtime, RuntimeExt};

use self::link::Message;
pub(crate) use self::pool::{Observer, Pool};
pub(crate) use self::pooled::PooledRun;
pub use self::report::{RunReport, RunSummary, WorkerError};
use self::session::{Detached, Session};
pub use self::source::Receipt;
pub(crate) use self::until::Until;
use self::workers::{MIN_FLUSH_TIME, run_jobs};
use crate::attempt::{Handed, Outcome, bind, run_attempt};
use crate::queue::Shared;
use crate::sync::lock;
use crate::{HandlerResult, Job, JobQueue};

/// The workers of a queue, which can be configured before they are awaited. See [`JobQueue::run`].
///
/// Awaiting it runs jobs until the [token](Self::until) is cancelled, and returns a [`RunReport`].
/// While the store is unreachable or rejects calls, the workers back off and keep trying. Only a
/// permanent error ends the run early. Call [`into_result`](RunReport::into_result) to get that
/// error.
///
/// # Cancel safety
///
/// Dropping the future drops the jobs in progress. A background task releases them, and their attempts don't count.
#[must_use = "nothing runs until it is awaited"]
pub struct Run<'a, T, F> {
    queue: &'a JobQueue<T>,
    work: F,
    options: Options,
    /// Set by [`spawned`](Self::spawned), where the handler is known to be `'static`.
    spawn: Option<Spawn<T, F>>,
}

/// The part of a run that doesn't depend on the job or the handler, so that it is compiled once.
struct Options {
    workers: usize,
    stop: CancellationToken,
    until: Until,
    drain: Option<Duration>,
}

type Spawn<T, F> = fn(&JobQueue<T>, &Arc<Session>, Handed, F) -> BoxFuture<'static, Outcome>;

/// Starts an attempt with the run's handler.
type RunJob<'a> = Box<dyn Fn(&Arc<Session>, Handed) -> BoxFuture<'a, Outcome> + Send + 'a>;

impl<T: 'static> JobQueue<T> {
    /// Runs up to `workers` jobs concurrently by calling `work` for each.
    ///
    /// [`Ok(())`](HandlerResult) finishes the job. After an error or a panic it is retried, possibly by another process,
    /// unless it has used up its [attempts](crate::JobQueueBuilder::max_attempts) or the error is a [`GiveUp`](crate::GiveUp).
    ///
    /// `work` may borrow. All jobs run in the task that awaits the [`Run`], unless it is
    /// [`spawned`](Run::spawned).
    ///
    /// As with a [registered](crate::JobsBuilder::register) handler, stopping `work` doesn't stop
    /// anything that it has passed to another thread or task.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::Job;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let store = mtaio_jobs::MemoryStore::new();
    /// # let invoices = mtaio_jobs::JobQueue::<u32>::builder("invoices").build(&rt, store)?;
    /// async fn send(invoice: Job<u32>) -> anyhow::Result<()> {
    ///     anyhow::ensure!(invoice.attempt() > 1, "the mail server is restarting");
    ///     Ok(())
    /// }
    ///
    /// invoices.push(&17).await?;
    ///
    /// // `until_empty` suits a script or a test. A service keeps waiting for new jobs, with
    /// // `.until(&stop)` instead.
    /// let summary = invoices.run(4, send).until_empty().await.into_result()?;
    /// assert_eq!((summary.failed, summary.succeeded), (1, 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn run<F>(&self, workers: usize, work: F) -> Run<'_, T, F>
    where
        // Without this bound, the compiler would only say that the run is not a future.
        F: Callback<Job<T>, Output: HandlerResult>,
    {
        Run::new(self, workers, work)
    }
}

impl<'a, T, F> Run<'a, T, F> {
    fn new(queue: &'a JobQueue<T>, workers: usize, work: F) -> Self {
        let stop = CancellationToken::new();
        let options = Options { workers, stop, until: Until::Stopped, drain: None };
        Self { queue, work, options, spawn: None }
    }

    /// Stops taking jobs once the token is cancelled, and finishes those in progress.
    ///
    /// A scope gives its task's token a [deadline](CancellationToken::deadline). Jobs that
    /// still run a second before it are dropped and released, as by
    /// [`drain_within`](Self::drain_within). If under two seconds are left, they get half of that.
    #[doc(alias = "graceful shutdown")]
    pub fn until(mut self, token: &CancellationToken) -> Self {
        self.options.stop = token.clone();
        self
    }

    /// Limits how long the jobs in progress may take after the token is cancelled. After that, they are dropped and
    /// released: they run again later, and the attempt doesn't count. Default: only the token's
    /// [deadline](Self::until), if it has one.
    #[doc(alias = "drain")]
    pub const fn drain_within(mut self, time: Duration) -> Self {
        self.options.drain = Some(time);
        self
    }

    /// Also ends the run when the queue has no jobs left except dead ones. It waits for retries, delays and pauses.
    ///
    /// This is for batch programs, and for tests in virtual time.
    pub const fn until_empty(mut self) -> Self {
        self.options.until = Until::Empty;
        self
    }

    /// Also ends the run when it has no job in progress and can't take a job now. Jobs that are
    /// delayed, paused or waiting for a retry stay in the queue.
    ///
    /// This is for tests.
    pub const fn until_idle(mut self) -> Self {
        self.options.until = Until::Idle;
        self
    }

    /// Runs each job as its own task. Jobs then use all of the runtime's threads, and a job that
    /// blocks doesn't stall the others. The handler can't borrow.
    ///
    /// The tasks are cancelled with the run. A job is only released once its task has stopped.
    ///
    /// The workers of a [`Jobs`](crate::Jobs) always do this.
    pub fn spawned(mut self) -> Self
    where
        T: Send + 'static,
        F: Callback<Job<T>, Output: HandlerResult> + Send + 'static,
        F::Future: Send + 'static,
    {
        self.spawn = Some(|queue, session, job, work| {
            spawn_attempt(
                &queue.shared,
                session,
                job.started.fence,
                run_attempt(&queue.shared, job, bind(queue, work)),
            )
        });
        self
    }
}

impl<'a, T, F> IntoFuture for Run<'a, T, F>
where
    T: Send + 'static,
    F: Callback<Job<T>, Output: HandlerResult> + Send + 'a,
    F::Future: Send + 'a,
{
    type Output = RunReport;
    type IntoFuture = BoxFuture<'a, RunReport>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { queue, work, options, spawn } = self;
        let run_job: RunJob<'a> = Box::new(move |session, job| match spawn {
            None => run_attempt(&queue.shared, job, bind(queue, work.clone())),
            Some(spawn) => spawn(queue, session, job, work.clone()),
        });
        run(&queue.shared, options, run_job)
    }
}

/// Runs an attempt as its own task.
fn spawn_attempt(
    queue: &Shared,
    session: &Arc<Session>,
    fence: u64,
    attempt: BoxFuture<'static, Outcome>,
) -> BoxFuture<'static, Outcome> {
    let session = Arc::clone(session);
    let task = queue.info.rt.spawn_named(queue.task_names.job.clone(), async move {
        // The keeper holds on to the job for as long as the session lasts.
        let _session = session;
        attempt.await
    });
    // The task only fails if the runtime shuts down.
    Box::pin(task.map(move |outcome| outcome.unwrap_or(Outcome::released(fence))))
}

fn run<'a>(
    queue: &'a Arc<Shared>,
    options: Options,
    run_job: RunJob<'a>,
) -> BoxFuture<'a, RunReport> {
    let Options { workers, stop, until, drain } = options;
    Box::pin(async move {
        if workers == 0 {
            let error = ConfigError::new("workers", "0", "1 or more");
            return RunReport { error: Some(error.into()), ..RunReport::default() };
        }

        let (session, keeper) = Session::start(queue, until, None);
        session.link.send(Message::Request(workers));
        run_session(queue, session, keeper, &stop, drain, run_job).await
    })
}

/// Runs the jobs that a keeper hands over until the run ends, and then waits for the keeper's report.
async fn run_session<Fut: Future<Output = Outcome>>(
    queue: &Shared,
    session: Arc<Session>,
    keeper: Detached<RunReport>,
    stop: &CancellationToken,
    drain: Option<Duration>,
    run_job: impl Fn(&Arc<Session>, Handed) -> Fut,
) -> RunReport {
    let (link, shared_session) = (Arc::clone(&session.link), &session);
    let working = run_jobs(queue, &link, stop, drain, move |job| run_job(shared_session, job));
    // Jobs must not inherit the caller's deadline.
    let drained_at = Ambient::current().without_deadline().attach(working).await;
    if let Some(drained_at) = drained_at {
        let left = drained_at.saturating_duration_since(queue.info.rt.now());
        link.send(Message::FlushWithin(left.max(MIN_FLUSH_TIME)));
    }
    drop(session);
    let report = keeper.await;
    let failure = lock(&link.failure).take().map(Into::into);
    match report {
        Ok(report) => RunReport { error: failure, ..report },
        Err(error) => RunReport { error: Some(error.into()), ..RunReport::default() },
    }
}

impl<T, F> fmt::Debug for Run<'_, T, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("workers", &self.options.workers).finish_non_exhaustive()
    }
}
