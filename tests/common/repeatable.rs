//! Makes scenarios on a paused clock repeatable.

use std::future::Future;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use mtaio_runtime::{Instant, Runtime, TaskName};

/// The wall clock's first reading, as Unix time.
const START: Duration = Duration::from_secs(1_800_000_000);

/// A runtime whose entropy is a fixed sequence, and whose wall clock follows its monotonic clock.
///
/// Pausing tokio affects neither, so jitter and the expiry of shared values would vary between runs.
#[derive(Clone, Debug)]
pub struct Repeatable<R> {
    rt: R,
    began: Instant,
    draws: Arc<AtomicU64>,
}

impl<R: Runtime> Repeatable<R> {
    pub fn new(rt: R) -> Self {
        Self { began: rt.now(), rt, draws: Arc::default() }
    }
}

impl<R: Runtime> Runtime for Repeatable<R> {
    type Sleep = R::Sleep;

    fn now(&self) -> Instant {
        self.rt.now()
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + START + self.now().saturating_duration_since(self.began)
    }

    fn entropy(&self) -> u64 {
        let draw = self.draws.fetch_add(1, Ordering::Relaxed);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(draw)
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
