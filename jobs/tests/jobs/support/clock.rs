use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio_runtime::{Instant, Runtime};

use crate::common::{Hooked, Hooks};

/// A runtime with its own wall clock, like each instance of a service.
pub(crate) type Clock<R> = Hooked<R, WallClock>;

#[derive(Clone)]
pub(crate) struct WallClock {
    /// The time that the clock was set to, the instant at which it was set, and its speed.
    set: Arc<Mutex<(SystemTime, Instant, u32)>>,
}

/// Returns the time `seconds` after midnight UTC on a day of 2025, counted from 0.
pub(crate) fn day(number: u64, seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_735_689_600 + number * 86_400 + seconds)
}

impl<R: Runtime> Clock<R> {
    pub(crate) fn new(rt: &R, time: SystemTime) -> Self {
        Self { rt: rt.clone(), hooks: WallClock { set: Arc::new(Mutex::new((time, rt.now(), 1))) } }
    }

    pub(crate) fn set(&self, time: SystemTime) {
        let mut set = self.hooks.set.lock().unwrap();
        (set.0, set.1) = (time, self.rt.now());
    }

    /// Makes the clock run `factor` times as fast from now on.
    pub(crate) fn fast(self, factor: u32) -> Self {
        self.set(self.wall_clock());
        self.hooks.set.lock().unwrap().2 = factor;
        self
    }
}

impl Hooks for WallClock {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        let (time, at, factor) = *self.set.lock().unwrap();
        time + (rt.now() - at) * factor
    }
}
