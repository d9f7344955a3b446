//! Accounts for the jobs of a run, from the request for one until its outcome is stored.

use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use mtaio_runtime::{Instant, Runtime};

use super::link::{Link, Message};
use super::outbox::Outbox;
use super::priorities::PriorityQuotas;
use super::renewal::Leases;
use super::report::RunReport;
use crate::attempt::{Context, Handed, Outcome, Running};
use crate::log;
use crate::queue::Shared;
use crate::store::{End, Started, StoreError, Taken};
use crate::sync::lock;

/// The jobs that a run wants, holds and has ended.
///
/// # Invariants
///
/// - A job that was taken is in `leases` until its attempt ends. Its outcome is then in `outcomes` until the store has
///   confirmed it. So each attempt is counted once, and an outcome survives failed calls.
/// - At most one of `demand` and `surplus` is positive.
pub(super) struct Roster {
    queue: Arc<Shared>,
    link: Arc<Link>,
    pub(super) context: Arc<Context>,
    /// Jobs that were requested and not handed over yet.
    pub(super) demand: usize,
    /// Jobs that were handed over for requests that have since been withdrawn.
    surplus: usize,
    pub(super) leases: Arc<Leases>,
    quotas: PriorityQuotas,
    /// Outcomes that the store has not confirmed.
    pub(super) outcomes: Outbox,
    /// The callers waiting for the store to confirm those outcomes.
    waiters: Vec<oneshot::Sender<()>>,
    pub(super) flush_limit: Duration,
    report: RunReport,
}

impl Roster {
    pub(super) fn new(queue: &Arc<Shared>, link: &Arc<Link>) -> Self {
        let leases = Arc::default();
        queue.observe(Arc::<Leases>::downgrade(&leases));
        Self {
            queue: Arc::clone(queue),
            link: Arc::clone(link),
            context: Arc::new(Context::new(queue)),
            demand: 0,
            surplus: 0,
            leases,
            quotas: PriorityQuotas::new(),
            outcomes: Outbox::default(),
            waiters: Vec::new(),
            // Once the leases have expired, the jobs run again anyway.
            flush_limit: queue.info.lease,
            report: RunReport::default(),
        }
    }

    pub(super) fn receive_messages(&mut self) {
        for message in self.link.messages.try_get_batch(usize::MAX) {
            self.handle(message);
        }
        // Release surplus jobs only after handling all messages, since a new request often follows a withdrawal.
        while self.surplus > 0 {
            let Ok(job) = self.link.jobs.try_get() else { break };
            self.surplus -= 1;
            self.record(Outcome::released(job.started.fence));
        }
        if self.outcomes.is_empty() {
            self.notify_waiters();
        }
    }

    pub(super) fn handle(&mut self, message: Message) {
        match message {
            Message::Request(jobs) => self.demand = self.demand.saturating_add(jobs),
            Message::Withdraw(jobs) => self.surplus = self.surplus.saturating_add(jobs),
            Message::Ended(outcome, waiter) => {
                self.record(outcome);
                self.waiters.extend(waiter);
            }
            Message::FlushWithin(limit) => self.flush_limit = limit,
        }
        let cancelled = self.demand.min(self.surplus);
        self.demand -= cancelled;
        self.surplus -= cancelled;
    }

    /// Ends an attempt, and queues its outcome for the store.
    fn record(&mut self, mut outcome: Outcome) {
        let Some(running) = self.leases.remove(outcome.fence) else { return };
        outcome.keep_dying(&running);
        if let Some(member) = &self.link.member {
            member.ended(&running, outcome.end.as_ref());
        }
        let (now, busy) = (running.now(), self.busy() + 1);
        self.quotas.ended(&self.queue.info, running.priority, now - running.taken_at, busy, now);
        // A revoked lease may mean that the job was removed. If so, reporting any outcome frees the job's key. If not,
        // the store ignores the outcome.
        let end = outcome.end.or_else(|| running.state().is_revoked.then_some(End::GivenBack));
        match (end, outcome.tally) {
            (Some(end), tally) => self.outcomes.add(running, end, tally),
            (None, Some(tally)) => tally.count(&self.queue, &mut self.report),
            (None, None) => {}
        }
    }

    /// How many jobs are running, as far as the store knows.
    fn busy(&self) -> usize {
        self.leases.len() + self.outcomes.len()
    }

    fn notify_waiters(&mut self) {
        for waiter in self.waiters.drain(..) {
            // The caller may have stopped waiting.
            let _ = waiter.send(());
        }
    }

    pub(super) fn hand_over(&mut self, jobs: Vec<Started>, sent_at: Instant) {
        if jobs.is_empty() {
            return;
        }
        let (link, now) = (Arc::clone(&self.link), self.queue.info.rt.now());
        let _handover = lock(&link.handover);
        for mut job in jobs {
            let fence = job.fence;
            let running = Arc::new(Running::new(&self.context, &mut job, sent_at, now));
            self.leases.insert(Arc::clone(&running));
            self.quotas.started(running.priority);
            self.demand = self.demand.saturating_sub(1);
            if link.jobs.try_put(Handed { started: job, running }).is_err() {
                // The run began to shut down during the call.
                self.record(Outcome::released(fence));
            }
        }
        self.leases.notify();
    }

    /// Stores the pending outcomes and takes up to `limit` jobs, which the caller must [hand over](Self::hand_over).
    pub(super) async fn exchange(
        &mut self,
        limit: usize,
        now: Instant,
    ) -> Result<Taken, StoreError> {
        let info = self.quotas.with_quotas(&self.queue.info, self.busy(), now);
        let taken = self.outcomes.exchange(&self.queue, &info, limit, &mut self.report).await?;
        if self.outcomes.is_empty() {
            self.notify_waiters();
        }
        Ok(taken)
    }

    /// Releases the jobs that have no outcome.
    pub(super) fn release_all(&mut self) {
        self.receive_messages();
        for fence in self.leases.fences() {
            self.record(Outcome::released(fence));
        }
    }

    /// Gives up on the outcomes that are still unconfirmed, and returns the run's report.
    pub(super) fn finish(&mut self) -> RunReport {
        self.report.unconfirmed = self.outcomes.len() as u64;
        if !self.outcomes.is_empty() {
            log::unconfirmed(&self.queue.info.name, self.outcomes.len());
        }
        self.outcomes.count(&self.queue, &mut self.report);
        std::mem::take(&mut self.report)
    }
}
