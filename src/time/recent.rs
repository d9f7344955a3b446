//! A cheaper clock for hot paths, which may be a few microseconds behind.
//!
//! Each thread reads the system's clock about once a millisecond, and extrapolates with the processor's time-stamp
//! counter in between. Threads share nothing, and nothing is calibrated in advance. If the counter jumps, as after a
//! suspend or a migration, the next read finds it out of range and asks the system.

use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

/// How far [`recent`] may be behind `now`.
pub(crate) const MAX_LAG: Duration = Duration::from_micros(10);

/// Returns a time between [`MAX_LAG`] ago and now. Unlike `now`, it isn't ordered with other reads of the clock.
#[inline]
pub(crate) fn recent<R: Runtime>(rt: &R) -> Instant {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    if rt.system_timers().is_some() {
        return counter::now(safe_arch::read_timestamp_counter, || rt.now());
    }
    rt.now()
}

/// Returns a time between now and [`MAX_LAG`] from now. A timeout that counts from it never fires
/// early.
#[inline]
pub(crate) fn start_time<R: Runtime>(rt: &R) -> Instant {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    if rt.system_timers().is_some() {
        return recent(rt) + MAX_LAG;
    }
    rt.now()
}

/// Like [`recent`], but on the same side of `instant` as `now`.
#[inline]
pub(crate) fn recent_beside<R: Runtime>(rt: &R, instant: Instant) -> Instant {
    let now = recent(rt);
    if now < instant && instant <= now + MAX_LAG { rt.now() } else { now }
}

#[cfg(all(target_arch = "x86_64", not(miri)))]
mod counter {
    use std::arch::x86_64::__cpuid;
    use std::cell::Cell;
    use std::sync::LazyLock;

    use mtaio_runtime::Instant;

    /// For how many counts an anchor is used: 1 ms at 2 GHz.
    const WINDOW: u64 = 1 << 21;

    /// If reading the system's clock takes more counts than this, the thread was interrupted.
    const MAX_GAP: u64 = WINDOW >> 10;

    /// Whether the counter runs at one rate in all power states.
    static IS_INVARIANT: LazyLock<bool> = LazyLock::new(|| {
        __cpuid(0x8000_0000).eax >= 0x8000_0007 && __cpuid(0x8000_0007).edx & (1 << 8) != 0
    });

    thread_local! {
        static ANCHOR: Cell<Anchor> = const { Cell::new(Anchor { count: 0, nanos: 0, rate: 0, window: 0 }) };
    }

    /// A reading of the system's clock, and of the counter just after it.
    #[derive(Clone, Copy)]
    struct Anchor {
        count: u64,
        nanos: u64,
        /// Nanoseconds per count since the previous anchor, in units of 2^-24, rounded down for safety.
        rate: u32,
        /// [`WINDOW`], or 0 if the rate has changed.
        window: u32,
    }

    #[inline]
    pub(super) fn now(counter: impl Fn() -> u64, system: impl Fn() -> Instant) -> Instant {
        let (count, anchor) = (counter(), ANCHOR.get());
        let elapsed = count.wrapping_sub(anchor.count);
        if elapsed < anchor.window.into() {
            return Instant::from_nanos(anchor.nanos + ((elapsed * u64::from(anchor.rate)) >> 24));
        }
        renew(count, &counter, &system)
    }

    #[cold]
    fn renew(before: u64, counter: &dyn Fn() -> u64, system: &dyn Fn() -> Instant) -> Instant {
        let (now, count, old) = (system(), counter(), ANCHOR.get());
        let counts = count.wrapping_sub(old.count);
        if counts >= WINDOW && count.wrapping_sub(before) < MAX_GAP && *IS_INVARIANT {
            let nanos = now.as_nanos();
            let rate = (u128::from(nanos.saturating_sub(old.nanos)) << 24) / u128::from(counts);
            let rate = u32::try_from(rate - rate / 512).unwrap_or(0);
            let is_steady = rate.abs_diff(old.rate) < rate / 1_024;
            let window = if is_steady { WINDOW as u32 } else { 0 };
            ANCHOR.set(Anchor { count, nanos, rate, window });
        }
        now
    }

    #[test]
    fn stays_just_behind_the_system_whatever_the_counter_does() {
        let (count, nanos, reads) = (Cell::new(7_u64), Cell::new(1_000_000_u64), Cell::new(0));
        let system = || {
            reads.set(reads.get() + 1);
            Instant::from_nanos(nanos.get())
        };
        // Counts and nanoseconds: a suspend, a reset, a migration, and a pause in which the counter stops.
        for (jump, pause) in
            [(0, 0), (1 << 40, 0), (1 << 63, 0), (u64::MAX << 30, 1 << 33), (WINDOW, 1 << 36)]
        {
            count.set(count.get().wrapping_add(jump));
            nanos.set(nanos.get() + pause);
            for _ in 0..10_000 {
                count.set(count.get().wrapping_add(3_000));
                nanos.set(nanos.get() + 1_000);
                let lag = nanos.get().checked_sub(now(|| count.get(), system).as_nanos());
                assert!(lag.is_some_and(|lag| lag < 5_000), "{lag:?} after {jump}");
            }
        }
        assert!(reads.get() < 10_000 || !*IS_INVARIANT, "{reads:?}");
    }
}
