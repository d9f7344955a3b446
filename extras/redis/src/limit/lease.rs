use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use mtaio::ConfigError;
use mtaio::limit::AcquireError;
use mtaio::time::timeout;
use mtaio_runtime::{Instant, Runtime, TaskName};
use parking_lot::Mutex;

use super::agreement::Terms;
use super::builder::Fallback;
use super::queue::{Place, Queue, Ticket};
use super::server::Server;
use crate::eviction::Purpose;
use crate::protocol::script::Script;

const SHARE_PERMITS: Script =
    Script::new(include_str!("share_permits.lua"), "28124e460b307b61fe510481a771bd16c40071da");

/// This instance's share of a concurrency limit.
///
/// A single task talks to the server. It reports the total number of permits used and wanted rather than changes, so
/// the next report makes up for a lost one. The task ends when the instance holds no permits.
pub(super) struct Lease {
    pub(super) server: Server,
    pub(super) settings: Settings,
    /// The name of the instance.
    id: String,
    /// Callers that don't have to wait never join it, because others would mistake them for
    /// waiters.
    pub(super) queue: Arc<Queue>,
    /// See [`Limiter::rank`](mtaio::limit::Limiter::rank).
    pub(super) rank: u64,
    state: Mutex<State>,
    /// Wakes the task.
    keeper: AtomicWaker,
}

/// The settings of a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) limit: u32,
    pub(super) ttl: Duration,
    pub(super) fallback: Fallback<u32>,
}

#[derive(Default)]
struct State {
    /// The permits in use.
    used: u64,
    /// The sum of the weights of all waiters.
    wanted: u64,
    /// How many permits the server allows this instance. This can be less than the number in use after an outage, or if
    /// other instances are waiting.
    allowed: u64,
    /// When the lease expires, in local time. After that, others may hold the permits.
    ends: Option<Instant>,
    /// How many permits the server counts for this instance.
    held: u64,
    /// The permits used and wanted as of the last report.
    reported: u64,
    first: Option<First>,
    /// Until this time, non-waiting callers are rejected without asking the server.
    refused_until: Option<Instant>,
    task: Task,
}

/// The first waiter.
struct First {
    ticket: Ticket,
    weight: u32,
    /// Whether the waiter is rejected if the first reply grants it nothing.
    rejects: bool,
}

/// The task that calls the server.
#[derive(Default)]
struct Task {
    is_running: bool,
    /// Whether the state has changed since the task last read it.
    is_notified: bool,
    /// Whether there is a waiter that the server does not know of.
    has_new_waiter: bool,
    /// Whether the task is waiting for a reply.
    is_asking: bool,
    /// Whether the runtime dropped the task.
    is_lost: bool,
}

/// The next step of the task.
enum Next {
    End,
    /// Requests permits for a new waiter.
    AskNow,
    /// Returns unused permits, unless a caller takes them soon.
    Release,
    /// Retries for a waiter that was denied.
    AskAgain,
    Renew,
}

const TASK: TaskName = TaskName::new("mtaio-redis permits");
/// How long an unused permit is kept for this instance's next caller.
const LINGER: Duration = Duration::from_millis(10);
/// The backoff between requests for a permit.
const MIN_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_millis(200);

impl State {
    /// The permits that are in use, or wanted by a waiter that hasn't been passed over.
    fn needed(&self, queue: &Queue) -> u64 {
        match self.wanted {
            0 => self.used,
            wanted => self.used + wanted - queue.idle_weight(),
        }
    }

    /// The first waiter, unless it has been passed over since it registered.
    fn first(&self, queue: &Queue) -> Option<&First> {
        self.first.as_ref().filter(|first| queue.first() == Some(first.ticket))
    }

    fn is_registered(&self, ticket: Ticket) -> bool {
        self.first.as_ref().is_some_and(|first| first.ticket == ticket)
    }

    /// Whether the server reserves more permits for this instance than it needs.
    fn has_surplus(&self, queue: &Queue) -> bool {
        let needed = self.needed(queue);
        let is_served = self.reported > self.held && needed <= self.held;
        self.held > self.used.max(self.allowed.min(needed)) || is_served
    }

    fn is_first_refused(&self, queue: &Queue) -> bool {
        self.first(queue).is_some_and(|first| self.used + u64::from(first.weight) > self.allowed)
    }

    fn next(&mut self, queue: &Queue, is_down: bool) -> Next {
        if self.needed(queue) == 0 && (self.reported == 0 || is_down) {
            self.task.is_running = false;
            Next::End
        } else if self.task.has_new_waiter {
            Next::AskNow
        } else if self.has_surplus(queue) {
            Next::Release
        } else if self.is_first_refused(queue) {
            Next::AskAgain
        } else {
            Next::Renew
        }
    }
}

impl Lease {
    pub(super) fn new(server: Server, settings: Settings) -> Self {
        let rt = server.runtime();
        let id = format!("{:016x}{:016x}", rt.id_entropy(), rt.id_entropy());
        let queue = Queue::new(rt);
        let rank = rank(server.key());
        let (state, keeper) = Default::default();
        Self { server, settings, id, queue, rank, state, keeper }
    }

    /// The limit of this instance.
    pub(super) fn limit(&self) -> u32 {
        self.server.terms().burst
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.queue.first().is_some()
    }

    /// Waits until the caller is the first waiter.
    pub(super) async fn turn(&self, place: &Place<'_>, rejects: bool) -> Result<(), AcquireError> {
        if !rejects {
            return place.turn().await;
        }
        let waited = timeout(self.server.runtime(), self.server.timeout(), place.turn()).await;
        match waited {
            Ok(turn) => turn,
            Err(elapsed) if elapsed.is_inherited() => Err(elapsed.into()),
            Err(_) => Err(AcquireError::Limited { retry_after: None }),
        }
    }

    /// Takes permits if the instance has enough, or if the fallback admits the call.
    pub(super) fn take(self: &Arc<Self>, weight: u32) -> bool {
        let (is_down, now) = (self.server.is_down(), self.server.runtime().now());
        let mut state = self.state.lock();
        let used = state.used + u64::from(weight);
        let is_admitted = match self.settings.fallback {
            _ if !is_down => used <= state.allowed && state.ends.is_some_and(|ends| now < ends),
            Fallback::Local(max) => used <= max.min(self.limit()).into() || state.used == 0,
            Fallback::Admit => true,
            Fallback::Refuse => false,
        };
        if is_admitted {
            state.used = used;
        }
        drop(state);
        if is_admitted && is_down {
            self.server.count_fallback();
            // The server must count this permit as soon as it is reachable again.
            self.notify_task(false);
        }
        is_admitted
    }

    /// The number of permits in use.
    pub(super) fn in_use(&self) -> u64 {
        self.state.lock().used
    }

    pub(super) fn release(self: &Arc<Self>, weight: u32) {
        let mut state = self.state.lock();
        state.used -= u64::from(weight);
        let has_surplus = state.has_surplus(&self.queue);
        drop(state);
        self.queue.wake_first();
        if has_surplus {
            self.notify_task(false);
        }
    }

    /// Wakes the task that calls the server, or spawns it.
    fn notify_task(self: &Arc<Self>, has_new_waiter: bool) {
        let mut state = self.state.lock();
        state.task.is_notified = true;
        state.task.has_new_waiter |= has_new_waiter;
        let is_running = mem::replace(&mut state.task.is_running, true);
        drop(state);
        if is_running {
            self.keeper.wake();
        } else {
            let guard = TaskGuard { lease: Arc::clone(self), has_ended: false };
            self.server.runtime().spawn_detached(TASK, keep(guard));
        }
    }

    /// Waits until the task is notified.
    fn poll_notified(&self, cx: &Context<'_>) -> Poll<()> {
        self.keeper.register(cx.waker());
        let is_notified = mem::take(&mut self.state.lock().task.is_notified);
        if is_notified { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Reports the permits used and wanted, and stores how many the server allows. Returns when
    /// the next renewal is due.
    async fn report(&self) -> Instant {
        // Set this before the settings query, because the first waiter needs both replies.
        self.state.lock().task.is_asking = true;
        let purpose = if self.in_use() > 0 { Purpose::Renewal } else { Purpose::Other };
        let lowest = self.server.lowest_terms(purpose).await;
        let (used, wanted, least) = {
            let mut state = self.state.lock();
            state.task.has_new_waiter = false;
            state.reported = state.needed(&self.queue);
            // Until the reply arrives, the server may have reassigned every unused permit.
            state.allowed = state.allowed.min(state.used);
            let least =
                state.first(&self.queue).map_or(0, |first| state.used + u64::from(first.weight));
            (state.used, state.reported, least)
        };
        let ttl = self.settings.ttl.as_millis() as u64;
        let limit = lowest.map_or_else(|| self.limit(), |lowest| lowest.burst).into();
        // If the limit was lowered below a waiter's weight, that waiter is served once no permits are in use.
        let limit = if used == 0 { least.max(limit) } else { limit };
        let numbers = [used, wanted, least, limit, ttl];
        let [used_text, wanted, least, limit, ttl] = numbers.map(|number| number.to_string());
        let arguments = [&*self.id, &*used_text, &*wanted, &*least, &*limit, &*ttl];
        let rt = self.server.runtime();
        let sent = rt.now();
        let allowed = match lowest {
            Some(_) => self.server.run(&SHARE_PERMITS, &arguments).await,
            None => None,
        };

        let now = rt.now();
        // Only a stall lets a reply take longer than its timeout.
        let has_stalled = allowed.is_some() && now - sent > self.server.timeout();
        let mut state = self.state.lock();
        state.task.is_asking = false;
        state.allowed = allowed.map_or(0, |[allowed]| u64::try_from(allowed).unwrap_or_default());
        if has_stalled && now - sent > self.settings.ttl {
            // The grant may have expired and gone to another instance, so ask again.
            state.allowed = 0;
            state.task.has_new_waiter = true;
        }
        // The waiter gets its permit even if a slow server took longer than the lease.
        let ends = sent.saturating_add(self.settings.ttl).max(now.saturating_add(LINGER));
        state.ends = Some(ends);
        state.held = state.allowed.max(used);
        let is_refused = state.is_first_refused(&self.queue);
        // A waiter that arrived during the call is included in the next one.
        let is_known = !state.task.has_new_waiter;
        if is_refused && is_known {
            state.refused_until = Some(now.saturating_add(MIN_DELAY));
        }
        let rejects = is_known && state.first(&self.queue).is_some_and(|first| first.rejects);
        drop(state);
        if !is_refused || rejects || allowed.is_none() {
            self.queue.wake_first();
        }

        let interval = self.settings.ttl / 3;
        if has_stalled {
            // The stall has used up part of the lease. Leave the waiter time to take its permit.
            sent.saturating_add(interval).max(now.saturating_add(LINGER.min(interval)))
        } else {
            now.saturating_add(interval)
        }
    }
}

/// The task of a lease.
struct TaskGuard {
    lease: Arc<Lease>,
    /// Whether the task returned normally. A successor may already be running.
    has_ended: bool,
}

async fn keep(mut guard: TaskGuard) {
    let lease = Arc::clone(&guard.lease);
    let rt = lease.server.runtime();
    let mut pause = MIN_DELAY;
    // Keep these two deadlines across iterations, so that frequent notifications can't postpone them.
    let mut renewal = rt.now().saturating_add(lease.settings.ttl / 3);
    let mut return_by = None;
    loop {
        // Unregister the waker now: once this task decides to end, a new task may register its own.
        drop(lease.keeper.take());
        let outage = lease.server.next_attempt();
        let next = lease.state.lock().next(&lease.queue, outage.is_some());
        let now = rt.now();
        if !matches!(next, Next::Release) {
            return_by = None;
        }
        let time = match next {
            Next::End => {
                guard.has_ended = true;
                return;
            }
            _ if outage.is_some() => outage,
            Next::AskNow => None,
            Next::Release => {
                let latest = *return_by.get_or_insert(now.saturating_add(MAX_DELAY));
                Some(LINGER.min(latest.min(renewal) - now))
            }
            Next::AskAgain => {
                let jitter = rt.entropy() as f64 / u64::MAX as f64;
                Some(pause.mul_f64(0.5 + jitter / 2.0))
            }
            Next::Renew => Some(renewal - now),
        };
        if let Some(time) = time
            && timeout(rt, time, poll_fn(|cx| lease.poll_notified(cx))).await.is_ok()
        {
            continue;
        }
        pause = match next {
            Next::AskAgain => MAX_DELAY.min(2 * pause),
            _ => MIN_DELAY,
        };
        renewal = lease.report().await;
        return_by = None;
    }
}

impl Drop for TaskGuard {
    /// Handles the runtime dropping the task. The next caller spawns a new one.
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        drop(self.lease.keeper.take());
        let mut state = self.lease.state.lock();
        state.task.is_running = false;
        state.task.is_lost = state.first(&self.lease.queue).is_some();
        drop(state);
        self.lease.queue.wake_first();
    }
}

/// The lock order for [`acquire_all`](mtaio::limit::acquire_all()). All instances must agree on the order, so it
/// is derived from the key's FNV-1a hash. The shift avoids the highest rank, which is reserved for rate limiters.
fn rank(key: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    key.bytes().fold(0xcbf2_9ce4_8422_2325, step) >> 1
}

/// Counts a waiting caller until it is dropped. It must outlive the caller's [`Place`].
pub(super) struct Waiter<'a> {
    lease: &'a Arc<Lease>,
    weight: u32,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(lease: &'a Arc<Lease>, weight: u32) -> Self {
        lease.state.lock().wanted += u64::from(weight);
        Self { lease, weight }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.lease.state.lock();
        state.wanted -= u64::from(self.weight);
        let has_surplus = state.has_surplus(&self.lease.queue);
        // The task may have stayed only for this waiter, which the server never heard of.
        let can_end = state.task.is_running && state.used + state.wanted + state.reported == 0;
        drop(state);
        if has_surplus || can_end {
            self.lease.notify_task(false);
        }
    }
}

/// Registers the first waiter until it is dropped.
pub(super) struct FirstWaiter<'a> {
    pub(super) lease: &'a Arc<Lease>,
    pub(super) ticket: Ticket,
    pub(super) weight: u32,
    pub(super) rejects: bool,
}

impl FirstWaiter<'_> {
    /// Takes the permits if it can. It needs no waker, since the queue has the first waiter's.
    pub(super) fn poll_take(&self) -> Poll<Result<(), AcquireError>> {
        let Self { lease, ticket, weight, rejects } = *self;
        if lease.take(weight) {
            return Poll::Ready(Ok(()));
        }
        // If a request is in flight for this waiter, wait for its reply, even during an outage.
        let is_asked = {
            let state = lease.state.lock();
            state.is_registered(ticket) && state.task.is_asking
        };
        let is_down = lease.server.is_down() && !is_asked;
        if is_down && lease.settings.fallback == Fallback::Refuse {
            lease.server.count_fallback();
            return Poll::Ready(Err(lease.server.refusal()));
        }
        let now = lease.server.runtime().now();
        let mut state = lease.state.lock();
        if mem::take(&mut state.task.is_lost) {
            return Poll::Ready(Err(AcquireError::RuntimeGone));
        }
        if rejects && (is_down || state.refused_until.is_some_and(|until| now < until)) {
            return Poll::Ready(Err(AcquireError::Limited { retry_after: None }));
        }
        let is_new = !state.is_registered(ticket);
        state.first = Some(First { ticket, weight, rejects });
        drop(state);
        if is_new {
            lease.notify_task(true);
        }
        Poll::Pending
    }
}

impl Drop for FirstWaiter<'_> {
    fn drop(&mut self) {
        let mut state = self.lease.state.lock();
        // If this waiter was passed over, its successor may have registered.
        if state.is_registered(self.ticket) {
            state.task.is_lost = false;
            state.first = None;
        }
    }
}

/// The settings that all instances of a limit have to agree on.
pub(super) fn terms(limit: u32) -> Terms {
    Terms { rate: limit.into(), burst: limit }
}

pub(super) fn check(limit: u32) -> Result<(), ConfigError> {
    if limit == 0 {
        return Err(ConfigError::new("limit", "0", "1 or more"));
    }
    Ok(())
}
