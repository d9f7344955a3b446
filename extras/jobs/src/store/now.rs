use std::time::{Duration, SystemTime};

use mtaio_runtime::Runtime;

use super::info::QueueInfo;

/// The time of a transaction.
#[derive(Clone, Copy)]
pub(super) struct Now {
    /// Microseconds since 1970.
    pub(super) wall: u64,
    /// Nanoseconds on the runtime's monotonic clock.
    pub(super) monotonic: u64,
    /// The current session. Monotonic times are not comparable across sessions.
    pub(super) session: u64,
}

impl Now {
    pub(super) fn new(info: &QueueInfo, session: u64) -> Self {
        let wall = unix_micros(info.rt.wall_clock());
        Self { wall, monotonic: info.rt.now().as_nanos(), session }
    }

    pub(super) const fn millis(self) -> u64 {
        self.wall / 1_000
    }

    /// The wall-clock time after `delay`, rounded up to milliseconds.
    pub(super) fn after(self, delay: Duration) -> u64 {
        self.wall.saturating_add(micros(delay)).div_ceil(1_000)
    }

    /// The time elapsed since `then`, a wall-clock time in milliseconds.
    pub(super) const fn since(self, then: u64) -> Duration {
        Duration::from_millis(self.millis().saturating_sub(then))
    }
}

pub(super) fn unix_micros(time: SystemTime) -> u64 {
    micros(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
