//! Wakes idle workers. One task polls for all queues, and backs off while nothing happens.
//!
//! With a listener, each poll also asks the server for one notification per queue, which wakes that queue's workers.
//! Other transactions may have been committing meanwhile without notifying, so quick polls follow it.
//! They end once the server reports that no such commit is in progress: wakeups are then *armed*.
//!
//! The server counts those silent commits. The take that follows a notification asks for the next
//! one, and reads the count. If it is the same as at the last poll, no quick poll is needed.
//!
//! A change that leaves nothing to take, such as another instance's take, wakes only the workers
//! that wait for the queue to be empty, and those whose counts are old.
//!
//! Usually only one instance answers a queue's notifications: see [`role`]. It then also arms
//! wakeups for the others, and tells them about silent commits.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use futures_channel::oneshot;
use futures_util::future::select;
use mtaio_jobs::store::{QueueInfo, Taken};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};
use parking_lot::Mutex;

use super::channel::{self, Message};
use super::poll::poll;
use super::watched::{Ticket, Watched};
use super::{request, role, wakeups};
use crate::database::Database;
use crate::driver::Listener;

/// The interval right after something has happened.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// The interval after a notification about a queue whose workers are idle again. It limits the rate of notifications.
const OWN_WAKEUP_INTERVAL: Duration = Duration::from_millis(5);

/// The interval right after any other notification, so that a busy queue doesn't keep unrelated instances spinning.
const OTHER_WAKEUP_INTERVAL: Duration = Duration::from_millis(100);

/// How many poll intervals ahead workers learn of a timer. One would do if no poll were ever late.
const HORIZON_POLLS: u32 = 2;

/// How long the answering instance may look for a free worker, before it calls for help.
const ANSWER_TIME: Duration = Duration::from_millis(2);

/// How long a shutdown waits for its call for help.
const MAX_LEAVE_TIME: Duration = Duration::from_millis(500);

/// Any change wakes idle workers whose last take is this old, so that their counts stay current.
const MAX_COUNTS_AGE: Duration = Duration::from_secs(10);

pub(super) struct Watch {
    pub(super) database: Database,
    pub(super) max_interval: Duration,
    listener: Option<Arc<dyn Listener>>,
    state: Mutex<State>,
    /// Notifies the task that its next poll may be due earlier.
    activity: Event,
}

struct State {
    /// By their names in the hex format, as in polls and notifications.
    queues: HashMap<String, Watched>,
    is_polling: bool,
    last_activity: Instant,
    last_notification: Option<Instant>,
    /// When the first notification since the last poll arrived.
    first_notification: Option<Instant>,
    /// Grows with each notification, and when listening starts or ends. That disarms all queues.
    generation: u64,
    /// The generation in which listening last started or ended. Earlier notifications may be lost.
    listener_generation: u64,
    /// When a take last asked for a wakeup.
    last_rearming: Option<Instant>,
    /// How often any queue has been invalidated.
    invalidations: u64,
    /// Dropping it ends the listener's task.
    listener_task: Option<oneshot::Sender<()>>,
    /// Whether notifications are known to arrive.
    is_listening: bool,
    /// Whether the listener's latest connection or attempt has failed. An outage can outlast its task.
    has_outage: bool,
    /// Whether a worker has begun to wait since the listener's task last asked.
    was_awaited: bool,
}

impl Watch {
    pub(super) fn new(
        database: Database,
        max_interval: Duration,
        listener: Option<Arc<dyn Listener>>,
    ) -> Self {
        let state = Mutex::new(State {
            queues: HashMap::new(),
            is_polling: false,
            last_activity: database.rt.now(),
            last_notification: None,
            first_notification: None,
            generation: 0,
            listener_generation: 0,
            last_rearming: None,
            invalidations: 0,
            listener_task: None,
            is_listening: false,
            has_outage: false,
            was_awaited: false,
        });
        Self { database, max_interval, listener, state, activity: Event::new() }
    }

    /// Waits until the queue's version is no longer `since`, and the change concerns the caller.
    pub(super) async fn wait(self: &Arc<Self>, info: &QueueInfo, since: u64) {
        let queue = request::hex(info.name());
        let waiter = Waiter::register(self, &queue, since, info.waits_until_empty());
        loop {
            let changed = waiter.changed.listen();
            if self.state.lock().queues.get(&queue).and_then(|queue| queue.version) != Some(since) {
                return;
            }
            changed.await;
        }
    }

    /// Returns whether workers are waiting for this queue to change.
    pub(super) fn is_idle(&self, queue: &str) -> bool {
        let queue = request::hex(queue);
        self.state.lock().queues.get(&queue).is_some_and(Watched::is_idle)
    }

    /// Returns the ticket of a statement that is about to be sent.
    pub(super) fn ticket(&self) -> Ticket {
        Ticket(self.state.lock().invalidations)
    }

    pub(super) fn record_version(&self, queue: &str, version: u64, sent: Ticket) {
        self.set_version(request::hex(queue), version, sent);
    }

    /// Restarts the backoff.
    pub(super) fn record_activity(&self) {
        self.state.lock().last_activity = self.database.rt.now();
        self.activity.notify(1);
    }

    pub(super) fn record_notification(self: &Arc<Self>, message: Message<'_>) {
        let now = self.database.rt.now();
        let mut state = self.state.lock();
        if let Message::Work { queue, .. } = message
            && let Some(watched) = state.queues.get_mut(queue)
        {
            watched.role.record_notification(now);
        }
        let work = match message {
            Message::Work { queue, .. } if state.is_following(queue, now) => return,
            Message::Work { queue, version } => Some((queue, version)),
            Message::Help { queue } => state.queues.get_mut(queue).map(|watched| {
                watched.role.record_call_for_help(now);
                (queue, None)
            }),
            Message::Poll => None,
        };
        state.last_notification = Some(now);
        state.first_notification.get_or_insert(now);
        state.generation += 1;
        drop(state);

        if let Some((queue, version)) = work {
            self.wake_for_notification(queue, version);
        }
        self.activity.notify(1);
    }

    /// Returns whether another instance is expected to take the queue's new jobs.
    pub(super) fn is_following(&self, queue: &str) -> bool {
        let now = self.database.rt.now();
        let queue = request::hex(queue);
        self.state.lock().is_following(&queue, now)
    }

    pub(super) fn begin_take(self: &Arc<Self>, queue: &str) -> TakeInFlight<'_> {
        let now = self.database.rt.now();
        let queue = request::hex(queue);
        let mut state = self.state.lock();
        let watched = state.queues.entry(queue.clone()).or_default();
        watched.takes_in_flight += 1;
        watched.last_take = Some(now);
        TakeInFlight { watch: self, queue }
    }

    /// Hands the queue over to the other instances. The process may exit as soon as this returns.
    pub(super) async fn leave(&self, queue: &str) {
        if let Some(sent) = self.call_for_help(&request::hex(queue)) {
            select(sent, pin!(self.database.rt.sleep(MAX_LEAVE_TIME))).await;
        }
    }

    /// Returns the current generation, if the take that is about to be sent should arm wakeups.
    pub(super) fn begin_rearming(&self, queue: &str) -> Option<u64> {
        let now = self.database.rt.now();
        let queue = request::hex(queue);
        let mut state = self.state.lock();
        let was_woken = std::mem::take(&mut state.queues.get_mut(&queue)?.was_woken);
        let is_due = state
            .last_rearming
            .is_none_or(|at| now.saturating_duration_since(at) >= OWN_WAKEUP_INTERVAL);
        if !(was_woken && is_due && state.is_listening) {
            return None;
        }

        state.last_rearming = Some(now);
        Some(state.generation)
    }

    /// Cancels the quick polls after a take of `queue`, unless they could find anything.
    pub(super) fn record_rearming(&self, queue: &str, generation: u64, silent_commits: u64) {
        let queue = request::hex(queue);
        let mut state = self.state.lock();
        let listener_generation = state.listener_generation;
        let has_missed_nothing = |watched: &Watched| {
            watched.armed_in >= Some(listener_generation)
                && watched.silent_commits == Some(silent_commits)
        };
        let needs_poll = state.queues.iter().any(|(name, watched)| {
            (watched.waiters > 0 || *name == queue) && !has_missed_nothing(watched)
        });
        if needs_poll || generation != state.generation {
            return;
        }

        state.first_notification = None;
        for watched in state.queues.values_mut().filter(|watched| has_missed_nothing(watched)) {
            watched.armed_in = Some(generation);
        }
        if let Some(watched) = state.queues.get_mut(&queue) {
            watched.was_notified = false;
        }
    }

    /// Either change is followed by quick polls, since notifications may have been missed.
    pub(super) fn set_listening(&self, is_listening: bool) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_listening, is_listening) == is_listening {
            return;
        }
        state.generation += 1;
        state.listener_generation = state.generation;
        let mut queues = Vec::from_iter(state.queues.keys().cloned());
        drop(state);

        self.record_activity();
        if !is_listening {
            // The map's order would make simulations differ between runs.
            queues.sort_unstable();
            for queue in queues {
                self.call_for_help(&queue);
            }
        }
    }

    pub(super) fn replace_has_outage(&self, has_outage: bool) -> bool {
        std::mem::replace(&mut self.state.lock().has_outage, has_outage)
    }

    /// Returns whether any worker has waited since the last call.
    pub(super) fn take_was_awaited(&self) -> bool {
        self.state.lock().take_was_awaited()
    }

    /// Returns whether the listener is still needed. If not, its task must end, and the next waiter starts another.
    pub(super) fn keeps_listener(&self) -> bool {
        let mut state = self.state.lock();
        let is_needed = state.take_was_awaited();
        let guard = state.listener_task.take_if(|_| !is_needed);
        drop(state);
        guard.is_none()
    }

    fn wake_for_notification(self: &Arc<Self>, queue: &str, version: Option<u64>) {
        let mut state = self.state.lock();
        let Some(watched) = state.queues.get_mut(queue) else { return };
        watched.was_notified = true;
        watched.was_woken = watched.waiters > 0 && watched.draining == 0;
        let is_news = version.is_none() || watched.version < version;
        drop(state);

        if is_news {
            self.invalidate(queue);
        }
        self.expect_answer(queue);
    }

    /// Calls for help if the queue needs a take or a poll, and is neglected after [`ANSWER_TIME`].
    fn expect_answer(self: &Arc<Self>, queue: &str) {
        let now = self.database.rt.now();
        let check_at = now.saturating_add(ANSWER_TIME);
        let mut state = self.state.lock();
        let Some(watched) = state.queues.get_mut(queue) else { return };
        if self.listener.is_none() || !watched.needs_answer(now) {
            return;
        }
        watched.check_at = Some(check_at);
        drop(state);

        let watch = Arc::clone(self);
        let queue = queue.to_owned();
        self.database.rt.spawn_detached("postgres jobs answer".into(), async move {
            watch.database.rt.sleep_until(check_at).await;
            let is_neglected = |watched: &Watched| watched.is_neglected(check_at);
            if watch.state.lock().queues.get(&queue).is_some_and(is_neglected) {
                watch.call_for_help(&queue);
            }
        });
    }

    /// Makes all instances answer for the queue, if any may be following this one. The receiver
    /// completes when the statement has ended.
    fn call_for_help(&self, queue: &str) -> Option<oneshot::Receiver<()>> {
        let now = self.database.rt.now();
        let mut state = self.state.lock();
        let watched = state.queues.get_mut(queue)?;
        if self.listener.is_none() || !watched.role.call_for_help(now) {
            return None;
        }
        // The others take over, so an outage doesn't repeat this call with each failed take.
        watched.was_notified = false;
        watched.has_ready_jobs = false;
        drop(state);

        let (sending, sent) = oneshot::channel();
        let database = self.database.clone();
        let queue = queue.to_owned();
        self.database.rt.spawn_detached("postgres jobs notify".into(), async move {
            channel::call_for_help(&database, &queue).await;
            drop(sending);
        });
        Some(sent)
    }

    /// Wakes the waiters if the version has changed.
    fn set_version(&self, queue: String, version: u64, sent: Ticket) {
        let mut state = self.state.lock();
        let watched = state.queues.entry(queue).or_default();
        if sent < watched.invalidated || watched.version == Some(version) {
            return;
        }
        let previous = watched.version.replace(version);
        let changed = Arc::clone(&watched.changed);
        drop(state);
        changed.notify(usize::MAX);
        if previous.is_some() {
            self.record_activity();
        } else {
            self.activity.notify(1);
        }
    }

    /// Handles the version of a queue that has nothing to take.
    fn set_quiet_version(&self, queue: String, version: u64, sent: Ticket) {
        let now = self.database.rt.now();
        let mut state = self.state.lock();
        let Some(watched) = state.queues.get_mut(&queue) else { return };
        let previous = std::mem::replace(&mut watched.polled_version, version);
        let has_changed = previous != version && watched.version != Some(version);
        let is_draining = watched.draining > 0;
        let has_old_counts =
            watched.last_take.is_some_and(|at| now.saturating_duration_since(at) >= MAX_COUNTS_AGE);
        drop(state);

        if is_draining || has_old_counts {
            self.set_version(queue, version, sent);
        } else if has_changed {
            self.record_activity();
        }
    }

    /// Wakes the waiters, and lets none wait again until a statement that is sent from now on has been answered.
    fn invalidate(&self, queue: &str) {
        let mut state = self.state.lock();
        state.invalidations += 1;
        let ticket = Ticket(state.invalidations);
        let Some(watched) = state.queues.get_mut(queue) else { return };
        (watched.version, watched.invalidated) = (None, ticket);
        let changed = Arc::clone(&watched.changed);
        drop(state);
        changed.notify(usize::MAX);
    }

    /// Polls for as long as anyone waits.
    async fn run(self: Arc<Self>) {
        let rt = &self.database.rt;
        let mut last_poll = rt.now();
        loop {
            let activity = self.activity.listen();
            let interval = self.state.lock().interval_after(last_poll).min(self.max_interval);
            let due = last_poll.saturating_add(interval);
            if rt.now() < due {
                select(rt.sleep_until(due), activity).await;
                continue;
            }
            let now = rt.now();
            let Some(queues) = self.state.lock().begin_poll(now) else { return };
            if !queues.is_empty() {
                self.poll(queues).await;
            }
            last_poll = rt.now();
        }
    }

    async fn poll(&self, queues: Vec<String>) {
        let sent = self.ticket();
        let generation = self.state.lock().generation;
        let listens = self.state.lock().is_listening;
        let polled =
            poll(&self.database, &queues, listens, self.max_interval * HORIZON_POLLS).await;

        // After an error, all workers wake up. Their own calls then report it, and back off.
        let polled = polled.unwrap_or_default();
        let mut replies = polled.versions.iter().copied().zip(polled.has_work.iter().copied());
        let mut must_warn_followers = false;
        for queue in queues {
            if let Some(watched) = self.state.lock().queues.get_mut(&queue) {
                must_warn_followers |= watched.record_poll(&polled, generation);
            }
            match replies.next() {
                Some((Some(version), true)) => self.set_version(queue, version, sent),
                Some((Some(version), false)) => self.set_quiet_version(queue, version, sent),
                // The inbox has pushes.
                Some((None, _)) => {
                    self.invalidate(&queue);
                    self.record_activity();
                }
                None => self.invalidate(&queue),
            }
        }

        // Followers have ignored the notification, and may run queues that this store doesn't.
        if must_warn_followers {
            channel::call_for_polls(&self.database).await;
        }
    }
}

impl State {
    /// A store follows only while it would otherwise rely on notifications.
    fn is_following(&self, queue: &str, now: Instant) -> bool {
        self.is_listening
            && self.queues.get(queue).is_some_and(|queue| {
                let is_armed = queue.armed_in >= Some(self.listener_generation);
                is_armed && queue.is_idle() && queue.draining == 0 && queue.role.is_following(now)
            })
    }

    fn interval_after(&self, last_poll: Instant) -> Duration {
        if self.queues.values().any(|queue| queue.was_notified && queue.is_idle()) {
            return OWN_WAKEUP_INTERVAL;
        }
        let mut idle = self.queues.values().filter(|queue| queue.is_idle()).peekable();
        if idle.peek().is_some() && idle.all(|queue| queue.relies_on_wakeups(self.generation)) {
            return Duration::MAX;
        }

        let back_off = |since, min| (last_poll.saturating_duration_since(since) / 2).max(min);
        let after_notification =
            self.last_notification.map_or(Duration::MAX, |at| back_off(at, OTHER_WAKEUP_INTERVAL));
        // Woken workers need a poll after their take, which can then serve the other queues too.
        let after_take = self
            .first_notification
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(last_poll) + MIN_INTERVAL);
        back_off(self.last_activity, MIN_INTERVAL).min(after_notification).max(after_take)
    }

    /// Returns the queues to poll. If there are no waiters, it returns `None`, and the task must end.
    fn begin_poll(&mut self, now: Instant) -> Option<Vec<String>> {
        self.is_polling = self.has_waiters();
        self.first_notification = None;
        let idle = self.queues.iter_mut().filter(|(_, queue)| queue.is_idle());
        let names = idle.map(|(name, queue)| {
            let was_notified = std::mem::take(&mut queue.was_notified);
            queue.polls_for_followers = was_notified && queue.role.may_have_followers(now);
            name.clone()
        });
        self.is_polling.then(|| names.collect())
    }

    fn take_was_awaited(&mut self) -> bool {
        std::mem::take(&mut self.was_awaited) || self.has_waiters()
    }

    fn has_waiters(&self) -> bool {
        self.queues.values().any(|queue| queue.waiters > 0)
    }
}

/// Counts a take until it has ended, has failed or is dropped.
pub(super) struct TakeInFlight<'a> {
    watch: &'a Arc<Watch>,
    queue: String,
}

impl TakeInFlight<'_> {
    pub(super) fn record(self, taken: &Taken) {
        let now = self.watch.database.rt.now();
        let mut state = self.watch.state.lock();
        let Some(watched) = state.queues.get_mut(&self.queue) else { return };
        watched.has_ready_jobs = role::ready_jobs(taken) > 0;
        let has_changed = watched.role.record_take(taken, now);
        let long_jobs = state.queues.values().map(|queue| queue.role.long_jobs(now)).sum();
        drop(state);

        if has_changed && role::needs_help(taken, long_jobs, self.watch.max_interval) {
            self.watch.call_for_help(&self.queue);
        }
    }
}

impl Drop for TakeInFlight<'_> {
    fn drop(&mut self) {
        if let Some(watched) = self.watch.state.lock().queues.get_mut(&self.queue) {
            watched.takes_in_flight -= 1;
        }
        self.watch.expect_answer(&self.queue);
    }
}

/// Keeps a queue in the polls.
struct Waiter<'a> {
    watch: &'a Watch,
    queue: &'a str,
    is_draining: bool,
    changed: Arc<Event>,
}

impl<'a> Waiter<'a> {
    fn register(watch: &'a Arc<Watch>, queue: &'a str, since: u64, is_draining: bool) -> Self {
        let now = watch.database.rt.now();
        let mut state = watch.state.lock();
        let generation = state.generation;
        let unseen = || Watched { version: Some(since), ..Watched::default() };
        let watched = state.queues.entry(queue.to_owned()).or_insert_with(unseen);
        watched.waiters += 1;
        watched.draining += usize::from(is_draining);
        let needs_poll = !watched.relies_on_wakeups(generation);
        let (changed, was_notified) = (Arc::clone(&watched.changed), watched.was_notified);
        if was_notified {
            state.last_activity = now;
        }
        state.was_awaited = true;
        let was_polling = std::mem::replace(&mut state.is_polling, true);
        let listener = watch.listener.as_ref().filter(|_| state.listener_task.is_none());
        let listener = listener.map(|listener| {
            let (guard, dropped) = oneshot::channel();
            state.listener_task = Some(guard);
            (Arc::clone(listener), dropped)
        });
        drop(state);
        if let Some((listener, dropped)) = listener {
            wakeups::spawn(watch, listener, dropped);
        }
        if !was_polling {
            watch.database.rt.spawn_detached("postgres jobs poll".into(), Arc::clone(watch).run());
        } else if was_notified || needs_poll {
            watch.activity.notify(1);
        }
        Self { watch, queue, is_draining, changed }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(watched) = self.watch.state.lock().queues.get_mut(self.queue) {
            watched.waiters -= 1;
            watched.draining -= usize::from(self.is_draining);
        }
    }
}
