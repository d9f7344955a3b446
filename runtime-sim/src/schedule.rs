use std::collections::VecDeque;

use crate::choice::SplitMix64;

/// The order in which runnable tasks are polled.
///
/// # Examples
///
/// ```
/// use mtaio_sim::{Explore, Schedule, Sim};
///
/// // Finds bugs that need a few task switches at exactly the right places.
/// Sim::explore(Explore::new().schedule(Schedule::Pct(3)), |_rt| async { /* the scenario */ });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(alias = "scheduler")]
#[non_exhaustive]
pub enum Schedule {
    /// Picks a task uniformly at random. It is fair: every task runs eventually. This finds
    /// most bugs.
    #[default]
    Random,
    /// First in, first out, as most single-threaded executors do. All seeds then have the same
    /// order; only random bits and faults differ.
    Fifo,
    /// Last in, first out. It is unfair: two tasks that wake each other starve the rest.
    Lifo,
    /// Probabilistic concurrency testing (PCT): the task with the highest priority runs. Each task
    /// starts with a random priority. At `depth - 1` random points the running task drops to the
    /// lowest priority, and so does a task that yields.
    ///
    /// The depth is the number of ordering constraints that the bug needs: 1 to 64, usually 2 or 3.
    /// The schedule is as unfair as [`Lifo`](Self::Lifo), except for tasks that yield.
    ///
    /// Source: Burckhardt, Kothari, Musuvathi and Nagarakatte, "A randomized scheduler with
    /// probabilistic guarantees of finding bugs", ASPLOS 2010.
    #[doc(alias = "probabilistic concurrency testing")]
    Pct(u32),
}

/// Picks tasks in the order of a [`Schedule`].
pub(crate) struct Picker {
    schedule: Schedule,
    pct: Pct,
}

/// The state of [`Schedule::Pct`].
#[derive(Default)]
struct Pct {
    /// Priorities by slot. The highest one runs; 0 means none yet.
    priorities: Vec<u64>,
    /// The steps at which the next task to be picked drops to the lowest priority.
    changes: Vec<u64>,
    picks: u64,
    /// The lowest priority given so far.
    lowest: u64,
}

/// Initial priorities are above this value, and lowered priorities are below it.
const MIDDLE: u64 = 1 << 63;

impl Picker {
    pub(crate) fn new(schedule: Schedule) -> Self {
        Self { schedule, pct: Pct { lowest: MIDDLE, ..Pct::default() } }
    }

    /// Picks a task to run, by its position in `ready`.
    pub(crate) fn pick(&mut self, ready: &VecDeque<usize>, generator: &mut SplitMix64) -> u64 {
        match self.schedule {
            Schedule::Random => generator.below(ready.len() as u64),
            Schedule::Fifo => 0,
            Schedule::Lifo => ready.len() as u64 - 1,
            Schedule::Pct(depth) => self.pct.pick(depth, ready, generator),
        }
    }

    /// The task in `slot` yielded, so others should run first.
    pub(crate) fn yielded(&mut self, slot: usize) {
        if let Schedule::Pct(_) = self.schedule {
            self.pct.fall(slot);
        }
    }

    /// The task in `slot` has ended. The next task in that slot gets a new priority.
    pub(crate) fn ended(&mut self, slot: usize) {
        if let Some(priority) = self.pct.priorities.get_mut(slot) {
            *priority = 0;
        }
    }
}

impl Pct {
    fn pick(&mut self, depth: u32, ready: &VecDeque<usize>, generator: &mut SplitMix64) -> u64 {
        if self.picks == 0 {
            // The length of the run is unknown, so each order of magnitude is equally likely.
            let mut point = || {
                let scale = 1 << generator.below(13);
                scale + generator.below(scale)
            };
            self.changes = (1..depth).map(|_| point()).collect();
        }
        self.picks += 1;
        for &slot in ready {
            if *self.priority(slot) == 0 {
                *self.priority(slot) = MIDDLE | generator.next();
            }
        }
        if self.changes.contains(&self.picks) {
            let first = ready[self.highest(ready)];
            self.fall(first);
        }
        self.highest(ready) as u64
    }

    fn highest(&self, ready: &VecDeque<usize>) -> usize {
        let best = ready.iter().enumerate().max_by_key(|&(_, &slot)| self.priorities[slot]);
        best.map_or(0, |(position, _)| position)
    }

    fn fall(&mut self, slot: usize) {
        self.lowest -= 1;
        *self.priority(slot) = self.lowest;
    }

    fn priority(&mut self, slot: usize) -> &mut u64 {
        if slot >= self.priorities.len() {
            self.priorities.resize(slot + 1, 0);
        }
        &mut self.priorities[slot]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picks(schedule: Schedule, seed: u64) -> Vec<u64> {
        let (mut picker, mut generator) = (Picker::new(schedule), SplitMix64::new(seed));
        let ready = VecDeque::from([4, 1, 3]);
        (0..20).map(|_| picker.pick(&ready, &mut generator)).collect()
    }

    #[test]
    fn priorities_change_only_at_change_points() {
        let changes = |depth| {
            let all = (0..100).map(|seed| picks(Schedule::Pct(depth), seed));
            all.filter(|picks| picks.iter().any(|pick| *pick != picks[0])).count()
        };
        assert_eq!(changes(1), 0);
        // Roughly 4 in 13 change points fall between picks 2 and 20.
        assert!((15..60).contains(&changes(2)));
    }

    #[test]
    fn a_task_that_yields_has_the_lowest_priority_until_it_ends() {
        let (mut picker, mut generator) = (Picker::new(Schedule::Pct(1)), SplitMix64::new(5));
        let ready = VecDeque::from([0, 1]);
        let first = picker.pick(&ready, &mut generator);
        picker.yielded(ready[first as usize]);
        assert_ne!(picker.pick(&ready, &mut generator), first);
        picker.yielded(ready[1 - first as usize]);
        assert_eq!(picker.pick(&ready, &mut generator), first);
        picker.ended(1 - first as usize);
        assert_ne!(
            picker.pick(&ready, &mut generator),
            first,
            "a new task should have a higher priority than one that yielded"
        );
    }
}
