//! The clock and timer deadlines that adapters share.

use std::time::Duration;

use crate::Instant;

/// The clock behind an adapter's `now`: either the timers' own clock, or a `FastClock` that follows
/// it (`fast-clock` feature). `exact` reads the clock of the timers.
#[derive(Clone, Debug, Default)]
pub struct AdapterClock {
    #[cfg(feature = "fast-clock")]
    fast: Option<std::sync::Arc<crate::FastClock>>,
}

impl AdapterClock {
    /// Creates a fast clock that follows `exact`.
    #[cfg(feature = "fast-clock")]
    pub fn fast(exact: impl Fn() -> Instant) -> Self {
        Self { fast: Some(std::sync::Arc::new(crate::FastClock::new(exact))) }
    }

    /// Returns the current time.
    #[inline]
    pub fn now(&self, exact: impl Fn() -> Instant) -> Instant {
        #[cfg(feature = "fast-clock")]
        if let Some(fast) = &self.fast {
            return fast.now(exact);
        }
        exact()
    }
}

/// The deadline of a timer on the clock that `now` reads. A fast clock may be slightly behind the timers.
//
// Without the `fast-clock` feature this is zero-sized, because 8 more bytes per timer can make a tokio task 128 bytes
// larger.
#[derive(Debug)]
pub struct AdapterDeadline {
    #[cfg(feature = "fast-clock")]
    at: Instant,
    #[cfg(feature = "fast-clock")]
    clock: AdapterClock,
}

#[cfg(feature = "fast-clock")]
impl AdapterDeadline {
    /// Creates the deadline `at` on `clock`.
    #[inline]
    pub fn new(at: Instant, clock: &AdapterClock) -> Self {
        Self { at, clock: clock.clone() }
    }

    /// Moves the deadline.
    pub const fn set(&mut self, at: Instant) {
        self.at = at;
    }

    /// Returns the time remaining after the timer has fired, or `None` if the deadline has been reached.
    #[inline]
    pub fn left(&self, exact: impl Fn() -> Instant) -> Option<Duration> {
        let now = self.clock.fast.as_ref()?.now(exact);
        (now < self.at).then(|| self.at - now)
    }
}

#[cfg(not(feature = "fast-clock"))]
impl AdapterDeadline {
    /// Creates the deadline `at` on `clock`.
    #[inline]
    pub const fn new(_: Instant, _: &AdapterClock) -> Self {
        Self {}
    }

    /// Moves the deadline.
    pub const fn set(&mut self, _: Instant) {}

    /// Returns the time remaining after the timer has fired, which is always `None`.
    #[inline]
    pub fn left(&self, _: impl Fn() -> Instant) -> Option<Duration> {
        None
    }
}
