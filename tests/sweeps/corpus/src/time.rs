//! The part of the runtime that the library's files need.

use std::time::Duration;

/// Nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(pub(crate) u64);

impl Instant {
    pub(crate) fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_nanos() as u64))
    }

    pub(crate) fn saturating_duration_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

// `margin.rs` names these two in functions that the corpus doesn't call.
pub(crate) enum Ambient {}
pub(crate) enum Deadline {}

impl Ambient {
    pub(crate) fn spawners_deadline() -> Option<Instant> {
        None
    }
}

impl Deadline {
    pub(crate) fn current() -> Option<Self> {
        None
    }

    pub(crate) fn instant(self) -> Instant {
        match self {}
    }
}
