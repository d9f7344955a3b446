//! The state of an attempt, which its [`Job`](crate::Job), its worker and the keeper share.
//!
//! The handler writes progress, steps and the result into it. The keeper sends those to the store, and records the replies:
//! a renewed or revoked lease, or a cancellation. The worker [watches](super::watch) it to know when to drop the handler.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};

use event_listener::Event;
use mtaio::queue::Queue;
use mtaio_runtime::{Instant, Runtime};
use serde::Serialize;

use super::role::Role;
use super::steps::{Steps, Write};
use super::warnings::Warnings;
use crate::format::json;
use crate::queue::Shared;
use crate::queue::settings::Settings;
use crate::queue::status::FULL_PROGRESS;
use crate::store::{End, Hold, Priority, QueueInfo, Start, Started, Update};
use crate::sync::lock;
use crate::{JobError, log};

/// After this many leases, an attempt without a timeout is suspected of hanging.
const HUNG_AFTER_LEASES: u32 = 10;

/// The state that all attempts of one run share. It excludes the store, which a leftover `Job` must not keep open.
pub(crate) struct Context {
    pub(crate) info: QueueInfo,
    pub(crate) settings: Settings,
    /// Steps for the keeper to store. Each one has a handler that waits for it.
    pub(crate) writes: Queue<Write>,
    pub(super) warnings: Warnings,
    has_warned_of_hang: AtomicBool,
}

impl Context {
    pub(crate) fn new(queue: &Shared) -> Self {
        Self {
            info: queue.info.clone(),
            settings: queue.settings.clone(),
            writes: Queue::unbounded().discard_on_drop(),
            warnings: Warnings::new(),
            has_warned_of_hang: AtomicBool::new(false),
        }
    }
}

pub(crate) struct Running {
    pub(crate) context: Arc<Context>,
    pub(crate) start: Start,
    /// The error of a handler that has panicked. The outcome of a cancelled attempt doesn't have it.
    pub(crate) panic: OnceLock<String>,
    pub(crate) pushed_at: Option<SystemTime>,
    /// When the store's reply arrived.
    pub(crate) taken_at: Instant,
    age_when_taken: Duration,
    pub(crate) priority: Priority,
    pub(crate) role: Role,
    state: Mutex<State>,
    /// Notified of each change that may end the attempt.
    pub(super) changed: Event,
}

pub(crate) struct State {
    /// When the latest successful take or renewal was sent.
    pub(crate) leased_at: Instant,
    /// Whether the store has reported that the attempt no longer holds its job.
    pub(crate) is_revoked: bool,
    /// Whether the handler has ended or was dropped.
    pub(super) has_ended: bool,
    /// When a cancellation arrived. Always `None` in an [undo](Role::is_undo).
    pub(super) cancelled_at: Option<Instant>,
    pub(super) has_seen_cancellation: bool,
    /// The latest [heartbeat](Running::heartbeat) or end of a step, if the job can be undone.
    pub(super) step_polled_at: Option<Instant>,
    /// What to report instead of a release, once the handler has failed for good.
    pub(super) end_if_released: Option<Box<End>>,
    /// Whether the handler may have finished the job in a transaction of its own.
    pub(super) may_have_finished: bool,
    pub(super) deadline: Option<Instant>,
    /// The store's attempt count, which a step resets.
    pub(crate) attempt: u32,
    progress: Option<u32>,
    stored_progress: Option<u32>,
    result: Option<Vec<u8>>,
    /// Whether a step's value, a cursor or the result was too large, or couldn't be encoded.
    pub(super) has_unstored_value: bool,
    pub(crate) steps: Steps,
}

// The state is valid after every statement, and no user code runs under its lock.
impl UnwindSafe for Running {}
impl RefUnwindSafe for Running {}

impl Running {
    /// Moves the steps out of `job`, which was requested at `sent_at` and received at `taken_at`.
    pub(crate) fn new(
        context: &Arc<Context>,
        job: &mut Started,
        sent_at: Instant,
        taken_at: Instant,
    ) -> Self {
        let state = State {
            leased_at: sent_at,
            is_revoked: false,
            has_ended: false,
            cancelled_at: None,
            has_seen_cancellation: false,
            step_polled_at: None,
            end_if_released: None,
            may_have_finished: false,
            deadline: None,
            attempt: job.attempt,
            progress: None,
            stored_progress: None,
            result: None,
            has_unstored_value: false,
            steps: Steps::new(std::mem::take(&mut job.steps), job.is_woken),
        };
        Self {
            context: Arc::clone(context),
            start: Start { id: job.id.clone(), fence: job.fence },
            panic: OnceLock::new(),
            pushed_at: job.pushed_at,
            taken_at,
            age_when_taken: job.age,
            priority: job.priority,
            role: Role::new(&context.settings, job.is_cancelled),
            state: Mutex::new(state),
            changed: Event::new(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Changes the state, and wakes whoever watches it.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        // Listeners register before they read the state. Most attempts have none, and notifying would allocate.
        if self.changed.total_listeners() > 0 {
            self.changed.notify(usize::MAX);
        }
    }

    pub(crate) async fn wait_until(&self, condition: fn(&Self) -> bool) {
        loop {
            let changed = self.changed.listen();
            if condition(self) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.context.info.rt.now()
    }

    /// When the worker must drop the job unless the lease is renewed.
    ///
    /// Counting from before the call makes the lease expire here before it does in the store. The last tenth is a margin for
    /// late timers.
    pub(crate) fn expiry(&self, state: &State) -> Instant {
        state.leased_at.saturating_add(self.context.info.lease / 10 * 9)
    }

    pub(crate) fn has_lost_its_lease(&self) -> bool {
        let (now, state) = (self.now(), self.state());
        state.is_revoked || now >= self.expiry(&state)
    }

    /// Whether the attempt can store nothing more: its handler has ended, or it has lost its job.
    pub(crate) fn is_over(&self) -> bool {
        let state = self.state();
        state.has_ended || state.is_revoked
    }

    /// How long ago the job was pushed. It depends on the store's wall clock, not on this machine's.
    pub(super) fn age(&self) -> Duration {
        self.age_when_taken.saturating_add(self.now() - self.taken_at)
    }

    /// When the attempt started, by the store's wall clock.
    pub(super) fn started_at(&self) -> Option<SystemTime> {
        self.pushed_at?.checked_add(self.age_when_taken)
    }

    pub(super) fn has_reached_max_age(&self) -> bool {
        self.context.settings.max_age.is_some_and(|max_age| self.age() >= max_age)
    }

    /// Whether a failure is final because of the job's age. An undo always gets its retries.
    pub(crate) fn is_too_old(&self) -> bool {
        !self.role.is_undo() && self.has_reached_max_age()
    }

    pub(crate) fn has_no_attempts_left(&self) -> bool {
        self.state().attempt >= self.context.settings.max_attempts
    }

    /// Warns of a long attempt that no timeout will end. It does so once per run, since all jobs of
    /// a queue may be that slow.
    pub(crate) fn warn_if_hung(&self, now: Instant) {
        let Context { info, settings, has_warned_of_hang, .. } = &*self.context;
        let running_for = now - self.taken_at;
        if running_for < info.lease.saturating_mul(HUNG_AFTER_LEASES) {
            return;
        }

        // A job that a pipeline hasn't begun has no deadline yet.
        let has_timeout = settings.timeout.is_some() || self.state().deadline.is_some();
        if !has_timeout && !self.is_over() && !has_warned_of_hang.swap(true, Ordering::Relaxed) {
            log::may_be_hung(info.name(), &self.start.id, running_for);
        }
    }

    pub(crate) fn set_progress(&self, fraction: f64) {
        if !fraction.is_nan() {
            self.state().progress = Some((fraction.clamp(0.0, 1.0) * FULL_PROGRESS).round() as u32);
        }
    }

    pub(crate) fn set_result<V: Serialize + ?Sized>(&self, value: &V) -> Result<(), JobError> {
        let limit = self.context.settings.max_result_size;
        let result = json::encode(|| "the result".to_owned(), value, Vec::new(), limit);
        let result = result.inspect_err(|_| self.record_unstored_value())?;
        self.state().result = Some(result);
        Ok(())
    }

    pub(super) fn record_unstored_value(&self) {
        self.state().has_unstored_value = true;
    }

    /// The outcome if the attempt succeeds now.
    pub(crate) fn success(&self) -> End {
        self.state().result.clone().map_or(End::Finished, End::succeeded)
    }

    /// Records that the handler is about to finish the job in a transaction of its own.
    pub(crate) fn expect_own_finish(&self) {
        self.state().may_have_finished = true;
    }

    /// An update that renews the lease, with any progress that the store doesn't have yet.
    pub(crate) fn update(&self) -> Update {
        let state = self.state();
        let progress = state.progress.filter(|_| state.progress != state.stored_progress);
        Update { progress, ..Update::new(self.start.clone()) }
    }

    /// Records the store's reply to an update that was sent at `sent_at`.
    pub(crate) fn record_reply(&self, update: &Update, sent_at: Instant, hold: Hold) {
        let now = self.now();
        if hold != Hold::Lost {
            let mut state = self.state();
            if update.renews {
                state.leased_at = state.leased_at.max(sent_at);
            }
            state.stored_progress = update.progress.or(state.stored_progress);
            if !update.steps.is_empty() {
                state.attempt = 1;
            }
        }
        match hold {
            Hold::Held | Hold::Finished | Hold::Finishing => {}
            Hold::Cancelled if self.role.is_undo() => {}
            Hold::Cancelled => self.change(|state| _ = state.cancelled_at.get_or_insert(now)),
            Hold::Lost => self.change(|state| state.is_revoked = true),
        }
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running").finish_non_exhaustive()
    }
}
