//! The pending items, in the order in which they were accepted. Each has a rising number.
//!
//! Items are grouped as they arrive. So only a group's first item needs the clock, taking a whole
//! group copies nothing, and a backlog's memory is freed group by group. A call always has the
//! oldest items, and may begin and end anywhere in a group.

use std::collections::VecDeque;
use std::mem;

use mtaio_runtime::Instant;

use super::limits::Limits;
use super::room::Load;
use crate::sync::Shrink;

/// The most writes in a group, since withdrawing one moves the later items of its group.
const MAX_WRITES: usize = 128;

pub(super) struct Backlog<T> {
    /// Oldest first. None is empty.
    groups: VecDeque<Group<T>>,
    /// The number of the next item.
    next: u64,
    /// The items below this number were passed to the write function.
    first_unsent: u64,
    batch_limit: Load,
    is_weighed: bool,
}

/// Items with consecutive numbers, which fit into one batch.
struct Group<T> {
    kind: Kind,
    /// Whether it is the newest group, and none of it was sent, so it can grow.
    is_open: bool,
    /// The number of its oldest pending item.
    first: u64,
    load: Load,
    /// The task keeps the others, so that it can clone and drop them without the lock.
    unsent: Vec<T>,
    /// The weight of each pending item. It is empty if the writer doesn't weigh its items.
    weights: VecDeque<usize>,
    /// When its first item was put.
    since: Instant,
}

/// How the items of a group were added.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Put,
    Write,
}

/// Items that have ended.
#[derive(Default)]
pub(super) struct Removed {
    pub(super) load: Load,
    /// How many of them came from a put.
    pub(super) puts: usize,
}

impl<T> Backlog<T> {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            groups: VecDeque::new(),
            next: 0,
            first_unsent: 0,
            batch_limit: limits.batch(),
            is_weighed: limits.max_weight.is_some(),
        }
    }

    /// Adds an item. If it starts a group, that needs the time. Without `now`, the item is
    /// returned.
    // Each caller has a constant `kind`, so inlining removes the checks for the other one.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        kind: Kind,
        item: T,
        weight: usize,
        now: Option<Instant>,
    ) -> Result<(), T> {
        let load = Load::of_item(weight);
        match self.groups.back_mut() {
            Some(group)
                if group.is_open
                    && group.kind == kind
                    && !group.load.plus(load).exceeds(self.batch_limit)
                    && (kind == Kind::Put || group.load.items < MAX_WRITES) =>
            {
                group.load = group.load.plus(load);
                group.unsent.push(item);
                if self.is_weighed {
                    group.weights.push_back(weight);
                }
                self.next += 1;
            }
            _ => {
                let Some(now) = now else { return Err(item) };
                self.start_group(kind, item, weight, now);
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn start_group(&mut self, kind: Kind, item: T, weight: usize, since: Instant) {
        let mut expected = 1;
        if let Some(previous) = self.groups.back_mut() {
            // In a backlog, this group will probably be as long as the full one before it.
            if previous.is_open && previous.kind == kind {
                expected = previous.load.items;
            }
            previous.is_open = false;
        }

        let mut unsent = Vec::with_capacity(expected);
        unsent.push(item);
        let mut weights = VecDeque::new();
        if self.is_weighed {
            weights.reserve_exact(expected);
            weights.push_back(weight);
        }

        let first = self.next;
        let load = Load::of_item(weight);
        self.groups.push_back(Group { kind, is_open: true, first, load, unsent, weights, since });
        self.next += 1;
    }

    /// Removes the item of a `write`, unless the task has taken it. Drop it outside the lock.
    ///
    /// That splits its group. The following write began at `next`.
    pub(super) fn withdraw(&mut self, number: u64, next: Option<Instant>) -> Option<(T, Load)> {
        let index = self.groups.partition_point(|group| group.end() <= number);
        let group = self.groups.get_mut(index)?;
        if number < group.end() - group.unsent.len() as u64 {
            return None;
        }

        let mut later = group.split_off(number + 1);
        let Group { mut unsent, load, .. } = group.split_off(number);
        let is_empty = group.load.items == 0;
        if later.load.items > 0 {
            later.since = next.unwrap_or(later.since);
            self.groups.insert(index + 1, later);
        }
        if is_empty {
            self.groups.remove(index);
            self.groups.shrink_after_peak();
        }
        Some((unsent.pop()?, load))
    }

    /// Returns how many of the oldest items fit into a call of at most `size`. An item that
    /// exceeds `max_weight` goes alone.
    pub(super) fn fitting(&self, size: usize) -> usize {
        let limit = Load { items: size, ..self.batch_limit };
        let mut load = Load::default();

        for group in &self.groups {
            if load.plus(group.load).exceeds(limit) {
                for index in 0..group.load.items {
                    let more = load.plus(Load::of_item(group.weight(index)));
                    if more.exceeds(limit) {
                        break;
                    }
                    load = more;
                }
                break;
            }
            load = load.plus(group.load);
        }
        load.items.max(1)
    }

    /// Counts the oldest `count` items as sent, and returns those that the task doesn't have yet.
    pub(super) fn send(&mut self, mut count: usize) -> Vec<T> {
        let mut items = Vec::new();
        for group in &mut self.groups {
            if count == 0 {
                break;
            }
            let share = count.min(group.load.items);
            count -= share;
            group.is_open = false;
            self.first_unsent = self.first_unsent.max(group.first + share as u64);

            let new = share.saturating_sub(group.load.items - group.unsent.len());
            if items.is_empty() && new == group.unsent.len() {
                items = mem::take(&mut group.unsent);
            } else {
                items.extend(group.unsent.drain(..new));
            }
        }
        items
    }

    /// Returns all items that the task doesn't have yet. They stay pending, and unsent.
    pub(super) fn take_unsent(&mut self) -> Vec<T> {
        self.groups.iter_mut().flat_map(|group| mem::take(&mut group.unsent)).collect()
    }

    /// Removes the oldest `count` items, which the task must have taken.
    pub(super) fn remove(&mut self, count: usize) -> Removed {
        let mut removed = Removed::default();
        while let Some(group) = self.groups.front_mut().filter(|_| removed.load.items < count) {
            let load = group.remove(count - removed.load.items);
            removed.load = removed.load.plus(load);
            if group.kind != Kind::Write {
                removed.puts += load.items;
            }

            if group.load.items == 0 {
                self.groups.pop_front();
                self.groups.shrink_after_peak();
            }
        }
        removed
    }

    /// Returns the number that the next item gets.
    #[inline]
    pub(super) const fn next(&self) -> u64 {
        self.next
    }

    /// Returns the number below which all items have ended.
    pub(super) fn oldest(&self) -> u64 {
        self.groups.front().map_or(self.next, |group| group.first)
    }

    /// Returns when the oldest item's group began, or `None` if no item is pending.
    pub(super) fn since(&self) -> Option<Instant> {
        self.groups.front().map(|group| group.since)
    }

    pub(super) const fn was_sent(&self, number: u64) -> bool {
        number < self.first_unsent
    }

    /// Returns how many pending items have a number of at least `start`.
    pub(super) fn count_from(&self, start: u64) -> usize {
        let groups = self.groups.iter().rev().take_while(|group| group.end() > start);
        groups.map(|group| (group.end() - start.max(group.first)) as usize).sum()
    }

    /// Returns how many of the oldest items belong to writes, were sent, and are below `end`.
    pub(super) fn sent_writes_below(&self, end: u64) -> usize {
        let end = end.min(self.first_unsent);
        let groups = self.groups.iter().take_while(|it| it.kind == Kind::Write && it.first < end);
        groups.map(|group| (group.end().min(end) - group.first) as usize).sum()
    }

    /// Returns whether one of the oldest `count` items belongs to a `write`.
    pub(super) fn has_write(&self, count: usize) -> bool {
        let mut earlier = 0;
        let mut groups = self.groups.iter().take_while(|group| {
            let is_included = earlier < count;
            earlier += group.load.items;
            is_included
        });
        groups.any(|group| group.kind == Kind::Write)
    }
}

impl<T> Group<T> {
    /// Moves the items from `number` on to a new group. They must be unsent.
    fn split_off(&mut self, number: u64) -> Self {
        let kept = (number - self.first) as usize;
        let items = self.load.items - kept;
        let unsent = self.unsent.split_off(self.unsent.len() - items);
        let weights = self.weights.split_off(kept.min(self.weights.len()));

        let load = Load { items, weight: weights.iter().map(|weight| *weight as u128).sum() };
        self.load = self.load.minus(load);
        let is_open = mem::take(&mut self.is_open);
        Self { is_open, first: number, load, unsent, weights, ..*self }
    }

    /// Returns the number after its last item.
    const fn end(&self) -> u64 {
        self.first + self.load.items as u64
    }

    fn weight(&self, index: usize) -> usize {
        self.weights.get(index).copied().unwrap_or(0)
    }

    /// Removes up to `count` items from the front, and returns their load.
    fn remove(&mut self, count: usize) -> Load {
        let items = count.min(self.load.items);
        let weights = self.weights.drain(..items.min(self.weights.len()));
        let load = Load { items, weight: weights.map(|weight| weight as u128).sum() };

        self.first += items as u64;
        self.load = self.load.minus(load);
        load
    }
}
