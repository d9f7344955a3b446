//! One timer for all the long timeouts that start on a thread.
//!
//! Nearly all of them are cancelled long before they are due, so a timer for each would be wasted. Instead, a timeout
//! leaves its waker with the thread's alarm, which rings shortly before the first of them is due. Those that are still
//! waiting then get timers of their own, so they fire exactly as they would have without the alarm.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, Sleep};
use slab::Slab;

use crate::contain::{contain, discard};
use crate::sync::Lock;

/// A shorter timeout gets its own timer. This limits how often an alarm rings for nothing.
pub(super) const MIN_LIMIT: Duration = Duration::from_millis(200);

/// How long before the first deadline an alarm rings.
const LEAD: Duration = Duration::from_millis(50);

/// The most tasks that one alarm wakes.
const MAX_SEATS: usize = 1_024;

thread_local! {
    static CURRENT: Cell<Option<Arc<Alarm>>> = const { Cell::new(None) };
}

struct Alarm {
    /// Its runtime's [`system_timers`](Runtime::system_timers).
    id: u64,
    /// The earliest deadline that it covers.
    from: Instant,
    /// `None` once it has rung.
    waiting: Lock<Option<Waiting>>,
}

#[derive(Default)]
struct Waiting {
    wakers: Slab<Waker>,
    timer: Option<Pin<Box<dyn Sleep>>>,
}

/// A timeout's place at an alarm.
pub(super) struct Seat {
    alarm: Arc<Alarm>,
    place: usize,
}

impl Seat {
    /// Arranges for `waker` to be woken before `due`. Returns `None` if the caller needs its own timer.
    #[inline]
    pub(super) fn take<R: Runtime>(rt: &R, due: Instant, waker: &Waker) -> Option<Self> {
        let id = rt.system_timers()?;
        Self::at_current(id, due, waker).or_else(|| {
            Alarm::replace_current(id, due, Box::pin(rt.sleep_until(due - LEAD)));
            Self::at_current(id, due, waker)
        })
    }

    fn at_current(id: u64, due: Instant, waker: &Waker) -> Option<Self> {
        let current = CURRENT.try_with(|current| {
            let alarm = current.take();
            current.set(alarm.clone());
            alarm
        });
        let alarm = current.ok()?.filter(|alarm| alarm.covers(id, due))?;
        // A waker is user code, so it is cloned and dropped outside the lock.
        let waker = waker.clone();
        let mut waiting = alarm.waiting.lock();
        let place = waiting.as_mut().filter(|it| it.wakers.len() < MAX_SEATS)?.wakers.insert(waker);
        drop(waiting);
        Some(Self { alarm, place })
    }

    /// Returns whether `waker` will still be woken before `due`.
    pub(super) fn covers(&self, id: Option<u64>, due: Instant, waker: &Waker) -> bool {
        let will_wake = |it: &Waiting| it.wakers[self.place].will_wake(waker);
        id.is_some_and(|id| self.alarm.covers(id, due))
            && self.alarm.waiting.lock().as_ref().is_some_and(will_wake)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let waker = self.alarm.waiting.lock().as_mut().map(|it| it.wakers.remove(self.place));
        drop(waker);
    }
}

impl Alarm {
    fn covers(&self, id: u64, due: Instant) -> bool {
        self.id == id && self.from <= due
    }

    /// The previous alarm lives on until its last seat is given up.
    #[cold]
    fn replace_current(id: u64, from: Instant, mut timer: Pin<Box<dyn Sleep>>) {
        let alarm = Arc::new(Self { id, from, waiting: Lock::new(Some(Waiting::default())) });
        let bell = Waker::from(Arc::new(Bell(Arc::downgrade(&alarm))));
        if timer.as_mut().poll(&mut Context::from_waker(&bell)).is_ready() || timer.is_orphaned() {
            return;
        }
        if let Some(waiting) = &mut *alarm.waiting.lock() {
            waiting.timer = Some(timer);
        }
        drop(CURRENT.try_with(|current| current.replace(Some(alarm))));
    }
}

/// The waker of an alarm's timer. Ringing early is harmless, and a runtime that shuts down does so.
struct Bell(Weak<Alarm>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let waiting = self.0.upgrade().and_then(|alarm| alarm.waiting.lock().take());
        for (_, waker) in waiting.into_iter().flat_map(|waiting| waiting.wakers) {
            contain(|| waker.wake()).unwrap_or_else(discard);
        }
    }
}
