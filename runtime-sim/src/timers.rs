use std::collections::BTreeMap;
use std::mem;
use std::task::Waker;

use mtaio_runtime::{Instant, TaskName};

use crate::tasks::TaskId;

/// The pending timers, in the order in which they fire.
#[derive(Default)]
pub(crate) struct Timers {
    queue: BTreeMap<TimerKey, Timer>,
    next_id: u64,
}

/// Identifies a queued timer. Timers of the same instant fire in the order of their creation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimerKey {
    pub(crate) at: Instant,
    id: u64,
}

pub(crate) struct Timer {
    pub(crate) waker: Waker,
    /// The requested deadline. The timer may fire later.
    pub(crate) deadline: Instant,
    /// The task that polled the timer last, for diagnoses.
    pub(crate) owner: Owner,
}

pub(crate) type Owner = Option<(TaskId, TaskName)>;

/// A point in a run that separates timers created before it from those created after.
#[derive(Clone, Copy)]
pub(crate) struct Mark(u64);

impl Timers {
    pub(crate) fn insert(&mut self, at: Instant, timer: Timer) -> TimerKey {
        let key = TimerKey { at, id: self.next_id };
        self.next_id += 1;
        self.queue.insert(key, timer);
        key
    }

    /// Replaces the waker and the owner. Returns the old ones, to be dropped outside the lock.
    pub(crate) fn set_waker(
        &mut self,
        key: TimerKey,
        waker: Waker,
        owner: Owner,
    ) -> (Waker, Owner) {
        match self.queue.get_mut(&key) {
            Some(timer) => {
                (mem::replace(&mut timer.waker, waker), mem::replace(&mut timer.owner, owner))
            }
            None => (waker, owner),
        }
    }

    /// Removes a timer. The caller drops it outside the lock.
    pub(crate) fn remove(&mut self, key: TimerKey) -> Option<Timer> {
        self.queue.remove(&key)
    }

    /// The instant at which the next timer fires, if any will.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.queue.keys().next().map(|first| first.at).filter(|&at| at < Instant::MAX)
    }

    /// Removes the timers that fire at `at`, the [next](Self::next) instant, and moves their wakers
    /// to `wakers`.
    pub(crate) fn fire(&mut self, at: Instant, wakers: &mut Vec<Waker>) {
        while self.queue.first_key_value().is_some_and(|(first, _)| first.at == at) {
            wakers.extend(self.queue.pop_first().map(|(_, timer)| timer.waker));
        }
    }

    /// Like [`fire`](Self::fire), but `defer` may keep a waker instead of returning it.
    #[cold]
    pub(crate) fn fire_or_defer(
        &mut self,
        at: Instant,
        wakers: &mut Vec<Waker>,
        defer: impl Fn(&Owner, Waker) -> Option<Waker>,
    ) {
        let later = self.queue.split_off(&TimerKey { at, id: u64::MAX });
        let due = mem::replace(&mut self.queue, later).into_values();
        wakers.extend(due.filter_map(|timer| defer(&timer.owner, timer.waker)));
    }

    /// The number of pending timers.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// The tasks whose timers will fire.
    pub(crate) fn tasks(&self) -> Vec<TaskId> {
        self.tasks_where(|key, _| key.at < Instant::MAX)
    }

    /// The tasks whose timers are late: their deadline has passed by `now`.
    pub(crate) fn late_tasks(&self, now: Instant) -> Vec<TaskId> {
        self.tasks_where(|_, timer| timer.deadline <= now)
    }

    fn tasks_where(&self, holds: impl Fn(&TimerKey, &Timer) -> bool) -> Vec<TaskId> {
        let held = self.queue.iter().filter(|(key, timer)| holds(key, timer));
        held.filter_map(|(_, timer)| timer.owner.as_ref().map(|(id, _)| *id)).collect()
    }

    /// Marks this point in the run.
    pub(crate) const fn mark(&self) -> Mark {
        Mark(self.next_id)
    }

    /// Whether a timer that the task created after `mark` fires before all its older ones.
    pub(crate) fn fires_earlier_since(&self, Mark(mark): Mark, task: TaskId) -> bool {
        let is_own = |timer: &Timer| timer.owner.as_ref().is_some_and(|(owner, _)| *owner == task);
        // If two timers fire at the same instant, the older one comes first.
        let first = self.queue.iter().find(|(_, timer)| is_own(timer));
        first.is_some_and(|(key, _)| key.id >= mark)
    }

    /// The name of the owner of each timer.
    pub(crate) fn owners(&self) -> Vec<TaskName> {
        let name = |timer: &Timer| timer.owner.as_ref().map(|(_, name)| name.clone());
        self.queue.values().map(|timer| name(timer).unwrap_or(TaskName::new("no task"))).collect()
    }
}
