use std::fmt;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_channel::oneshot;
use mtaio::pipeline::{Outcome, Source};
use mtaio_runtime::{Ambient, RuntimeExt};

use super::link::Message;
use super::session::{Detached, Session};
use super::until::Until;
use crate::attempt::{self, Attempt, Conclusion, Handed, Role, Stop, stopped};
use crate::queue::Shared;
use crate::store::StoreError;
use crate::sync::lock;
use crate::{Job, JobQueue};

/// A job that a pipeline is working on. See [`Source::take`].
///
/// Dropping it before the job is settled releases the job, unless [`Source::lost`] has completed or its lease has expired.
pub struct Receipt {
    session: Arc<Session>,
    attempt: Attempt,
    is_settled: AtomicBool,
    /// Why the pipeline had to drop the job.
    stop: OnceLock<Stop>,
}

/// Serves a [`Pipeline`](mtaio::pipeline::Pipeline): `pipeline.serve(&rt, &queue)`.
///
/// All pipelines that serve a queue at the same time share their calls to the store.
///
/// When a job times out, goes to [sleep](crate::JobExt::sleep) or exceeds the grace period of a cancellation, the pipeline
/// drops its work and reports it as lost. The queue stores the proper outcome.
///
/// An [`on_cancel`](crate::JobQueueBuilder::on_cancel) handler runs in a task outside the pipeline.
/// The pipeline may wait for it before it takes more jobs.
impl<T: Send + 'static> Source for JobQueue<T> {
    type Item = Job<T>;
    type Receipt = Receipt;
    type Error = StoreError;

    async fn take(&self) -> Result<Option<(Job<T>, Receipt)>, StoreError> {
        Ok(self.take_batch(1).await?.pop())
    }

    async fn take_batch(&self, max: usize) -> Result<Vec<(Job<T>, Receipt)>, StoreError> {
        let session = shared_session(&self.shared);
        loop {
            let (mut jobs, mut hooks) = (Vec::new(), Vec::new());
            for job in session.receive(max.max(1)).await? {
                match self.begin(&session, job) {
                    Ok(job) => jobs.push(job),
                    Err(hook) => hooks.extend(hook),
                }
            }
            if !jobs.is_empty() {
                return Ok(jobs);
            }
            // Otherwise a flood of jobs that die without running would pile up calls of the hook.
            for hook in hooks {
                let _ = hook.await;
            }
        }
    }

    async fn settle(&self, receipt: &Receipt, outcome: &Outcome) -> Result<(), StoreError> {
        let attempt = &receipt.attempt;
        let outcome = match outcome {
            Outcome::Finish => attempt.succeeded(),
            Outcome::Retry(failure) if failure.is_panic() => {
                attempt.failed(failure.to_string(), None)
            }
            Outcome::Retry(failure) => attempt.returned_error(
                failure.to_string(),
                failure.retry_after(),
                failure.deferral(),
            ),
            Outcome::GiveUp(failure) => attempt.gave_up(failure.to_string(), failure.deferral()),
            _ => attempt.released(),
        };
        let (waiter, stored) = oneshot::channel();
        receipt.is_settled.store(true, Ordering::Release);
        receipt.session.conclude(attempt, outcome, Some(waiter));
        // The keeper retries until the store has replied.
        stored.await.map_err(|_| StoreError::RuntimeGone)
    }

    async fn lost(&self, receipt: &Receipt) {
        if receipt.is_settled.load(Ordering::Acquire) {
            // The store decides whether the outcome came in time.
            return pending().await;
        }
        let _ = receipt.stop.set(stopped(&receipt.attempt.running).await);
    }
}

/// The task that calls `on_dead` or `on_cancel`, and then reports the outcome.
type HookTask = Detached<()>;

impl<T: Send + 'static> JobQueue<T> {
    /// If the job is not for the pipeline, this reports the outcome and returns an error.
    fn begin(
        &self,
        session: &Arc<Session>,
        job: Handed,
    ) -> Result<(Job<T>, Receipt), Option<HookTask>> {
        if let Some(undo) = self.on_cancel.clone().filter(|_| job.running.role == Role::Undoing) {
            let begin = attempt::bind(self, move |job| undo.call(Box::new(job)));
            let undoing = attempt::run_attempt(&self.shared, job, begin);
            let session = Arc::clone(session);
            let report = async move { session.link.report(undoing.await) };
            let name = self.shared.task_names.cancel_hook.clone();
            let spawn = || self.shared.info.rt.spawn_named(name, report);
            return Err(Some(Detached(Some(Ambient::current().without_deadline().enter(spawn)))));
        }

        let Handed { started, running } = job;
        let mut attempt = Attempt::new(&self.shared, &started, running);
        let begun = catch_unwind(AssertUnwindSafe(|| attempt.begin(self, started)));
        match begun.unwrap_or_else(|panic| Err(attempt.panicked(panic))) {
            Ok(job) => {
                let (session, is_settled) = (Arc::clone(session), AtomicBool::new(false));
                Ok((job, Receipt { session, attempt, is_settled, stop: OnceLock::new() }))
            }
            Err(outcome) => Err(session.conclude(&attempt, outcome, None)),
        }
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if !*self.is_settled.get_mut() {
            let attempt = &self.attempt;
            let lost = attempt.running.has_lost_its_lease().then_some(Stop::Lost);
            let stop = self.stop.take().or(lost);
            let outcome = stop.map_or_else(|| attempt.released(), |stop| attempt.stopped(stop));
            self.session.conclude(attempt, outcome, None);
        }
    }
}

impl fmt::Debug for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receipt")
            .field("fence", &self.attempt.running.start.fence)
            .finish_non_exhaustive()
    }
}

impl Session {
    /// Reports an outcome. If the hook has to be called first, a task does both.
    fn conclude(
        self: &Arc<Self>,
        attempt: &Attempt,
        outcome: attempt::Outcome,
        waiter: Option<oneshot::Sender<()>>,
    ) -> Option<HookTask> {
        let outcome = match attempt.conclude(outcome) {
            Conclusion::Pending(outcome) => outcome,
            Conclusion::Ready(outcome) => {
                self.link.send(Message::Ended(outcome, waiter));
                return None;
            }
        };
        let session = Arc::clone(self);
        let name = attempt.shared.task_names.dead_hook.clone();
        let task = attempt.running.context.info.rt.spawn_named(name, async move {
            session.link.send(Message::Ended(outcome.await, waiter));
        });
        Some(Detached(Some(task)))
    }

    /// Waits for 1 to `max` jobs.
    async fn receive(&self, max: usize) -> Result<Vec<Handed>, StoreError> {
        let link = &self.link;
        let mut request = Request { session: self, unfilled: max };
        link.send(Message::Request(max));
        let Ok(first) = link.jobs.get().await else {
            return Err(lock(&link.failure).take().unwrap_or(StoreError::RuntimeGone));
        };
        let mut jobs = vec![first];
        if max > 1 {
            let _handover = lock(&link.handover);
            jobs.extend(link.jobs.try_get_batch(max - 1));
        }
        request.unfilled -= jobs.len();
        Ok(jobs)
    }
}

/// A request for jobs. Dropping it withdraws the unfilled part of the request.
struct Request<'a> {
    session: &'a Session,
    unfilled: usize,
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        if self.unfilled > 0 {
            self.session.link.send(Message::Withdraw(self.unfilled));
        }
    }
}

/// The session that all pipelines share. It ends when the last receipt is dropped.
fn shared_session(queue: &Arc<Shared>) -> Arc<Session> {
    let mut current = lock(&queue.session);
    let session =
        current.as_ref().and_then(|session| session.upgrade()?.downcast::<Session>().ok());
    if let Some(session) = session.filter(|session| !session.link.jobs.is_closed()) {
        return session;
    }
    let (session, _keeper) = Session::start(queue, Until::Stopped, None);
    *current = Some(Arc::<Session>::downgrade(&session));
    session
}
