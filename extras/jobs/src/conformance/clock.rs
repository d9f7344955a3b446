use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use mtaio_runtime::{DynRuntime, Instant, Runtime, TaskName};

/// A runtime whose wall clock can be wrong.
#[derive(Clone)]
pub(super) struct ShiftedClock {
    rt: DynRuntime,
    /// The clock's offset in seconds.
    off: Arc<AtomicI64>,
}

impl ShiftedClock {
    pub(super) fn new(rt: &DynRuntime) -> Self {
        Self { rt: rt.clone(), off: Arc::default() }
    }

    /// Skews the clock by up to half an hour, and returns the offset in seconds.
    pub(super) fn jump(&self, random: u64) -> i64 {
        let off = (random % 3_601) as i64 - 1_800;
        self.off.store(off, Ordering::Release);
        off
    }

    /// Jumps far enough ahead that every delay has elapsed, whatever the clock read when the delay began.
    pub(super) fn pass_all(&self) {
        self.off.store(3_600, Ordering::Release);
    }
}

impl Runtime for ShiftedClock {
    type Sleep = <DynRuntime as Runtime>::Sleep;

    fn now(&self) -> Instant {
        self.rt.now()
    }

    fn wall_clock(&self) -> SystemTime {
        let off = self.off.load(Ordering::Acquire);
        let by = Duration::from_secs(off.unsigned_abs());
        if off < 0 { self.rt.wall_clock() - by } else { self.rt.wall_clock() + by }
    }

    fn entropy(&self) -> u64 {
        self.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.rt.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.rt.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.rt.spawn_blocking(job);
    }
}
