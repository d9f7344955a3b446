//! One timer for the long timeouts that start on a thread.
//!
//! Nearly all of them are cancelled long before they are due, so a timer for each would be wasted.
//! Instead, a timeout registers its waker with the thread's alarm, which rings once, shortly before
//! the first of them is due. The alarm then creates an exact timer for each timeout that is still
//! waiting, without waking its task. So a timeout fires when it would have without the alarm.
//!
//! ```text
//!            the alarm rings           the timer is pending
//!   Waiting ----------------> Vacated ----------------------> Armed
//!                                |
//!                                +--------------------------> Expired
//!                                      the timer is ready
//! ```
//!
//! Whenever anything else happens, the timeout leaves and creates its own timer: if its waker or
//! its deadline changes, if it is polled between the ring and its deadline, or if the runtime shuts
//! down. Wakers, timers and runtimes are user code, so none is used or dropped under the lock.
//!
//! Waking each task to create its own timer would poll it twice, and delay the last of many
//! timeouts that expire together.

use std::cell::Cell;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime, Sleep};
use slab::Slab;

use crate::contain::{contain, discard};
use crate::liveness::has_ended;
use crate::sync::Lock;

/// A shorter timeout gets its own timer. This limits how often an alarm rings for nothing.
pub(super) const MIN_LIMIT: Duration = Duration::from_millis(200);

/// How long before its first deadline an alarm rings, which leaves it time to create the timers.
const LEAD: Duration = Duration::from_millis(100);

/// The maximum number of timeouts per alarm. It bounds the work of one ring, and the memory that
/// the last timeout of a burst keeps allocated.
const MAX_ENTRIES: usize = 128;

thread_local! {
    /// The alarm that new timeouts join. Earlier ones live until their last timeout has left.
    static ALARM: Cell<Option<Arc<Alarm>>> = const { Cell::new(None) };
}

/// A timeout's entry in an alarm. Dropping it removes the entry.
pub(super) struct Registration {
    alarm: Arc<Alarm>,
    key: usize,
}

/// The next step of a registered timeout when it is polled.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// Nothing: it will be woken when it is due.
    Covered,
    /// Leave the alarm, and time out.
    Expired,
    /// Leave the alarm, and create its own timer.
    NeedsTimer,
}

struct Alarm {
    /// Its runtime's [`system_timer_id`](Runtime::system_timer_id).
    timer_id: u64,
    /// The earliest deadline that it can cover.
    first_due: Instant,
    state: Lock<State>,
}

struct State {
    entries: Slab<Entry>,
    /// `None` once the alarm has rung. It then accepts no entries, so no key is reused.
    rt: Option<DynRuntime>,
    /// The timer that rings the alarm.
    timer: Option<BoxSleep>,
}

struct Entry {
    due: Instant,
    phase: Phase,
}

enum Phase {
    /// The alarm hasn't rung.
    Waiting(Waker),
    /// The waker or the timer has been taken out.
    Vacated,
    /// The exact timer, which holds the waker.
    Armed(BoxSleep),
    /// The deadline had passed when the alarm rang.
    Expired,
}

type BoxSleep = Pin<Box<dyn Sleep>>;

impl Registration {
    /// Arranges for `waker` to be woken at `due`. Returns `None` if the caller needs its own timer.
    #[inline]
    pub(super) fn new<R: Runtime>(rt: &R, due: Instant, waker: &Waker) -> Option<Self> {
        let timer_id = rt.system_timer_id()?;
        Self::with_current(timer_id, due, waker)
            .or_else(|| Self::with_new(DynRuntime::new(rt), timer_id, due, waker))
    }

    fn with_current(timer_id: u64, due: Instant, waker: &Waker) -> Option<Self> {
        let current = ALARM.try_with(|current| {
            let alarm = current.take();
            current.set(alarm.clone());
            alarm
        });
        current.ok()?.filter(|alarm| alarm.can_cover(timer_id, due))?.register(due, waker)
    }

    #[cold]
    fn with_new(rt: DynRuntime, timer_id: u64, due: Instant, waker: &Waker) -> Option<Self> {
        let alarm = Alarm::start(rt, timer_id, due)?;
        drop(ALARM.try_with(|current| current.replace(Some(Arc::clone(&alarm)))));
        alarm.register(due, waker)
    }

    /// Checks the entry against the timeout's current runtime, deadline and waker.
    pub(super) fn status(&self, timer_id: Option<u64>, due: Instant, waker: &Waker) -> Status {
        let mut state = self.alarm.state.lock();
        let entry = &mut state.entries[self.key];
        if timer_id != Some(self.alarm.timer_id) || due != entry.due {
            return Status::NeedsTimer;
        }
        if matches!(&entry.phase, Phase::Waiting(known) if known.will_wake(waker)) {
            return Status::Covered;
        }

        let phase = mem::replace(&mut entry.phase, Phase::Vacated);
        drop(state);

        let has_expired = match phase {
            Phase::Waiting(_) | Phase::Vacated => false,
            Phase::Armed(mut timer) => has_fired(&mut timer, Waker::noop()),
            Phase::Expired => true,
        };
        if has_expired { Status::Expired } else { Status::NeedsTimer }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let entry = self.alarm.state.lock().entries.remove(self.key);
        drop(entry);
    }
}

impl Alarm {
    /// Returns `None` if it is too late for an alarm, or if the runtime has shut down.
    fn start(rt: DynRuntime, timer_id: u64, first_due: Instant) -> Option<Arc<Self>> {
        let mut timer = rt.sleep_until(first_due - LEAD);
        let state = Lock::new(State { entries: Slab::new(), rt: Some(rt), timer: None });
        let alarm = Arc::new(Self { timer_id, first_due, state });

        let bell = Waker::from(Arc::new(Bell(Arc::downgrade(&alarm))));
        if has_fired(&mut timer, &bell) || timer.is_orphaned() {
            return None;
        }

        // Another thread may have rung the alarm already.
        let mut state = alarm.state.lock();
        state.rt.as_ref()?;
        state.timer = Some(timer);
        drop(state);
        Some(alarm)
    }

    fn can_cover(&self, timer_id: u64, due: Instant) -> bool {
        self.timer_id == timer_id && self.first_due <= due
    }

    /// Returns `None` if the alarm has rung or is full.
    fn register(self: Arc<Self>, due: Instant, waker: &Waker) -> Option<Registration> {
        let entry = Entry { due, phase: Phase::Waiting(waker.clone()) };

        let mut state = self.state.lock();
        if state.rt.is_none() || state.entries.len() >= MAX_ENTRIES {
            drop(state);
            return None;
        }
        let key = state.entries.insert(entry);
        drop(state);

        Some(Registration { alarm: self, key })
    }

    fn ring(&self) {
        let mut state = self.state.lock();
        let Some(rt) = state.rt.take() else { return };
        let timer = state.timer.take();
        let waiting = state.take_wakers();
        drop(state);
        drop(timer);

        if waiting.is_empty() {
            return;
        }

        // A runtime wakes its timers when it shuts down, and tokio then panics in new ones. The time
        // alone can't rule that out, since the alarm is overdue if nobody has driven the runtime.
        let is_live = contain(|| rt.now() >= self.first_due - LEAD && !has_ended(&rt));
        let mut is_running = is_live.map_err(discard).unwrap_or(false);
        for (key, due, waker) in waiting {
            // A waker that panics must not keep the other timeouts from firing.
            let armed = contain(|| is_running.then(|| arm(&rt, due, &waker)).flatten());
            let phase = armed.map_err(discard).ok().flatten();
            is_running = phase.is_some();

            let must_wake = !matches!(phase, Some(Phase::Armed(_)));
            discard(phase.map(|phase| self.store(key, phase)));
            if must_wake {
                contain(|| waker.wake()).unwrap_or_else(discard);
            } else {
                discard(waker);
            }
        }
    }

    /// Sets the phase of an entry, unless its timeout has left. Returns what is left to drop.
    fn store(&self, key: usize, phase: Phase) -> Phase {
        match self.state.lock().entries.get_mut(key) {
            Some(entry) => mem::replace(&mut entry.phase, phase),
            None => phase,
        }
    }
}

impl State {
    /// Returns the key, the deadline and the waker of each waiting entry.
    fn take_wakers(&mut self) -> Vec<(usize, Instant, Waker)> {
        self.entries.shrink_to_fit();
        let take = |(key, entry): (usize, &mut Entry)| {
            // Before the first ring, the only other phase is `Vacated`.
            match mem::replace(&mut entry.phase, Phase::Vacated) {
                Phase::Waiting(waker) => Some((key, entry.due, waker)),
                Phase::Vacated | Phase::Armed(_) | Phase::Expired => None,
            }
        };
        self.entries.iter_mut().filter_map(take).collect()
    }
}

/// Creates the exact timer of a timeout. Returns `None` if the runtime has shut down.
fn arm(rt: &DynRuntime, due: Instant, waker: &Waker) -> Option<Phase> {
    let mut timer = rt.sleep_until(due);
    if has_fired(&mut timer, waker) {
        return Some(Phase::Expired);
    }
    (!timer.is_orphaned()).then_some(Phase::Armed(timer))
}

fn has_fired(timer: &mut BoxSleep, waker: &Waker) -> bool {
    timer.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
}

/// The waker of an alarm's timer, which doesn't keep the alarm alive.
struct Bell(Weak<Alarm>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        if let Some(alarm) = self.0.upgrade() {
            alarm.ring();
        }
    }
}

#[cfg(test)]
mod tests;
