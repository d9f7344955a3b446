//! How idle workers learn of new jobs.
//!
//! The *version* of a queue is the last number that its script has assigned. It grows with every change. A take returns it, and
//! a worker then waits until this process receives a greater one:
//!
//! - from the reply to one of its own calls;
//! - from a message on the queue's channel, if the node can subscribe;
//! - from a poll, which reads the versions of all queues that have waiting workers.
//!
//! Versions are compared, not counted, so a change between a take and the wait is never missed, and a change that is reported
//! twice causes one take. Each new subscription is followed by a poll, for the changes before it.
//!
//! There is no background task: the first waiter whose interval has passed polls for all.

use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join_all, select};
use mtaio::cache::NodeError;
use mtaio::observable::Observable;
use mtaio_jobs::store::QueueInfo;
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

use super::queue::Queue;
use super::script::{MAX_BATCH, PROBE};
use super::store::RedisJobs;
use crate::log;
use crate::protocol::listener::{Event, Listener};

/// The default poll interval while wakeups work.
const SAFETY_INTERVAL: Duration = Duration::from_secs(5);
/// The poll interval while wakeups fail, and the initial interval for a node that can't subscribe.
const FAST_INTERVAL: Duration = Duration::from_millis(100);
/// The default limit of that backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How long a server may answer polls but deliver no wakeups, before a warning. After an outage,
/// subscribing again can take half as long.
const WARN_AFTER: Duration = Duration::from_mins(1);

/// A process's view of the changes to a queue.
pub(super) struct Wakeups {
    state: Mutex<State>,
    /// Notifies the waiters that they should look at the state again.
    signal: Observable<()>,
}

#[derive(Default)]
struct State {
    /// The greatest version that has something for workers.
    announced: u64,
    /// The version of the last take.
    taken: u64,
    subscription: Subscription,
    /// Whether a call of any instance was recently not allowed to publish.
    is_muted: bool,
    waiters: usize,
    /// When the last take or poll began. `None` if a poll is due.
    checked_at: Option<Instant>,
    /// Whether changes before the current subscription may be unknown.
    needs_poll: bool,
    /// When a take last found a new version.
    active_at: Option<Instant>,
    /// From 0 to 1. It keeps instances from polling in lockstep.
    jitter: f64,
    /// Since when polls have succeeded while wakeups were unavailable.
    only_polling_since: Option<Instant>,
    has_warned: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Subscription {
    /// No worker has taken jobs yet.
    #[default]
    Unused,
    /// The node can only poll.
    Unsupported,
    /// The node is connecting, or the server has refused.
    Inactive,
    Active,
}

/// The state before a take, for [`Wakeups::on_take`].
pub(super) struct BeforeTake {
    announced: u64,
    /// Whether the node subscribes to the queue's channel, or tries to.
    pub(super) subscribes: bool,
}

impl Default for Wakeups {
    fn default() -> Self {
        Self { state: Mutex::default(), signal: Observable::new(()) }
    }
}

impl Wakeups {
    /// Wakes the workers whose take was before this version.
    pub(super) fn announce(&self, version: u64) {
        self.change(|state| state.announced = state.announced.max(version));
    }

    pub(super) fn set_muted(&self, is_muted: bool) {
        if self.state.lock().is_muted != is_muted {
            self.change(|state| state.is_muted = is_muted);
        }
    }

    pub(super) fn on_take(&self, before: &BeforeTake, version: u64, rt: &DynRuntime) {
        let (now, jitter) = (rt.now(), jitter(rt));
        let mut state = self.state.lock();
        if state.announced == before.announced {
            // The version goes back if the server has lost data.
            state.announced = state.announced.min(version);
        }
        if state.taken != version || state.active_at.is_none() {
            state.active_at = Some(now);
        }
        (state.taken, state.checked_at, state.jitter) = (version, Some(now), jitter);
    }

    /// Handles the version that a poll has read. `taken` is the version of the last take before that poll.
    fn on_poll(&self, version: Option<u64>, taken: u64) {
        match version {
            Some(version) if version >= taken => self.announce(version),
            // The server has lost data, or a proxy has asked the wrong shard. Only a take can tell.
            _ => self.change(|state| state.announced = state.announced.max(state.taken) + 1),
        }
    }

    /// Records the outcome of a poll. Returns `true` once, when wakeups have been unavailable for
    /// [`WARN_AFTER`] although the server replies.
    fn should_warn(&self, has_poll_succeeded: bool, now: Instant) -> bool {
        let mut state = self.state.lock();
        if !has_poll_succeeded || !state.lacks_wakeups() {
            state.only_polling_since = None;
            return false;
        }

        let since = *state.only_polling_since.get_or_insert(now);
        now >= since.saturating_add(WARN_AFTER) && !mem::replace(&mut state.has_warned, true)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let has_waiters = state.waiters > 0;
        drop(state);
        if has_waiters {
            self.signal.set(());
        }
    }
}

impl Listener for Wakeups {
    fn on_event(&self, event: Event<'_>) {
        match event {
            Event::Subscribed => self.change(|state| {
                (state.subscription, state.needs_poll) = (Subscription::Active, true);
                state.only_polling_since = None;
            }),
            Event::Lost => self.change(|state| state.subscription = Subscription::Inactive),
            Event::Message(message) => self.announce(parse_version(message).unwrap_or(0)),
        }
    }
}

impl State {
    /// Whether the node supports wakeups, but can't subscribe or publish.
    const fn lacks_wakeups(&self) -> bool {
        match self.subscription {
            Subscription::Unused | Subscription::Unsupported => false,
            Subscription::Inactive => true,
            Subscription::Active => self.is_muted,
        }
    }

    /// Returns when the next poll is due.
    fn poll_at(&self, now: Instant, max_interval: Option<Duration>) -> Instant {
        // A time in the future comes from the clock of another runtime.
        let Some(checked_at) = self.checked_at.filter(|at| *at <= now && !self.needs_poll) else {
            return now;
        };
        let jittered = |interval: Duration| interval.mul_f64(0.5 + self.jitter / 2.0);
        let interval = match self.subscription {
            Subscription::Active if !self.is_muted => max_interval.unwrap_or(SAFETY_INTERVAL),
            Subscription::Unsupported => {
                let idle = self.active_at.and_then(|at| checked_at.checked_duration_since(at));
                let backoff = FAST_INTERVAL.max(idle.unwrap_or_default() / 4);
                jittered(backoff.min(max_interval.unwrap_or(MAX_BACKOFF)))
            }
            _ => jittered(FAST_INTERVAL.min(max_interval.unwrap_or(FAST_INTERVAL))),
        };
        checked_at.saturating_add(interval)
    }
}

/// Counts a waiter while it exists.
struct Waiter<'a>(&'a Wakeups);

impl<'a> Waiter<'a> {
    fn new(wakeups: &'a Wakeups) -> Self {
        wakeups.state.lock().waiters += 1;
        Self(wakeups)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiters -= 1;
    }
}

/// The queues that a poll covers, with the versions of their last takes. If it is dropped before the reply, their own waiters
/// poll again.
struct Poll(Vec<(Arc<Queue>, u64)>);

impl Drop for Poll {
    fn drop(&mut self) {
        for (queue, _) in &self.0 {
            queue.wakeups.change(|state| state.needs_poll = true);
        }
    }
}

impl RedisJobs {
    /// Subscribes to the queue's channel, unless that has been done.
    pub(super) fn before_take(&self, queue: &Queue) -> BeforeTake {
        let mut state = queue.wakeups.state.lock();
        let (announced, mut subscription) = (state.announced, state.subscription);
        if subscription == Subscription::Unused {
            state.subscription = Subscription::Inactive;
            drop(state);
            let listener = Arc::downgrade(&queue.wakeups);
            if !self.node.listen_for_wakeups(queue.channel(), listener) {
                subscription = Subscription::Unsupported;
                queue.wakeups.state.lock().subscription = subscription;
            }
        }
        BeforeTake { announced, subscribes: subscription != Subscription::Unsupported }
    }

    pub(super) async fn wait_for_change(&self, info: &QueueInfo, since: u64) {
        let (queue, rt) = (self.queue(info), info.rt());
        let wakeups = &*queue.wakeups;
        let mut signal = wakeups.signal.watch();
        let _waiter = Waiter::new(wakeups);
        loop {
            let now = rt.now();
            let poll_at = {
                let state = wakeups.state.lock();
                if state.announced > since {
                    return;
                }
                state.poll_at(now, self.max_poll_interval)
            };
            if now < poll_at {
                select(pin!(signal.changed()), rt.sleep_until(poll_at)).await;
            } else {
                self.poll(rt).await;
            }
        }
    }

    /// Reads the versions of all queues that have waiters.
    async fn poll(&self, rt: &DynRuntime) {
        let (now, jitter) = (rt.now(), jitter(rt));
        let mut poll = Poll(Vec::new());
        for queue in self.queues.all() {
            let mut state = queue.wakeups.state.lock();
            if state.waiters > 0 {
                (state.checked_at, state.needs_poll, state.jitter) = (Some(now), false, jitter);
                poll.0.push((Arc::clone(&queue), state.taken));
            }
        }
        let is_sharded = self.queues.are_sharded.load(Ordering::Relaxed);
        let batches = poll.0.chunks(if is_sharded { 1 } else { MAX_BATCH });
        join_all(batches.map(|queues| self.poll_together(queues, now))).await;
        poll.0.clear();
    }

    async fn poll_together(&self, queues: &[(Arc<Queue>, u64)], now: Instant) {
        let keys: Vec<&[u8]> = queues.iter().map(|(queue, _)| queue.keys[0].as_bytes()).collect();
        let versions = self.node.run_text_script(&PROBE, &keys, &[]).await;
        if versions.as_ref().is_err_and(is_cross_slot) {
            self.queues.are_sharded.store(true, Ordering::Relaxed);
        }

        for (queue, _) in queues {
            if queue.wakeups.should_warn(versions.is_ok(), now) {
                log::wakeups_unavailable(&String::from_utf8_lossy(queue.channel()));
            }
        }

        // After an error, wake the workers. Their next take reports it and backs off.
        let mut versions = versions.unwrap_or_default().into_iter();
        for (queue, taken) in queues {
            queue.wakeups.on_poll(versions.next().and_then(|text| parse_version(&text)), *taken);
        }
    }
}

/// Servers, clients and proxies word this differently.
fn is_cross_slot(error: &NodeError) -> bool {
    let text = mtaio::with_causes(error).to_ascii_lowercase();
    ["crossslot", "same slot", "same shard", "same node"].iter().any(|words| text.contains(words))
}

/// Versions are exact in the server's floating-point numbers, so a greater number is not a version.
fn parse_version(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|version| *version < 1 << 53)
}

fn jitter(rt: &DynRuntime) -> f64 {
    rt.entropy() as f64 / u64::MAX as f64
}
