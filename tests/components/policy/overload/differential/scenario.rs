//! Draws callers, a service and one disturbance from a seed. Times are in seconds.
//!
//! Arrivals and work depend only on the seed, so two runs differ only by what the limiter does.

use std::ops::Range;

use super::dice::Dice;

/// The time of a usual call.
const UNIT: f64 = 0.2;
/// The time that a limiter gets to recover, once the disturbance is over.
const GRACE: f64 = 60.0;
const WARM_UP: f64 = 20.0;
const STEADY: f64 = 100.0;
const MAX_DEADLINE: f64 = 50.0 * UNIT;

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) limit: u32,
    pub(super) workers: u32,
    pub(super) classes: Vec<Class>,
    /// The shape of the log-normal latency.
    pub(super) sigma: f64,
    /// The fraction of calls that take a hundredth of the time.
    pub(super) quick: f64,
    /// The fraction of calls that never get a reply.
    pub(super) lost: f64,
    pub(super) finishes_abandoned: bool,
    pub(super) disturbance: Disturbance,
    pub(super) during: Range<f64>,
    /// How long the run goes on after the time to recover.
    pub(super) aftermath: f64,
    /// Whether a looping worker waits for a millisecond between its calls, in which the queue may empty.
    pub(super) pauses: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Class {
    pub(super) mean: f64,
    pub(super) deadline: Option<f64>,
    pub(super) arrivals: Arrivals,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Arrivals {
    /// This many a second, at random times.
    Open(f64),
    /// This many workers, which each make one call after another.
    Looping(u32),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Disturbance {
    /// Open arrivals are this many times as frequent.
    Rush(f64),
    /// No call gets a reply.
    Hang,
    /// Calls take this many times as long.
    SlowSpell(f64),
    /// Only this many workers are left. The others resume afterwards.
    LostWorkers(u32),
}

/// When a call arrives, relative to the disturbance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Phase {
    Before,
    During,
    After,
}

/// A disturbance whose strength has yet to be drawn.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Rush,
    Hang,
    SlowSpell,
    LostWorkers,
}

impl Scenario {
    pub(super) fn draw(seed: u64) -> Self {
        use Kind::{Hang, LostWorkers, Rush, SlowSpell};

        let mut dice = Dice::new(seed, 0);
        let limit = dice.pick(&[1, 2, 4, 4, 8, 8, 16, 32]);
        let permits = f64::from(limit);
        let count = dice.pick(&[1, 2, 2, 3, 3]);
        let load = dice.pick(&[0.2, 0.4, 0.6, 0.8]) / f64::from(count);
        let kind = dice.pick(&[Rush, Rush, Hang, Hang, SlowSpell, LostWorkers]);
        let lost = dice.pick(&[0.0, 0.0, 0.005, 0.02]);
        // Without a deadline, a lost reply would hold its permit forever.
        let always_replies = lost == 0.0 && kind != Hang;

        let mut open_load = 0.0;
        let class = |index| {
            let mean = UNIT * dice.pick(&[0.25, 1.0, 1.0, 1.0, 3.0]);
            let deadline = (UNIT * dice.pick(&[3.0, 5.0, 10.0, 25.0, 50.0])).max(3.0 * mean);
            // A rush needs a class with open arrivals.
            let is_looping = dice.fraction() < 0.4 && (index > 0 || kind != Rush);
            let is_endless = dice.fraction() < 0.25 && index > 0 && always_replies && is_looping;
            let arrivals = if is_looping {
                Arrivals::Looping((permits * dice.pick(&[0.5, 1.5, 3.0])).ceil() as u32)
            } else {
                let rate = load * permits / mean.max(UNIT / 2.0);
                open_load += rate * mean / permits;
                Arrivals::Open(rate)
            };
            Class { mean, deadline: (!is_endless).then_some(deadline), arrivals }
        };
        let classes = (0..count).map(class).collect();

        let disturbance = match kind {
            Rush => Disturbance::Rush(dice.pick(&[1.3, 2.0, 3.0]) / open_load),
            Hang => Disturbance::Hang,
            SlowSpell => Disturbance::SlowSpell(dice.pick(&[3.0, 8.0])),
            LostWorkers => Disturbance::LostWorkers(limit / 4),
        };
        let begin = WARM_UP + STEADY;
        let lengths: &[f64] = if kind == Rush { &[60.0, 120.0] } else { &[10.0, 30.0, 60.0] };
        Self {
            seed,
            limit,
            workers: limit * dice.pick(&[1, 1, 2]),
            classes,
            sigma: dice.pick(&[0.05, 0.3, 0.3, 0.6, 1.0, 1.5]),
            quick: dice.pick(&[0.0, 0.0, 0.0, 0.0, 0.4]),
            lost,
            finishes_abandoned: dice.pick(&[false, true]),
            disturbance,
            during: begin..begin + dice.pick(lengths),
            aftermath: STEADY,
            pauses: dice.pick(&[false, false, true]),
        }
    }

    pub(super) fn end(&self) -> f64 {
        self.during.end + GRACE + self.aftermath
    }

    /// The time of the arrival after the one at `now`.
    pub(super) fn next_arrival(&self, dice: &mut Dice, rate: f64, mut now: f64) -> f64 {
        let times = if let Disturbance::Rush(times) = self.disturbance { times } else { 1.0 };
        let mut gap = -dice.fraction().ln() / rate;
        for (until, times) in [(self.during.start, 1.0), (self.during.end, times)] {
            let room = (until - now).max(0.0) * times;
            if gap < room {
                return now + gap / times;
            }
            gap -= room;
            now = now.max(until);
        }
        now + gap
    }

    /// How long the call with this `number` takes if it starts `now`, or `None` if it gets no reply.
    pub(super) fn work(&self, class: usize, number: u64, now: f64) -> Option<f64> {
        let mut dice = Dice::new(self.seed, ((number + 1) << 8) | class as u64);
        let slowdown = match self.during.contains(&now).then_some(self.disturbance) {
            Some(Disturbance::Hang) => return None,
            Some(Disturbance::SlowSpell(times)) => times,
            _ => 1.0,
        };
        if dice.fraction() < self.lost {
            return None;
        }

        let work = self.classes[class].mean * dice.log_normal(self.sigma);
        let share = if dice.fraction() < self.quick { 0.01 } else { 1.0 };
        // Quick calls don't change the mean.
        Some(work * slowdown * share / (1.0 - 0.99 * self.quick))
    }

    /// The phase in which a call that arrives `at` this time counts, if any.
    pub(super) fn phase(&self, at: f64) -> Option<Phase> {
        // Later calls may run into the disturbance, or into the end.
        let phases = [
            (Phase::Before, WARM_UP..self.during.start - MAX_DEADLINE),
            (Phase::During, self.during.clone()),
            (Phase::After, self.during.end + GRACE..self.end() - MAX_DEADLINE),
        ];
        phases.into_iter().find_map(|(phase, times)| times.contains(&at).then_some(phase))
    }
}
