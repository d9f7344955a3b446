use std::time::Duration;

use crate::choice::{Chance, Choices, Stream};

/// Faults that the simulation injects. They can happen on every real runtime too, so correct code
/// must handle all of them.
///
/// # Panics
///
/// The setters panic if a probability is not between 0 and 1, or if a duration exceeds 365 days.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{Runtime, RuntimeExt};
/// use mtaio_sim::{Explore, Faults, Sim};
///
/// const HARSH: Faults = Faults::new()
///     .spurious_polls(0.1)
///     .late_timers(Duration::from_millis(5))
///     .wall_clock_jumps(Duration::from_mins(1));
///
/// Sim::explore(Explore::new().faults(HARSH), |rt| async move {
///     let start = rt.now();
///     rt.sleep(Duration::from_millis(100)).await;
///
///     // The timer may be late, but never early.
///     assert!((100..=105).contains(&(rt.now() - start).as_millis()));
/// });
/// ```
#[derive(Clone, Copy, Debug)]
#[doc(alias = "fault injection")]
#[doc(alias = "chaos")]
#[must_use = "faults do nothing until they are passed to `Explore::faults`"]
pub struct Faults {
    pub(crate) spurious_polls: Chance,
    pub(crate) late_timers: Duration,
    pub(crate) wall_clock_jumps: Duration,
}

/// The number of distinct delays and jumps. It is small to keep replays readable.
pub(crate) const GRADES: u64 = 1_000;

const YEAR: Duration = Duration::from_hours(365 * 24);

impl Faults {
    /// Returns a configuration with all faults disabled.
    pub const fn new() -> Self {
        let none = Duration::ZERO;
        Self { spurious_polls: Chance::NEVER, late_timers: none, wall_clock_jumps: none }
    }

    /// Sets the probability of a spurious poll: before the next runnable task, one that was not woken is polled.
    /// Futures must not assume that being polled means their event has happened. Default: 0.
    ///
    /// This happens only while something can run, so it does not hide a deadlock.
    pub const fn spurious_polls(mut self, probability: f64) -> Self {
        let Some(chance) = Chance::new(probability) else {
            panic!("`Faults::spurious_polls` was given an invalid probability, expected 0 to 1")
        };
        self.spurious_polls = chance;
        self
    }

    /// Makes each timer fire up to `most` after its deadline, as on real runtimes. Timers never fire early. A timer
    /// whose deadline has passed at its first poll is ready immediately. Default: zero.
    pub const fn late_timers(mut self, most: Duration) -> Self {
        assert!(
            most.as_secs() <= YEAR.as_secs(),
            "`Faults::late_timers` was given more than 365 days"
        );
        self.late_timers = most;
        self
    }

    /// Makes the wall clock jump from time to time, by up to `most` forwards or backwards.
    /// [`now`](mtaio_runtime::Runtime::now) never jumps. Default: zero.
    pub const fn wall_clock_jumps(mut self, most: Duration) -> Self {
        assert!(
            most.as_secs() <= YEAR.as_secs(),
            "`Faults::wall_clock_jumps` was given more than 365 days"
        );
        self.wall_clock_jumps = most;
        self
    }

    /// The position of the task, among `waiting` ones, that is polled without a wakeup, if any.
    pub(crate) fn spurious_poll(&self, choices: &mut Choices, waiting: usize) -> Option<usize> {
        let chance = self.spurious_polls;
        let chosen = choices.decide(Stream::Spurious, waiting as u64 + 1, |generator| {
            if chance.hits(generator) { 1 + generator.below(waiting as u64) } else { 0 }
        });
        chosen.checked_sub(1).map(|position| position as usize)
    }

    /// The delay of a timer after its deadline.
    pub(crate) fn lateness(&self, choices: &mut Choices) -> Duration {
        if self.late_timers.is_zero() {
            return Duration::ZERO;
        }
        graded(self.late_timers, choices.choose(Stream::Lateness, GRADES + 1))
    }

    /// The wall clock's new offset, and whether the clock is behind. `None` if it does not jump
    /// now.
    pub(crate) fn jump(&self, choices: &mut Choices) -> Option<(Duration, bool)> {
        if self.wall_clock_jumps.is_zero() {
            return None;
        }
        let chosen = choices.decide(Stream::WallClock, 2 * GRADES + 1, |generator| {
            if generator.below(8) == 0 { generator.below(2 * GRADES + 1) } else { 0 }
        });
        let step = chosen.checked_sub(1)?;
        Some((graded(self.wall_clock_jumps, 1 + step / 2), step % 2 == 0))
    }
}

impl Default for Faults {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns `grade / 1000` of `most`. The result is at least 1 ns unless `grade` is 0.
pub(crate) fn graded(most: Duration, grade: u64) -> Duration {
    let nanos = most.as_nanos() * u128::from(grade) / u128::from(GRADES);
    let nanos = nanos.max(u128::from(grade > 0));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}
