//! Pending sleeps.
//!
//! The sleeps of one [origin](crate::origin) form a group with a single JavaScript timer. That timer is due no later
//! than the group's first sleep, and is cleared when the group becomes empty, so that Node can exit.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;
use std::time::Duration;
use std::{iter, mem};

use mtaio_runtime::Instant;
use wasm_bindgen::prelude::*;

use crate::js;
use crate::origin::{self, Origin};
use crate::runtime::now;

/// The shortest timer. On Cloudflare Workers, the clock doesn't advance across `setTimeout(0)`.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// The longest timer. JavaScript fires a timer of more than 24 days immediately.
const MAX_DELAY: Duration = Duration::from_hours(24);

/// A sleep that is overdue by more than this no longer delays later sleeps, because its timer may have been cancelled
/// when its request ended.
const MAX_OVERDUE: Duration = Duration::from_millis(100);

thread_local! {
    static TIMERS: RefCell<Timers> = RefCell::default();
    static FIRE: JsValue = Closure::<dyn Fn(Origin)>::new(fire).into_js_value();
}

#[derive(Default)]
struct Timers {
    sleeps: BTreeMap<Key, (Waker, Origin)>,
    groups: BTreeMap<Origin, Group>,
    next: u64,
}

/// A deadline, and a number that orders sleeps with the same deadline.
type Key = (Instant, u64);

#[derive(Default)]
struct Group {
    keys: BTreeSet<Key>,
    /// The deadline that the timer was set for, and its handle. `None` only while it is being replaced.
    timer: Option<(Instant, JsValue)>,
}

/// A pending sleep. Dropping it removes the sleep.
#[derive(Debug)]
pub(crate) struct Waiting(Key);

impl Waiting {
    /// Wakes `waker` at `deadline`.
    pub(crate) fn until(deadline: Instant, waker: &Waker) -> Self {
        let (origin, waker) = (origin::current(), waker.clone());
        let key = TIMERS.with_borrow_mut(|timers| {
            let key = (deadline, timers.next);
            timers.next += 1;
            timers.sleeps.insert(key, (waker, origin));
            timers.groups.entry(origin).or_default().keys.insert(key);
            key
        });
        arm(origin);
        Self(key)
    }

    /// Replaces the waker. Returns false if the sleep is no longer pending, or has another deadline.
    pub(crate) fn is_renewed(&self, deadline: Instant, waker: &Waker) -> bool {
        if self.0.0 != deadline {
            return false;
        }
        let waker = waker.clone();
        let replaced = TIMERS.with_borrow_mut(|timers| match timers.sleeps.get_mut(&self.0) {
            Some((registered, _)) => Ok(mem::replace(registered, waker)),
            None => Err(waker),
        });
        replaced.is_ok()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        drop(TIMERS.with_borrow_mut(|timers| timers.remove(self.0)));
    }
}

impl Timers {
    fn remove(&mut self, key: Key) -> Option<Waker> {
        let (waker, origin) = self.sleeps.remove(&key)?;
        if let Some(group) = self.groups.get_mut(&origin) {
            group.keys.remove(&key);
            if group.keys.is_empty() {
                group.disarm();
                self.groups.remove(&origin);
            }
        }
        Some(waker)
    }

    /// Removes the first sleep of a group if it is due.
    ///
    /// JavaScript may fire timers out of order, so this returns `None` while another group has a sleep that was due at
    /// least one [`TICK`] earlier. Waking that sleep from here would run its task in the wrong request.
    fn pop_due(&mut self, origin: Origin, now: Instant) -> Option<Waker> {
        let key = *self.groups.get(&origin)?.keys.first().filter(|key| key.0 <= now)?;
        let earliest = self.sleeps.range((now - MAX_OVERDUE, 0)..).next();
        let is_held_up = earliest.is_some_and(|((deadline, _), _)| *deadline + TICK <= key.0);
        if is_held_up { None } else { self.remove(key) }
    }

    /// Frees one JavaScript timer by merging the two newest groups, which most likely belong to the running request.
    fn merge_newest_groups(&mut self) -> Option<()> {
        let timers = self.groups.iter().rev();
        let mut timers =
            timers.filter_map(|(origin, group)| Some((group.timer.as_ref()?.0, *origin)));
        let (a, b) = (timers.next()?, timers.next()?);
        // Keep the group whose timer fires first, since that timer is early enough for both.
        let ((_, kept), (_, merged)) = (a.min(b), a.max(b));
        let mut merged = self.groups.remove(&merged)?;
        merged.disarm();
        for key in &merged.keys {
            self.sleeps.entry(*key).and_modify(|(_, origin)| *origin = kept);
        }
        self.groups.get_mut(&kept)?.keys.extend(merged.keys);
        Some(())
    }
}

impl Group {
    fn disarm(&mut self) {
        if let Some((_, timer)) = self.timer.take() {
            js::clear_timeout(&timer);
        }
    }
}

/// Calls `callback` with `origin` after `delay`, or after one [`TICK`] if that is longer. If the request has too many
/// timers, groups are merged to free some.
pub(crate) fn set_timeout(callback: &JsValue, delay: Duration, origin: Origin) -> JsValue {
    let millis = (delay.clamp(TICK, MAX_DELAY).as_secs_f64() * 1e3).ceil();
    loop {
        match js::set_timeout(callback, millis, origin) {
            Ok(timer) => return timer,
            Err(_) if TIMERS.with_borrow_mut(Timers::merge_newest_groups).is_some() => {}
            Err(exception) => wasm_bindgen::throw_val(exception),
        }
    }
}

/// Sets a group's timer, unless the existing timer fires early enough.
fn arm(origin: Origin) {
    let deadline = TIMERS.with_borrow_mut(|timers| {
        let group = timers.groups.get_mut(&origin)?;
        let (first, _) = *group.keys.first()?;
        if group.timer.as_ref().is_some_and(|(armed, _)| *armed <= first) {
            return None;
        }
        group.disarm();
        Some(first)
    });
    let Some(deadline) = deadline else { return };
    let timer = FIRE.with(|fire| set_timeout(fire, deadline - now(), origin));
    TIMERS.with_borrow_mut(|timers| {
        timers.groups.entry(origin).and_modify(|group| group.timer = Some((deadline, timer)));
    });
}

fn fire(origin: Origin) {
    origin::resume(origin);
    let now = now();
    let due: Vec<_> = TIMERS.with_borrow_mut(|timers| {
        timers.groups.entry(origin).and_modify(|group| group.timer = None);
        iter::from_fn(|| timers.pop_due(origin, now)).collect()
    });
    arm(origin);
    due.into_iter().for_each(Waker::wake);
}
