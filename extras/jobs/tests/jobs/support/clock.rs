use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio_runtime::{Instant, Runtime};
use mtaio_test::{Hooked, Hooks};

/// A runtime with its own wall clock, like each instance of a service.
pub(crate) type Clock<R> = Hooked<R, WallClock<R>>;

#[derive(Clone)]
pub(crate) struct WallClock<R> {
    rt: R,
    /// The time that the clock was set to, the instant at which it was set, and its speed.
    set: Arc<Mutex<(SystemTime, Instant, u32)>>,
}

/// Returns the time `seconds` after midnight UTC on a day of 2025, counted from 0.
pub(crate) fn day(number: u64, seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_735_689_600 + number * 86_400 + seconds)
}

impl<R: Runtime> WallClock<R> {
    pub(crate) fn wrap(rt: &R, time: SystemTime) -> Clock<R> {
        Self::fast(rt, time, 1)
    }

    /// Like `wrap`, with a clock that runs `factor` times as fast.
    pub(crate) fn fast(rt: &R, time: SystemTime, factor: u32) -> Clock<R> {
        let set = Arc::new(Mutex::new((time, rt.now(), factor)));
        Hooked { rt: rt.clone(), hooks: Self { rt: rt.clone(), set } }
    }

    pub(crate) fn set(&self, time: SystemTime) {
        let mut set = self.set.lock().unwrap();
        (set.0, set.1) = (time, self.rt.now());
    }
}

impl<R: Runtime> Hooks for WallClock<R> {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        let (time, at, factor) = *self.set.lock().unwrap();
        time + (rt.now() - at) * factor
    }
}
