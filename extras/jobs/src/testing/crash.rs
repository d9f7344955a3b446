//! Runs a job once for each point at which its host can crash.

use std::collections::BTreeSet;
use std::error::Error;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, mem};

use mtaio::__private::ByValue;
use mtaio::cache::{Codec, Json};
use mtaio::callback::TwoArgCallback;
use mtaio::{CancellationToken, with_causes};
use mtaio_runtime::{DynRuntime, RuntimeExt, Task};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Sim};

use super::effects::{Effects, Journal};
use super::process::Process;
use super::report::{CRASH, CrashFailure, Finding, Problem};
use crate::handler_result::{HandlerResult, Token};
use crate::queue::push::Prepare;
use crate::store::StoreError;
use crate::sync::{BoxFuture, lock};
use crate::{Job, JobKind, JobQueue, JobQueueBuilder, JobState, MemoryStore};

/// How long a write can stay unconfirmed.
const SYNC_TIME: Duration = Duration::from_millis(2);

/// Limits that end a run whose job hangs, or snoozes forever.
const MAX_POLLS: u64 = 200_000;
const MAX_WAKEUPS: usize = 1_000;

type BoxError = Box<dyn Error + Send + Sync>;

type Undo<T> = dyn Fn(Job<T>, Effects) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;

/// Runs one job in the simulator, and crashes its host at every await.
///
/// The job first runs without a crash. It then runs again for each await of its handler and its worker, and the host is killed
/// there: nothing is released, and writes that the store has not confirmed are lost. A new process finishes the job.
///
/// In each run, the job must succeed, and each of its [effects](Effects) must happen exactly once. Sleeps and retries take no
/// real time. The work grows with the square of the number of awaits, so keep the job's loops short.
///
/// The test runs only one job, so it finds no races between jobs. Real I/O and tokio's timers don't
/// work in the simulator. Use mocks, and take the runtime from `effects.rt()`.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::testing::{CrashTest, Problem};
/// use mtaio_jobs::{JobExt, JobQueue};
///
/// // `check` panics unless the job is crash-safe.
/// CrashTest::new(JobQueue::builder("orders"), 42_u64).check(async |job, effects| {
///     job.step("charge", async |step| {
///         effects.record_with_key("charge", step.idempotency_key()).await;
///         anyhow::Ok(())
///     })
///     .await
/// });
///
/// // Without an idempotency key, a crash can charge the customer twice.
/// let result = CrashTest::new(JobQueue::builder("orders"), 42_u64).try_check(async |_, effects| {
///     effects.record("charge").await;
///     anyhow::Ok(())
/// });
/// let charged_twice = Problem::Repeated("charge".to_owned());
/// assert!(result.is_err_and(|failure| failure.findings[0].problem == charged_twice));
/// ```
#[must_use = "nothing runs until `check`"]
pub struct CrashTest<T, C = Json> {
    builder: JobQueueBuilder<T, C>,
    value: T,
    prepare: Prepare<T>,
    expected: BTreeSet<String>,
    seeds: Range<u64>,
    /// The only crash point to try.
    replay: Option<u64>,
    undo: Option<AssertUnwindSafe<Arc<Undo<T>>>>,
    /// The effect after which the job is cancelled.
    cancel_after: Option<String>,
}

/// The result of one run.
struct Ran {
    journal: Journal,
    /// The number of crash points that the first process passed, or why the job did not succeed.
    ended: Result<u64, String>,
}

impl<K: JobKind> CrashTest<K> {
    /// Creates a test for a job of a kind, with the kind's own settings and push options. The
    /// [defaults](crate::JobsBuilder::defaults) of a `Jobs` don't apply.
    pub fn for_kind(value: K) -> CrashTest<K, impl Codec<K> + Clone> {
        let queue = K::configure(JobQueue::builder(K::NAME)).codec(K::codec());
        CrashTest { prepare: K::prepare, ..CrashTest::new(queue, value) }
    }
}

impl<T, C> CrashTest<T, C>
where
    T: Send + Sync + 'static,
    C: Codec<T> + Clone,
{
    /// Creates a test for the job `value`, in a queue with these settings.
    pub const fn new(queue: JobQueueBuilder<T, C>, value: T) -> Self {
        let prepare: Prepare<T> = |_, push| push;
        Self {
            builder: queue,
            value,
            prepare,
            expected: BTreeSet::new(),
            seeds: 0..3,
            replay: None,
            undo: None,
            cancel_after: None,
        }
    }

    /// Requires these effects, in addition to the effects of the run without a crash.
    pub fn expect(mut self, effects: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.expected.extend(effects.into_iter().map(Into::into));
        self
    }

    /// Sets the [`on_cancel`](JobQueueBuilder::on_cancel) handler, which is crashed at every await
    /// too. It runs if the job cancels itself, or with [`cancel_after`](Self::cancel_after).
    ///
    /// The job may then end as cancelled, but a crash must not change which effects it has. For a
    /// handler that takes a context, pass `|job, effects| undo(job, context(effects))`.
    ///
    /// `undo` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    pub fn on_cancel<F, R>(mut self, undo: F) -> Self
    where
        F: TwoArgCallback<Job<T>, Effects, R, Future: Send + 'static> + Send + Sync + 'static,
        R: HandlerResult + 'static,
    {
        self.undo = Some(AssertUnwindSafe(Arc::new(move |job, effects| {
            lock(&effects.journal).timeline.push("the on_cancel handler starts".to_owned());
            let undoing = undo.clone().call(job, effects);
            Box::pin(async move { undoing.await.into_boxed(Token) })
        })));
        self
    }

    /// Requires this effect, and cancels the job as soon as it happens, before its step is stored.
    pub fn cancel_after(mut self, effect: impl Into<String>) -> Self {
        let effect = effect.into();
        self.cancel_after = Some(effect.clone());
        self.expect([effect])
    }

    /// Sets the seeds of the simulation. Each has its own schedule of concurrent steps and tasks. Default: `0..3`.
    ///
    /// # Panics
    ///
    /// If the range is empty.
    pub const fn seeds(mut self, seeds: Range<u64>) -> Self {
        assert!(seeds.start < seeds.end, "`CrashTest::seeds` was given an empty range");
        self.seeds = seeds;
        self
    }

    /// Tries only the crash that a [`Finding`] names, after the run without a crash.
    ///
    /// # Panics
    ///
    /// If `seed` is `u64::MAX`.
    pub const fn replay(mut self, seed: u64, crash_point: u64) -> Self {
        self.replay = Some(crash_point);
        self.seeds(seed..seed.saturating_add(1))
    }

    /// Runs the test with this handler, and returns how many crashes it tried.
    ///
    /// `handler` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    ///
    /// # Panics
    ///
    /// If the job is not crash-safe, with the message of the [`CrashFailure`].
    #[track_caller]
    pub fn check<F, R>(self, handler: F) -> u64
    where
        F: TwoArgCallback<Job<T>, Effects, R, Future: Send + 'static> + Send + 'static,
        R: HandlerResult + 'static,
    {
        match self.try_check(handler) {
            Ok(crashes) => crashes,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`check`](Self::check), for a handler that takes the context of a [`Jobs`](crate::Jobs).
    ///
    /// `context` builds that context around the effects, usually with mocks that record them. It is called for each
    /// attempt, so that nothing in memory survives a crash.
    ///
    /// `handler` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
    /// use mtaio_jobs::testing::{CrashTest, Effects};
    /// use mtaio_jobs::{Job, JobExt, JobKind};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Charge { cents: u32 }
    /// # impl JobKind for Charge { const NAME: &str = "charge"; }
    ///
    /// struct App { payments: Effects }
    ///
    /// async fn charge(job: Job<Charge>, app: Arc<App>) -> anyhow::Result<()> {
    ///     app.payments.record_with_key("charge", job.idempotency_key_with_kind()).await;
    ///     Ok(())
    /// }
    ///
    /// CrashTest::for_kind(Charge { cents: 900 }).check_with(|payments| Arc::new(App { payments }), charge);
    /// ```
    ///
    /// # Panics
    ///
    /// If the job is not crash-safe, with the message of the [`CrashFailure`].
    #[track_caller]
    pub fn check_with<X, F, R>(
        self,
        context: impl FnOnce(Effects) -> X + Clone + Send + 'static,
        handler: F,
    ) -> u64
    where
        F: TwoArgCallback<Job<T>, X, R, Future: Send + 'static> + Send + 'static,
        R: HandlerResult + 'static,
    {
        self.check(move |job, effects| handler.clone().call(job, context.clone()(effects)))
    }

    /// Like [`check`](Self::check), but returns the failure as a value.
    ///
    /// `handler` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    ///
    /// # Errors
    ///
    /// [`CrashFailure`] if an effect happened twice or never, or if the job did not succeed.
    pub fn try_check<F, R>(self, handler: F) -> Result<u64, CrashFailure>
    where
        F: TwoArgCallback<Job<T>, Effects, R, Future: Send + 'static> + Send + 'static,
        R: HandlerResult + 'static,
    {
        let (mut findings, mut crashes) = (Vec::new(), 0);
        for seed in self.seeds.clone() {
            let baseline = self.run(seed, None, &handler);
            let mut expected = self.expected.clone();
            expected.extend(baseline.journal.counts.keys().cloned());
            baseline.report(&expected, seed, None, &mut findings);
            let Ok(points) = baseline.ended else { break };
            for point in self.replay.map_or(0..points, |point| point..point.saturating_add(1)) {
                let ran = self.run(seed, Some(point), &handler);
                ran.report(&expected, seed, Some(point), &mut findings);
                crashes += 1;
            }
        }
        if findings.is_empty() { Ok(crashes) } else { Err(CrashFailure { findings }) }
    }

    fn run<F, R>(&self, seed: u64, crash_at: Option<u64>, handler: &F) -> Ran
    where
        F: TwoArgCallback<Job<T>, Effects, R, Future: Send + 'static> + Send + 'static,
        R: HandlerResult + 'static,
    {
        let journal = Arc::<Mutex<Journal>>::default();
        let explore = Explore::new().allow_leaks().max_polls(MAX_POLLS);
        let ended =
            match explore.run_seed(seed, |sim| self.simulate(sim, crash_at, handler, &journal)) {
                Ok(ended) => ended.map_err(|error| with_causes(&*error)),
                Err(failure) => Err(failure.to_string()),
            };
        let journal = mem::take(&mut *lock(&journal));
        Ran { journal, ended }
    }

    async fn simulate<F, R>(
        &self,
        sim: Sim,
        crash_at: Option<u64>,
        handler: &F,
        journal: &Arc<Mutex<Journal>>,
    ) -> Result<u64, BoxError>
    where
        F: TwoArgCallback<Job<T>, Effects, R, Future: Send + 'static> + Send + 'static,
        R: HandlerResult + 'static,
    {
        let store = MemoryStore::with_sync_time(SYNC_TIME);
        let client = self.builder.clone().build(&sim, store.clone())?;
        let id = (self.prepare)(&self.value, client.push(&self.value)).await?.id;
        let mut canceller = self.start_canceller(&sim, &client, &id, journal);
        let mut process = Process::new(Net::new(&sim).host("worker"), crash_at);
        let points = Arc::clone(&process.polls);
        // Workers only run while the job is due, so that a long sleep adds no crash points.
        for _ in 0..MAX_WAKEUPS {
            let effects = Effects { rt: DynRuntime::new(&process), journal: Arc::clone(journal) };
            let queue = self.worker_queue(effects.clone()).build(&process, store.clone())?;
            let handler = handler.clone();
            let work = move |job: Job<T>| {
                lock(&effects.journal).timeline.push("the handler starts".to_owned());
                handler.call(job, effects)
            };
            let running = async move { queue.run(1, ByValue::new(work)).until_idle().await };
            let mut workers = process.spawn_named("crash test worker", running);
            match process.crashed.run_until_cancelled(&mut workers).await {
                Some(report) => drop(report?.into_result()?),
                None => {
                    store.crash();
                    process = Process::new(process.host.restart(), None);
                    lock(journal).timeline.push(CRASH.to_owned());
                }
            }
            if let Some(canceller) = canceller.take_if(|_| lock(journal).trigger.is_none()) {
                // A crash may have lost the cancellation before it was confirmed.
                if canceller.await?.is_err() {
                    client.cancel(&id).await?;
                }
            }

            let status = client.status(&id).await?;
            lock(journal).is_cancelled |= status.state == JobState::Cancelled;
            match status.state {
                // With a short deduplication window, a job that has succeeded is unknown.
                JobState::Succeeded | JobState::Cancelled | JobState::Unknown => {
                    return Ok(points.load(Ordering::Relaxed));
                }
                JobState::Running => sim.sleep(client.shared.info.lease).await,
                JobState::Dead => {
                    return Err(
                        format!("it is dead: {}", status.last_error.unwrap_or_default()).into()
                    );
                }
                _ => sim.sleep(status.due_in.unwrap_or_default()).await,
            }
        }
        Err(format!("it was still delayed after {MAX_WAKEUPS} attempts").into())
    }

    fn worker_queue(&self, effects: Effects) -> JobQueueBuilder<T, C> {
        let Some(undo) = &self.undo else { return self.builder.clone() };
        let undo = Arc::clone(undo);
        self.builder.clone().on_cancel(ByValue::new(move |job| undo(job, effects)))
    }

    /// Starts the task that cancels the job after its effect.
    fn start_canceller(
        &self,
        sim: &Sim,
        client: &JobQueue<T>,
        id: &str,
        journal: &Arc<Mutex<Journal>>,
    ) -> Option<Task<Result<bool, StoreError>>> {
        let happened = CancellationToken::new();
        lock(journal).trigger = Some((self.cancel_after.clone()?, happened.clone()));

        let client = client.clone();
        let id = id.to_owned();
        let journal = Arc::clone(journal);
        Some(sim.spawn_named("crash test cancellation", async move {
            happened.cancelled().await;
            lock(&journal).timeline.push("the job is cancelled".to_owned());
            client.cancel(&id).await
        }))
    }
}

impl Ran {
    /// Adds the problems of this run that `findings` doesn't have yet.
    fn report(
        &self,
        expected: &BTreeSet<String>,
        seed: u64,
        crash_point: Option<u64>,
        findings: &mut Vec<Finding>,
    ) {
        let counts = &self.journal.counts;
        let repeated = counts.iter().filter(|(_, count)| **count > 1).map(|(name, _)| name.clone());
        let missing = expected.iter().filter(|name| !counts.contains_key(*name)).cloned();
        let unfinished = self.ended.clone().err().map(Problem::Unfinished);
        let problems = repeated.map(Problem::Repeated).chain(missing.map(Problem::Missing));
        let unexpected =
            counts.keys().filter(|name| self.journal.is_cancelled && !expected.contains(*name));
        let problems = problems.chain(unexpected.cloned().map(Problem::Unexpected));
        for problem in unfinished.into_iter().chain(problems) {
            if findings.iter().all(|finding| finding.problem != problem) {
                let timeline = self.journal.timeline.clone();
                findings.push(Finding { problem, seed, crash_point, timeline });
            }
        }
    }
}

impl<T, C> fmt::Debug for CrashTest<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CrashTest").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}
