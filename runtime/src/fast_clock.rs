use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use crate::Instant;

/// A clock that reads the processor's time-stamp counter and follows a reference clock. It is meant for adapters that
/// offer a cheaper `now`.
///
/// It never goes backwards, on any thread, and advances in steps of a microsecond or more. After every 100 ms of use it
/// is compared with the reference: if it fell behind, it steps forward; if it ran ahead, it runs slower until the
/// reference has caught up. Between two comparisons it drifts by less than a microsecond, because the counter's rate is
/// known to a few parts in a million.
///
/// The `quanta` crate calibrates the counter. On a processor without a reliable counter, `quanta` reads the system's
/// clock instead.
///
/// # Examples
///
/// ```
/// use mtaio_runtime::{FastClock, Instant};
///
/// let system = || Instant::from_std(std::time::Instant::now());
/// let clock = FastClock::new(system);
///
/// let start = clock.now(system);
/// assert!(clock.now(system) >= start);
/// ```
#[doc(alias = "TSC")]
#[doc(alias = "rdtsc")]
pub struct FastClock {
    counter: quanta::Clock,
    /// The sequence number of a seqlock. It is odd while the fields below are being updated, which makes readers retry.
    version: AtomicU64,
    /// The counter value at the last comparison, and the corresponding time.
    base_count: AtomicU64,
    base_nanos: AtomicU64,
    /// Nanoseconds per count, in units of 2^-32: `true_rate`, or less to let the reference catch
    /// up.
    rate: AtomicU64,
    true_rate: u64,
    /// Counts between two comparisons.
    period: u64,
    /// The latest time returned so far. The raw counter can appear to go backwards across threads: two CPUs' counters
    /// may differ slightly, and a read may be reordered before the instructions that take a lock.
    returned: AtomicU64,
}

impl FastClock {
    /// Creates a clock that starts at the reference's time. The first one in a process takes some
    /// time, because the counter is calibrated.
    pub fn new(reference: impl Fn() -> Instant) -> Self {
        static RATE: OnceLock<u64> = OnceLock::new();

        let counter = quanta::Clock::new();
        #[expect(clippy::disallowed_methods, reason = "`reference` may be coarse, or paused")]
        let system = || Instant::from_std(std::time::Instant::now());
        let rate = *RATE.get_or_init(|| checked_rate(&counter, system));
        Self::of(counter, rate, reference)
    }

    fn of(counter: quanta::Clock, rate: u64, reference: impl Fn() -> Instant) -> Self {
        let clock = Self {
            version: AtomicU64::new(0),
            base_count: AtomicU64::new(0),
            base_nanos: AtomicU64::new(0),
            rate: AtomicU64::new(rate),
            true_rate: rate,
            period: counts(PERIOD, rate),
            returned: AtomicU64::new(0),
            counter,
        };
        let (nanos, count) = sample(&clock.counter, rate, reference);
        clock.base_count.store(count, Ordering::Relaxed);
        clock.base_nanos.store(nanos, Ordering::Relaxed);
        clock
    }

    /// Returns the current time. Reads `reference` only when the next comparison is due.
    #[inline]
    pub fn now(&self, reference: impl Fn() -> Instant) -> Instant {
        loop {
            let version = self.version.load(Ordering::Acquire);
            let count = self.counter.raw();
            let elapsed = self.since(self.base_count.load(Ordering::Relaxed), count);
            let base = self.base_nanos.load(Ordering::Relaxed);
            let rate = self.rate.load(Ordering::Relaxed);
            // The result fits in 64 bits whenever less than one period has elapsed.
            let since = (u128::from(elapsed) * u128::from(rate)) >> 32;
            let nanos = base.saturating_add(since as u64);
            fence(Ordering::Acquire);
            let stable =
                version.is_multiple_of(2) && self.version.load(Ordering::Relaxed) == version;
            if stable && elapsed < self.period {
                return Instant::from_nanos(self.advance(nanos));
            }
            if stable {
                self.compare(version, &reference);
            } else {
                std::hint::spin_loop();
            }
        }
    }

    /// Returns the time to report when the counter says `nanos`.
    #[inline]
    fn advance(&self, nanos: u64) -> u64 {
        let returned = self.returned.load(Ordering::Relaxed);
        if nanos.saturating_sub(returned) < STEP {
            return returned;
        }
        self.returned.fetch_max(nanos, Ordering::Relaxed).max(nanos)
    }

    /// Compares the counter with the reference, unless another thread is doing so.
    #[cold]
    #[inline(never)]
    fn compare(&self, version: u64, reference: impl Fn() -> Instant) {
        let (reference, sampled) = sample(&self.counter, self.true_rate, reference);
        let claimed = self.version.compare_exchange(
            version,
            version + 1,
            Ordering::Acquire,
            Ordering::Relaxed,
        );
        if claimed.is_err() {
            return;
        }
        fence(Ordering::Release);
        let count = self.counter.raw();
        let reference = reference + scale(count.saturating_sub(sampled), self.true_rate);
        let elapsed = self.since(self.base_count.load(Ordering::Relaxed), count);
        // Readers never extrapolate beyond one period, so none has returned a time later than this.
        let latest = self.base_nanos.load(Ordering::Relaxed)
            + scale(elapsed.min(self.period), self.rate.load(Ordering::Relaxed));
        // If the clock is ahead, slow it down so that the reference catches up within the next period, but never below
        // half speed.
        let ahead = latest.saturating_sub(reference).min(PERIOD / 2);
        let rate = self.true_rate - self.true_rate / PERIOD.div_ceil(ahead.max(1));
        self.base_count.store(count, Ordering::Relaxed);
        self.base_nanos.store(latest.max(reference), Ordering::Relaxed);
        self.rate.store(if ahead == 0 { self.true_rate } else { rate }, Ordering::Relaxed);
        self.version.store(version + 2, Ordering::Release);
    }

    /// Returns the number of ticks from `base` to `count`. Two CPUs' counters may differ slightly, so a `count` just
    /// below `base` means that no time has passed. A `count` far below it means that the counter was reset, for example
    /// by a suspend or a migration, and a comparison is due.
    const fn since(&self, base: u64, count: u64) -> u64 {
        match count.checked_sub(base) {
            Some(elapsed) => elapsed,
            None if base - count < self.period => 0,
            None => u64::MAX,
        }
    }
}

/// Returns the rate that `quanta` has calibrated, unless a short measurement against the system's
/// clock contradicts it. If the thread stalls during the calibration, `quanta` runs out of time and
/// keeps a default rate, which can be off by half.
fn checked_rate(counter: &quanta::Clock, system: impl Fn() -> Instant) -> u64 {
    let calibrated = fixed(counter.delta_as_nanos(0, RATE_SAMPLE).max(1), RATE_SAMPLE);

    let (start, first) = sample(counter, calibrated, &system);
    while system().as_nanos() < start + CHECK_TIME {
        std::hint::spin_loop();
    }
    let (end, last) = sample(counter, calibrated, &system);
    if last <= first {
        return calibrated;
    }

    let measured = fixed(end - start, last - first);
    let is_plausible = calibrated.abs_diff(measured) <= measured / 50;
    if is_plausible { calibrated } else { measured }
}

/// Reads the reference and the counter together. Reads them again if the thread was interrupted in
/// between.
fn sample(counter: &quanta::Clock, rate: u64, reference: impl Fn() -> Instant) -> (u64, u64) {
    let mut tries = 4;
    loop {
        let before = counter.raw();
        let nanos = reference().as_nanos();
        let after = counter.raw();
        tries -= 1;
        if tries == 0 || scale(after.saturating_sub(before), rate) < INTERRUPTED {
            return (nanos, after);
        }
    }
}

/// Nanoseconds between two comparisons with the reference.
const PERIOD: u64 = 100_000_000;

/// The clock's resolution, in nanoseconds. Each step writes to memory that all CPUs share, so steps should be
/// infrequent.
const STEP: u64 = 1_000;

/// If reading the reference takes longer than this many nanoseconds, the thread was interrupted.
const INTERRUPTED: u64 = 10_000;

/// For how many nanoseconds the calibration is checked. That is enough to find an error of 2 %.
const CHECK_TIME: u64 = 100 * INTERRUPTED;

/// The number of counter ticks used to compute the rate that `quanta` has calibrated.
const RATE_SAMPLE: u64 = 1 << 40;

fn fixed(nanos: u64, counts: u64) -> u64 {
    let rate = (u128::from(nanos) << 32) / u128::from(counts);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

fn scale(counts: u64, rate: u64) -> u64 {
    let nanos = (u128::from(counts) * u128::from(rate)) >> 32;
    u64::try_from(nanos).unwrap_or(u64::MAX)
}

fn counts(nanos: u64, rate: u64) -> u64 {
    let counts = (u128::from(nanos) << 32) / u128::from(rate.max(1));
    u64::try_from(counts).unwrap_or(u64::MAX)
}

impl fmt::Debug for FastClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FastClock").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// The rate of a mock counter: one nanosecond per count.
    const ONE_TO_ONE: u64 = 1 << 32;

    #[test]
    fn a_wrong_calibration_is_replaced_and_a_right_one_is_kept() {
        for (counts_per_micro, expected) in
            [(1_001, ONE_TO_ONE), (2_000, ONE_TO_ONE / 2), (500, ONE_TO_ONE * 2), (0, ONE_TO_ONE)]
        {
            let (counter, processor) = quanta::Clock::mock();
            let time = AtomicU64::new(0);
            let system = || {
                processor.increment::<u64>(counts_per_micro);
                Instant::from_nanos(time.fetch_add(1_000, Ordering::Relaxed))
            };
            assert_eq!(checked_rate(&counter, system), expected, "{counts_per_micro}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "compares with the real clock")]
    fn follows_its_reference_and_never_goes_back() {
        let reference = || Instant::from_std(std::time::Instant::now());
        let clock = FastClock::new(reference);
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let end = reference() + Duration::from_millis(350);
                    let mut last = clock.now(reference);
                    while last < end {
                        let now = clock.now(reference);
                        assert!(now >= last, "went back from {last:?} to {now:?}");
                        last = now;
                    }
                });
            }
        });
        let (before, ours, after) = (reference(), clock.now(reference), reference());
        let apart = (before - ours).max(ours - after);
        assert!(apart < Duration::from_millis(20), "the clocks are {apart:?} apart");
    }

    #[test]
    fn follows_its_reference_after_the_counter_was_reset() {
        let (counter, processor) = quanta::Clock::mock();
        processor.increment(1_000 * PERIOD);
        let time = AtomicU64::new(1_000);
        let reference = || Instant::from_nanos(time.load(Ordering::Relaxed));
        let clock = FastClock::of(counter, ONE_TO_ONE, reference);
        let before = clock.now(reference);
        // Reading from a CPU whose counter is slightly behind must not change the time.
        processor.decrement(PERIOD / 2);
        assert_eq!(clock.now(reference), before);
        processor.decrement(999 * PERIOD);
        time.store(5_000, Ordering::Relaxed);
        let after = clock.now(reference);
        // Earlier callers may have seen times up to one period ahead, so the clock must not be behind that.
        assert!(after >= before + Duration::from_nanos(PERIOD), "{after:?}");
        time.store(10 * PERIOD, Ordering::Relaxed);
        processor.increment(2 * PERIOD);
        assert!(clock.now(reference) >= reference(), "the clock should follow its reference again");
    }

    #[test]
    fn stands_still_while_the_counter_is_behind_an_earlier_reading() {
        let (counter, processor) = quanta::Clock::mock();
        let reference = || Instant::from_nanos(PERIOD);
        let clock = FastClock::of(counter, ONE_TO_ONE, reference);
        processor.increment(50_000);
        let before = clock.now(reference);
        assert_eq!(before, reference() + Duration::from_micros(50));
        processor.decrement(40);
        assert_eq!(clock.now(reference), before);
        processor.increment(40 + STEP);
        assert_eq!(clock.now(reference), before + Duration::from_micros(1));
    }

    #[test]
    fn runs_slower_while_it_is_ahead_of_its_reference() {
        // The reference stands still, so the clock is ahead at each comparison.
        let still = AtomicU64::new(1_000);
        let reference = || Instant::from_nanos(still.load(Ordering::Relaxed));
        let clock = FastClock::new(reference);
        let mut last = clock.now(reference);
        for _ in 0..1_000_000 {
            let now = clock.now(reference);
            assert!(now >= last);
            last = now;
        }
        // The reference jumps, and the clock steps forward at the next comparison.
        still.store(u64::MAX / 2, Ordering::Relaxed);
        while clock.now(reference) < reference() {}
    }
}
