//! A dip halves the load, to measure the latency without a queue.
//!
//! With a smaller cut, other clients would keep the queue filled, and all would take it for the
//! baseline. This file decides when a dip ends and why. `latency.rs` acts on that.

use super::reading::{PRECISE, ROUGH, Reading};
use super::window::Latency;

/// If halving the load takes the latency below this fraction, there may still be a queue.
const STILL_QUEUED: f64 = 0.65;

/// If it leaves the latency above this fraction, there was hardly a queue.
const NOT_QUEUED: f64 = 0.75;

/// If the limit had room, a dip that ends below this fraction of its load has cut too deep.
const DEEP_CUT: f64 = 0.6;

/// If the limit had room, a rise to this multiple of the baseline is sudden.
const SUDDEN_RISE: f64 = 2.0;

/// The standard errors by which a latency may be off by luck.
const LUCK: f64 = 2.0;

/// A dip finds a capacity of at most this multiple of the load that it began with.
const MAX_GAIN: f64 = 2.0;

#[derive(Clone, Copy)]
pub(super) struct Dip {
    /// The latency before the last halving.
    pub(super) before: Latency,
    /// The load before the first halving.
    pub(super) load: f64,
    /// The highest throughput since then, in weight per nanosecond.
    throughput: f64,
    onset: Onset,
    /// Whether a latency that stays high needs another halving as proof. False after the second
    /// halving, or if the dip was postponed for as long as allowed.
    pub(super) needs_second_halving: bool,
    /// Whether a poor first baseline could explain the high latency just as well as a queue.
    pub(super) may_be_false_alarm: bool,
}

/// What came before a dip.
#[derive(Clone, Copy, PartialEq)]
enum Onset {
    /// The limit had no room to spare. Such a service is better off with precise readings and small
    /// steps, because each overshoot costs another dip.
    Saturated,
    /// The limit had room to spare shortly before.
    Gradual,
    /// The limit had room, and the latency [rose suddenly](SUDDEN_RISE). Our own growth hasn't
    /// caused that rise, so it gives no reason to suspect a queue in the baseline.
    Sudden,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    KeepMeasuring,
    HalveAgain,
    End(Ending),
}

/// Why a dip has ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::limit) enum Ending {
    /// Halving the load hardly changed the latency, so the first baseline was too low.
    FalseAlarm,
    /// The limit holds nobody back, so it can't be what has lowered the latency.
    LimitUnused,
    /// The latency is back at the baseline after a sudden rise. A precise reading or another
    /// halving would take minutes if the calls are few and slow.
    RiseHasPassed,
    /// The latency has stopped falling, and is within the tolerance.
    QueueHasDrained,
    /// The latency has stopped falling and is still high, so it becomes the baseline.
    CallsAreSlower,
}

impl Dip {
    /// Begins a dip after this `reading`.
    pub(super) fn new(reading: &Reading, had_room: bool) -> Self {
        let before = latency_without_bad_luck(reading);
        let onset = match had_room {
            false => Onset::Saturated,
            true if before.mean > SUDDEN_RISE * reading.baseline.mean => Onset::Sudden,
            true => Onset::Gradual,
        };
        Self {
            before,
            load: reading.load,
            throughput: reading.load / before.mean,
            onset,
            needs_second_halving: true,
            may_be_false_alarm: false,
        }
    }

    /// Decides what a `reading` during the dip means. `can_halve` is false at the minimum limit.
    pub(super) fn judge(&self, reading: &Reading, can_halve: bool) -> Verdict {
        if !reading.is_within(ROUGH) {
            return Verdict::KeepMeasuring;
        }

        let remaining = reading.latency.mean / self.before.mean;
        if self.may_be_false_alarm && remaining * (1.0 - reading.error) > NOT_QUEUED {
            return Verdict::End(Ending::FalseAlarm);
        }
        if !reading.holds_back() {
            return Verdict::End(Ending::LimitUnused);
        }
        if self.onset == Onset::Sudden && reading.is_back_at_baseline() {
            return Verdict::End(Ending::RiseHasPassed);
        }

        let is_clearly_queued =
            reading.is_clearly_high() && remaining * (1.0 + LUCK * reading.error) < STILL_QUEUED;
        if !(reading.is_within(PRECISE) || can_halve && is_clearly_queued) {
            return Verdict::KeepMeasuring;
        }

        // The queue may be other clients', so halve twice before accepting a much higher baseline.
        let needs_proof = self.needs_second_halving && reading.is_clearly_high();
        let has_fallen = remaining < STILL_QUEUED && !reading.is_censored;
        if can_halve && (has_fallen || reading.is_low() || needs_proof) {
            Verdict::HalveAgain
        } else if reading.is_high() {
            Verdict::End(Ending::CallsAreSlower)
        } else {
            Verdict::End(Ending::QueueHasDrained)
        }
    }

    /// Returns the dip after another halving, which follows this `reading`.
    pub(super) fn deepened(self, reading: &Reading) -> Self {
        let before = latency_without_bad_luck(reading);
        Self {
            before,
            throughput: self.throughput.max(reading.load / before.mean),
            needs_second_halving: false,
            may_be_false_alarm: false,
            ..self
        }
    }

    /// Little's law: the capacity is the highest throughput times the latency without a queue.
    pub(super) fn capacity(&self, last: &Reading, baseline: Latency) -> f64 {
        let throughput = self.throughput.max(last.load / last.latency.mean);
        (throughput * baseline.mean).min(MAX_GAIN * self.load)
    }

    /// Whether the service now completes more calls than at any earlier point of the dip. Draining a
    /// queue can't cause that, so the calls themselves have become faster.
    pub(super) fn has_throughput_risen(&self, reading: &Reading) -> bool {
        reading.load / reading.latency.mean > self.throughput
    }

    /// Whether `limit` is suspiciously low. The latency may have fallen because a slowdown has
    /// ended, which makes the capacity look too low.
    pub(super) fn has_cut_too_deep(&self, limit: f64) -> bool {
        self.onset != Onset::Saturated && limit < DEEP_CUT * self.load
    }
}

/// A window that ended early because it looked slow has probably been unlucky.
fn latency_without_bad_luck(reading: &Reading) -> Latency {
    let bad_luck = LUCK * (reading.error - PRECISE).max(0.0);
    reading.latency.times(1.0 / (1.0 + bad_luck))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mtaio_runtime::Instant;

    use super::super::window::{Load, Window};
    use super::Ending::{CallsAreSlower, FalseAlarm, LimitUnused, QueueHasDrained, RiseHasPassed};
    use super::Verdict::{End, HalveAgain, KeepMeasuring};
    use super::{Dip, Latency, Reading};

    const LIMIT: u32 = 20;

    /// With the baseline's spread of 1, these numbers of calls give errors of 20, 10 and 2 %.
    const FEW: u32 = 25;
    const SOME: u32 = 100;
    const MANY: u32 = 2_500;

    /// A full limit, whose calls take `millis` each. The baseline is 100 ms.
    fn reading(millis: u64, calls: u32) -> Reading {
        let mut window = Window::new(Instant::ZERO);
        let end = Instant::ZERO.saturating_add(Duration::from_millis(millis));
        for _ in 0..calls {
            window.add(Instant::ZERO, end, Load { in_use: LIMIT.into(), weight: 1 });
        }
        let baseline = Latency { mean: 100e6, spread: 1.0, calls: MANY.into() };
        Reading::new(&window, baseline, LIMIT, 1.2)
    }

    fn with(mut reading: Reading, change: fn(&mut Reading)) -> Reading {
        change(&mut reading);
        reading
    }

    #[test]
    fn each_reading_gets_its_verdict() {
        let saturated = |millis| Dip::new(&reading(millis, MANY), false);
        let with_room = |millis| Dip::new(&reading(millis, MANY), true);
        let doubtful = |millis| Dip { may_be_false_alarm: true, ..saturated(millis) };
        let halved_twice = |millis| doubtful(400).deepened(&reading(millis, MANY));
        let unused = |millis, calls| with(reading(millis, calls), |it| it.load = 10.0);
        let censored = |millis, calls| with(reading(millis, calls), |it| it.is_censored = true);

        // The dip with the latency before it, the reading during it, and the verdict.
        let table = [
            ("too few calls for any ending", with_room(300), unused(100, FEW), KeepMeasuring),
            ("a poor baseline", doubtful(150), reading(150, SOME), End(FalseAlarm)),
            ("a doubt that is resolved", doubtful(150), reading(100, MANY), End(QueueHasDrained)),
            ("the demand has fallen", saturated(300), unused(300, SOME), End(LimitUnused)),
            ("a sudden rise is over", with_room(300), reading(100, SOME), End(RiseHasPassed)),
            ("the rise was gradual", with_room(150), reading(100, SOME), KeepMeasuring),
            ("the limit had no room", saturated(300), reading(100, SOME), KeepMeasuring),
            ("slow calls are missing", with_room(300), censored(100, SOME), KeepMeasuring),
            ("a long queue", saturated(600), reading(300, SOME), HalveAgain),
            ("the latency has halved", saturated(200), reading(100, MANY), HalveAgain),
            (
                "only quick calls are left",
                saturated(200),
                censored(100, MANY),
                End(QueueHasDrained),
            ),
            ("the baseline was too high", saturated(100), reading(80, MANY), HalveAgain),
            ("a short queue is gone", saturated(130), reading(100, MANY), End(QueueHasDrained)),
            ("one halving had no effect", saturated(300), reading(300, MANY), HalveAgain),
            ("nor had the second", halved_twice(300), reading(300, MANY), End(CallsAreSlower)),
        ];
        for (case, dip, reading, expected) in table {
            assert_eq!(dip.judge(&reading, true), expected, "{case}");
        }
    }

    #[test]
    fn a_dip_at_the_minimum_limit_ends_with_its_first_precise_reading() {
        let dip = Dip::new(&reading(600, MANY), false);
        assert_eq!(dip.judge(&reading(300, SOME), false), KeepMeasuring);
        assert_eq!(dip.judge(&reading(300, MANY), false), End(CallsAreSlower));
        assert_eq!(dip.judge(&reading(100, MANY), false), End(QueueHasDrained));
    }
}
