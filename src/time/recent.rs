//! A cheaper clock for hot paths, which may be a few microseconds behind.
//!
//! It exists on x86-64, for runtimes whose clock is the system's. Everywhere else, these functions
//! return [`Runtime::now`].
//!
//! Window limiters, `Deadline::after` and short timeouts read the exact clock instead.

use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

/// How far [`recent`] may be behind the exact time.
pub(crate) const MAX_LAG: Duration = Duration::from_micros(10);

/// Returns a time between [`MAX_LAG`] ago and now.
///
/// It may be earlier than a time that another thread, or `now`, has already returned.
#[inline]
pub(crate) fn recent<R: Runtime>(rt: &R) -> Instant {
    estimate(rt).unwrap_or_else(|| rt.now())
}

/// Returns a time between now and [`MAX_LAG`] from now. A timeout that counts from it never fires
/// early.
#[inline]
pub(crate) fn start_time<R: Runtime>(rt: &R) -> Instant {
    estimate(rt).map_or_else(|| rt.now(), |recent| recent + MAX_LAG)
}

/// Like [`recent`], but the result has reached `instant` if and only if the exact time has.
#[allow(dead_code, reason = "only some components use it")]
#[inline]
pub(crate) fn recent_beside<R: Runtime>(rt: &R, instant: Instant) -> Instant {
    estimate(rt).filter(|recent| is_conclusive(*recent, instant)).unwrap_or_else(|| rt.now())
}

/// Whether `recent` is certain to be on the same side of `instant` as the exact time.
#[inline]
fn is_conclusive(recent: Instant, instant: Instant) -> bool {
    recent + MAX_LAG < instant || instant <= recent
}

/// Returns `None` if there is no cheaper clock for `rt`.
#[inline]
fn estimate<R: Runtime>(rt: &R) -> Option<Instant> {
    rt.system_timer_id()?;
    cfg_select! {
        all(target_arch = "x86_64", not(miri)) => Some(super::counter::now(|| rt.now())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exact_clock_decides_just_before_an_instant() {
        let instant = Instant::from_nanos(1_000_000);
        for (recent, expected) in [
            (0, true),
            (989_999, true),
            (990_000, false),
            (999_999, false),
            (1_000_000, true),
            (u64::MAX, true),
        ] {
            assert_eq!(is_conclusive(Instant::from_nanos(recent), instant), expected, "{recent}");
        }
    }
}
