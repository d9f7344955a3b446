//! Extrapolates the system's clock with the processor's time-stamp counter.
//!
//! Each thread reads the system's clock about once a millisecond, and uses the counter in between.
//! Threads share nothing, and nothing is calibrated in advance. If the counter jumps, as after a
//! suspend or a migration, the next read finds it outside the window and asks the system. The
//! counter is trusted again once two consecutive windows agree on its rate.
//!
//! The alternatives are worse: quanta can block for 200 ms while it calibrates, and the kernel's
//! coarse clock lags by up to 10 ms.
//!
//! # Accuracy
//!
//! At the slowest counter that is accepted, 1 GHz, a window lasts 2.1 ms. An estimate is behind by:
//!
//! | cause | least | most |
//! | --- | --- | --- |
//! | the gap between the anchor's two readings | 0 | 2.1 µs |
//! | the error that those gaps cause in the rate | -2.1 µs | 2.1 µs |
//! | the margin that is taken off the rate | 4.1 µs | 4.1 µs |
//!
//! The last two grow from zero during the window. The sum leaves room below `MAX_LAG` for the 500
//! parts per million by which NTP adjusts a clock. A greater disagreement between the counter and
//! the clock that stays inside the window can't be seen, and lasts until the window ends.

use std::arch::x86_64::__cpuid;
use std::cell::Cell;
use std::sync::LazyLock;

use mtaio_runtime::Instant;
use safe_arch::read_timestamp_counter;

/// For how many counts an anchor is used: 1 ms at 2 GHz.
const WINDOW: u64 = 1 << 21;

/// If reading the system's clock takes this many counts, the thread was interrupted.
const MAX_GAP: u64 = WINDOW / 1_024;

/// The number of fractional bits in a rate.
const RATE_BITS: u32 = 24;

/// One nanosecond per count. With a slower counter, a window would last too long.
const MAX_RATE: u64 = 1 << RATE_BITS;

/// Whether the counter runs at one rate in all power states.
static IS_INVARIANT: LazyLock<bool> = LazyLock::new(|| {
    const POWER_MANAGEMENT: u32 = 0x8000_0007;
    const INVARIANT_TSC: u32 = 1 << 8;
    let last_leaf = __cpuid(0x8000_0000).eax;
    last_leaf >= POWER_MANAGEMENT && __cpuid(POWER_MANAGEMENT).edx & INVARIANT_TSC != 0
});

thread_local! {
    static ANCHOR: Cell<Anchor> = const { Cell::new(Anchor::NONE) };
}

/// Returns an estimate of `system()`, which it calls only if it has to.
#[inline]
pub(super) fn now(system: impl Fn() -> Instant) -> Instant {
    let count = read_timestamp_counter();
    ANCHOR.get().estimate(count).unwrap_or_else(|| renew(count, &system))
}

#[cold]
fn renew(before: u64, system: &dyn Fn() -> Instant) -> Instant {
    let now = system();
    if *IS_INVARIANT {
        ANCHOR.set(ANCHOR.get().next(before, now, read_timestamp_counter()));
    }
    now
}

/// A reading of the system's clock, and of the counter just after it.
#[derive(Clone, Copy)]
struct Anchor {
    time: Instant,
    count: u64,
    /// Nanoseconds per count since the previous anchor, less a margin so that no estimate is ahead.
    rate: u64,
    /// Whether the previous anchor found the same rate.
    is_steady: bool,
}

impl Anchor {
    const NONE: Self = Self { time: Instant::ZERO, count: 0, rate: 0, is_steady: false };

    /// Returns the time at which the counter shows `count`, if this anchor can tell.
    #[inline]
    fn estimate(self, count: u64) -> Option<Instant> {
        let counts = count.wrapping_sub(self.count);
        let nanos = || self.time.as_nanos() + ((counts * self.rate) >> RATE_BITS);
        (self.is_steady && counts < WINDOW).then(|| Instant::from_nanos(nanos()))
    }

    /// Returns the anchor to use after the clock showed `time` between the counts `before` and
    /// `count`.
    fn next(self, before: u64, time: Instant, count: u64) -> Self {
        let counts = count.wrapping_sub(self.count);
        if counts < WINDOW || count.wrapping_sub(before) >= MAX_GAP {
            return self;
        }

        let measured = ((time - self.time).as_nanos() << RATE_BITS) / u128::from(counts);
        let rate = u64::try_from(measured - measured / 512).unwrap_or(u64::MAX);
        let is_steady = rate <= MAX_RATE && rate.abs_diff(self.rate) < rate / 1_024;
        Self { time, count, rate, is_steady }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::MAX_LAG;

    /// A clock and a counter that a test moves.
    struct Machine {
        anchor: Anchor,
        nanos: u64,
        megahertz: u64,
        /// The sum of the counter's jumps.
        offset: u64,
        system_reads: u32,
    }

    impl Machine {
        const READS: u32 = 20_000;

        fn new(megahertz: u64) -> Self {
            Self { anchor: Anchor::NONE, nanos: 1 << 40, megahertz, offset: 7, system_reads: 0 }
        }

        fn count(&self) -> u64 {
            (self.nanos * self.megahertz / 1_000).wrapping_add(self.offset)
        }

        /// Reads the time once a microsecond, and checks each result. Every other read of the
        /// system's clock is followed by a delay of `gap` nanoseconds.
        #[track_caller]
        fn run(&mut self, gap: u64) {
            self.system_reads = 0;
            for _ in 0..Self::READS {
                self.nanos += 1_000;
                let exact = Instant::from_nanos(self.nanos);
                let before = self.count();

                if let Some(estimate) = self.anchor.estimate(before) {
                    let is_close = estimate <= exact && exact <= estimate + MAX_LAG;
                    assert!(is_close, "{estimate:?} at {exact:?} and {} MHz", self.megahertz);
                } else {
                    self.system_reads += 1;
                    self.nanos += gap * u64::from(self.system_reads % 2);
                    self.anchor = self.anchor.next(before, exact, self.count());
                }
            }
        }
    }

    #[test]
    fn a_steady_counter_replaces_the_system_unless_it_is_slow() {
        for (megahertz, is_used) in [(24, false), (500, false), (1_000, true), (5_500, true)] {
            let mut machine = Machine::new(megahertz);
            for _ in 0..20 {
                machine.run(0);
            }

            let expected = if is_used { 1..=60 } else { Machine::READS..=Machine::READS };
            assert!(expected.contains(&machine.system_reads), "at {megahertz} MHz");
        }
    }

    #[test]
    fn an_interrupted_read_of_the_system_causes_no_error() {
        for megahertz in [1_000, 3_000] {
            for gap in [30, 600, 2_000, 20_000, 5_000_000] {
                Machine::new(megahertz).run(gap);
            }
        }
    }

    #[test]
    fn a_counter_that_jumps_is_ignored_until_it_is_steady_again() {
        for (event, counts, nanos) in [
            ("the process is stopped", 0, 1 << 33),
            ("the counter runs during a suspend", 1 << 40, 0),
            ("it is reset", -(3 << 40), 1 << 20),
            ("it is a window ahead on another core", WINDOW.cast_signed(), 0),
            ("it is a window behind on another core", -WINDOW.cast_signed(), 0),
            ("it has an unrelated value on another host", i64::MIN, 1 << 30),
        ] {
            let mut machine = Machine::new(3_000);
            machine.run(0);

            machine.offset = machine.offset.wrapping_add_signed(counts);
            machine.nanos += nanos;
            machine.run(0);

            machine.run(0);
            assert!(machine.system_reads < 60, "after {event}");
        }
    }

    #[test]
    fn a_counter_that_changes_its_rate_is_measured_again() {
        for megahertz in [2_000, 4_000] {
            let mut machine = Machine::new(3_000);
            machine.run(0);

            machine.megahertz = megahertz;
            machine.run(0);

            machine.run(0);
            assert!(machine.system_reads < 60, "at {megahertz} MHz");
        }
    }
}
