//! Decides when a run calls the store.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join3, select};
use mtaio::time::timeout;
use mtaio_runtime::{Instant, Runtime};

use super::linger::Linger;
use super::link::Link;
use super::pool::{Member, Position, TurnTimer};
use super::report::RunReport;
use super::roster::Roster;
use super::step_writer::keep_writing;
use super::until::Until;
use crate::queue::Shared;
use crate::queue::outages::Outages;
use crate::store::{QueueInfo, StoreError, Taken};
use crate::sync::lock;

/// The task that talks to the store on behalf of one run. It takes jobs, renews their leases, and stores their steps
/// and outcomes.
///
/// # States
///
/// | state | condition | what the keeper does |
/// | --- | --- | --- |
/// | taking | both queues of the [`Link`] are open | takes jobs, renews leases, stores outcomes |
/// | draining | `jobs` is closed, by a shutdown or a permanent error | renews leases, stores outcomes |
/// | flushing | `messages` is closed: the run has ended or was dropped | releases the remaining jobs, and tries to store the last outcomes for a limited time |
///
/// States only advance. The keeper outlives a run that is dropped.
///
/// # Invariants
///
/// - The keeper takes no more jobs than the run has requested, or than its [pool](super::pool) has granted.
/// - At most one take, one renewal, one check and one write of steps are in flight. They run concurrently, so none can
///   starve another.
/// - A lease expires for its worker before it expires in the store: see [`Running::expiry`](crate::attempt::Running::expiry).
pub(super) struct Keeper {
    queue: Arc<Shared>,
    link: Arc<Link>,
    until: Until,
    roster: Roster,
    turn_timer: TurnTimer,
    /// When to poll the store next, because a job may become ready without a notification.
    poll_at: Instant,
    /// The queue version to pass to [`JobStore::wait`](crate::store::JobStore::wait).
    version: u64,
    /// Whether the store has reported a change since the last take. `poll_at` accounts for it.
    is_notified: bool,
    /// Whether the queue has no jobs, and the store reports any change to it.
    is_watched: bool,
    /// When the backoff after a failed take ends.
    retry_at: Instant,
    consecutive_failures: u32,
    /// Only used in a pool.
    linger: Linger,
}

/// The next step of a keeper in a pool. A message from the run ends any of the waits.
#[derive(Clone, Copy)]
enum Next {
    /// A take has failed. It waits until `retry_at`.
    BackOff,
    /// It has no worker and no outcome. It waits for a grant, for a change of the queue, or until
    /// `poll_at`.
    Watch,
    /// It has no worker and no outcome, and has already asked for a worker or is draining. So it
    /// doesn't watch the queue.
    AwaitGrant,
    /// It waits for its turn, or for more workers during its turn.
    AwaitTurn { position: Position, until: Instant },
    /// It waits for the outcomes of the jobs that it has just started.
    Linger { until: Instant },
    /// It stores its outcomes, and takes up to `limit` jobs.
    Take { limit: usize },
}

/// The keeper polls at least this often, since the wall clock may have jumped.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The same while the queue has no jobs, and the store [watches](Taken::is_watched) it. No timer or
/// age can change then, so these polls only let the store forget old ids and results.
const MAX_WATCHED_POLL_INTERVAL: Duration = Duration::from_mins(1);

/// How many jobs one call takes, so that many idle workers don't hold up the store's other callers.
const MAX_BATCH: usize = 256;

/// The backoff after a failed take doubles from this, up to 3.2 s.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_DOUBLINGS: u32 = 6;

/// The keeper ends early if the store panics or the runtime shuts down. The run must not wait for it then.
impl Drop for Keeper {
    fn drop(&mut self) {
        let Link { jobs, messages, failure, .. } = &*self.link;
        if std::thread::panicking() {
            lock(failure).get_or_insert(StoreError::unavailable("the store panicked"));
        }
        self.link.stop_taking();
        messages.close();
        drop(jobs.try_get_batch(usize::MAX));
        // This wakes the callers that wait for a confirmation.
        drop(messages.try_get_batch(usize::MAX));
        self.roster.context.writes.close();
        drop(self.roster.context.writes.try_get_batch(usize::MAX));
    }
}

impl Keeper {
    pub(super) fn new(queue: &Arc<Shared>, link: &Arc<Link>, until: Until) -> Self {
        let now = queue.info.rt.now();
        Self {
            queue: Arc::clone(queue),
            link: Arc::clone(link),
            until,
            roster: Roster::new(queue, link),
            turn_timer: TurnTimer::default(),
            poll_at: now,
            version: 0,
            is_notified: false,
            is_watched: false,
            retry_at: now,
            consecutive_failures: 0,
            linger: Linger::new(now),
        }
    }

    /// Works until the run has ended.
    pub(super) async fn run(mut self) -> RunReport {
        let (queue, link) = (Arc::clone(&self.queue), Arc::clone(&self.link));
        let (leases, context) = (Arc::clone(&self.roster.leases), Arc::clone(&self.roster.context));
        let dispatching = async {
            while !link.messages.is_closed() {
                match &link.member {
                    None => self.step().await,
                    Some(member) => self.step_in_pool(member).await,
                }
            }
        };
        let upkeep = join3(
            leases.keep_renewing(&queue, &link),
            leases.keep_checking(&queue, &link),
            keep_writing(&context.writes, &queue, &link),
        );
        select(pin!(dispatching), pin!(upkeep)).await;
        self.flush().await;
        queue.store.leave(&queue.info).await;
        self.roster.finish()
    }

    /// Makes one call to the store, or waits until one is needed.
    async fn step(&mut self) {
        self.roster.receive_messages();
        let now = self.queue.info.rt.now();
        let wants_jobs = self.roster.demand > 0 && !self.link.jobs.is_closed();
        let call_at = match (self.roster.outcomes.is_empty(), wants_jobs) {
            (false, _) => self.retry_at,
            (true, true) => self.poll_at.max(self.retry_at),
            (true, false) => Instant::MAX,
        };
        if now < call_at {
            return self.wait(call_at, wants_jobs && now >= self.retry_at).await;
        }
        let limit = if wants_jobs { self.roster.demand.min(MAX_BATCH) } else { 0 };
        if let Err(error) = self.take(limit).await {
            self.back_off(error);
        }
    }

    /// Like [`step`](Self::step), but it watches the queue even without a free worker, and takes what the pool grants.
    async fn step_in_pool(&mut self, member: &Member) {
        self.roster.receive_messages();
        let now = self.queue.info.rt.now();
        // The first three share a wait, since each await adds to the stack frame of a debug build.
        let (wake_at, is_watching) = match self.plan_in_pool(member, now) {
            Next::BackOff => (self.retry_at, false),
            Next::Watch => (self.poll_at, true),
            Next::AwaitGrant => (Instant::MAX, false),
            Next::AwaitTurn { position, until } => {
                select(pin!(self.wait(until, false)), pin!(member.wait_while_in(position))).await;
                return;
            }
            Next::Linger { until } => return self.wait(until, false).await,
            Next::Take { limit } => {
                if let Err(error) = self.take(limit).await {
                    self.poll_at = now;
                    self.back_off(error);
                }
                return;
            }
        };
        select(pin!(self.wait(wake_at, is_watching)), pin!(member.wait_for_grant())).await;
    }

    /// Tells the pool what the keeper needs, and chooses the next step.
    ///
    /// `ask`, `withdraw` and `end_turn` make the pool grant its free workers, so the grant is read
    /// after them.
    fn plan_in_pool(&mut self, member: &Member, now: Instant) -> Next {
        let is_draining = self.link.jobs.is_closed();
        let has_outcomes = !self.roster.outcomes.is_empty();
        if now < self.retry_at {
            member.withdraw();
            return Next::BackOff;
        }
        if is_draining {
            member.withdraw();
            return if has_outcomes { Next::Take { limit: 0 } } else { Next::AwaitGrant };
        }

        let is_poll_due = now >= self.poll_at;
        if is_poll_due {
            member.ask();
        }
        let mut limit = member.granted().min(MAX_BATCH);
        if limit == 0 && !has_outcomes {
            return if is_poll_due { Next::AwaitGrant } else { Next::Watch };
        }

        if self.turn_timer.is_enabled() {
            let position = member.position();
            if let Some(until) = self.turn_timer.delay(position, now) {
                return Next::AwaitTurn { position, until };
            }
            member.end_turn();
            limit = member.granted().min(MAX_BATCH);
        }

        match self.linger.delay(limit, &self.roster.leases, now) {
            Some(until) => Next::Linger { until },
            None => Next::Take { limit },
        }
    }

    /// Waits for a message, for `wake_at`, or for a notification from the store.
    async fn wait(&mut self, wake_at: Instant, wants_notification: bool) {
        let queue = Arc::clone(&self.queue);
        let link = Arc::clone(&self.link);
        let version = self.version;
        let wants_notification = wants_notification && !self.is_notified;
        let waits_until_empty = self.until == Until::Empty;
        // The store's silence confirms the counts, which saves the calls that would refresh them.
        let confirm_at = (wants_notification && self.is_watched)
            .then(|| queue.info.rt.now().saturating_add(MAX_POLL_INTERVAL))
            .filter(|at| *at < wake_at);
        let timer = queue.info.rt.sleep_until(confirm_at.unwrap_or(wake_at));
        let notified = async {
            if !wants_notification {
                pending::<()>().await;
            }
            let info = QueueInfo { waits_until_empty, ..queue.info.clone() };
            queue.store.wait(&info, version).await;
        };
        match select(link.messages.get(), select(timer, pin!(notified))).await {
            Either::Left((Ok(message), _)) => self.roster.handle(message),
            Either::Right((Either::Right(_), _)) => {
                self.is_notified = true;
                let take_at = queue.info.rt.now().saturating_add(self.hesitation());
                self.poll_at = self.poll_at.min(take_at);
            }
            Either::Right((Either::Left(_), _)) if confirm_at.is_some() => queue.confirm_counts(),
            _ => {}
        }
    }

    fn hesitation(&self) -> Duration {
        self.queue.outages.as_ref().map_or(Duration::ZERO, Outages::hesitation)
    }

    /// Stores the pending outcomes and takes up to `limit` jobs.
    async fn take(&mut self, limit: usize) -> Result<(), StoreError> {
        let queue = Arc::clone(&self.queue);
        // Only the last chunk takes jobs, or outcomes could pile up faster than they are stored.
        while self.roster.outcomes.has_backlog() {
            self.roster.exchange(0, queue.info.rt.now()).await?;
            self.consecutive_failures = 0;
        }

        let sent_at = queue.info.rt.now();
        let round = self.link.member.as_ref().map(Member::round);
        let taken = self.roster.exchange(limit, sent_at).await?;
        self.consecutive_failures = 0;
        self.link.store_succeeded(&queue);
        self.version = taken.version;
        self.is_notified = false;
        queue.record_counts(taken.counts);
        self.is_watched = taken.is_watched && taken.counts.jobs() == 0;
        let interval = if self.is_watched { MAX_WATCHED_POLL_INTERVAL } else { MAX_POLL_INTERVAL };
        let next_due = taken.next_due.unwrap_or(interval).min(interval);
        // A backlog is taken at full speed, since a healthy group's job may be behind it.
        let delay = if next_due.is_zero() { next_due } else { next_due + self.hesitation() };
        self.poll_at = queue.info.rt.now().saturating_add(delay);
        let is_done = self.is_done(&taken, limit);
        match self.link.member.as_ref().zip(round) {
            Some((member, round)) => {
                let has_backlog =
                    next_due.is_zero() && taken.counts.waiting >= member.pool.size() as u64;
                self.linger.took(sent_at, queue.info.rt.now(), has_backlog);
                if member.pool.batches_calls {
                    self.turn_timer = TurnTimer::new(self.linger.call_time());
                }
                member.took(&taken, is_done.then_some(round), self.turn_timer.is_enabled());
            }
            None if is_done => self.link.jobs.close(),
            None => {}
        }
        self.roster.hand_over(taken.jobs, sent_at);
        Ok(())
    }

    /// Returns whether the run has nothing left to do. `limit` is how many jobs the take asked for.
    fn is_done(&mut self, taken: &Taken, limit: usize) -> bool {
        match self.until {
            Until::Stopped => false,
            Until::Empty => taken.counts.jobs() == 0,
            // Only a take that asks for jobs shows that there are none.
            Until::Idle if limit == 0 => {
                self.poll_at = self.queue.info.rt.now();
                false
            }
            Until::Idle => {
                taken.jobs.is_empty()
                    && taken.next_due != Some(Duration::ZERO)
                    && self.roster.leases.is_empty()
            }
        }
    }

    fn back_off(&mut self, error: StoreError) {
        let delay = MIN_BACKOFF * 2_u32.pow(self.consecutive_failures.min(MAX_DOUBLINGS));
        self.retry_at = self.queue.info.rt.now().saturating_add(delay);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.link.store_failed(&self.queue, error);
    }

    /// Releases the jobs that the run still had, and stores the last outcomes.
    async fn flush(&mut self) {
        self.link.jobs.close();
        self.roster.release_all();
        let rt = self.queue.info.rt.clone();
        // Try once even after a permanent error, which may have affected only the taking of jobs.
        let flushed = timeout(&rt, self.roster.flush_limit, async {
            while !self.roster.outcomes.is_empty() {
                rt.sleep_until(self.retry_at).await;
                let Err(error) = self.take(0).await else { break };
                let is_permanent = error.is_permanent();
                self.back_off(error);
                if is_permanent {
                    break;
                }
            }
        });
        let _ = flushed.await;
    }
}
