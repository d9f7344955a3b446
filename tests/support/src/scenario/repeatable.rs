//! Makes scenarios on a paused clock repeatable.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use mtaio_runtime::{Instant, Runtime};

use super::{Hooked, Hooks};

/// The wall clock's first reading, as Unix time.
const START: Duration = Duration::from_secs(1_800_000_000);

/// Makes a runtime's entropy a fixed sequence, and its wall clock follow its monotonic clock.
///
/// Pausing tokio affects neither, so jitter and the expiry of shared values would vary between runs.
#[derive(Clone, Debug)]
pub struct Repeatable {
    began: Instant,
    draws: Arc<AtomicU64>,
}

impl Repeatable {
    pub fn wrap<R: Runtime>(rt: R) -> Hooked<R, Self> {
        let hooks = Self { began: rt.now(), draws: Arc::default() };
        Hooked { rt, hooks }
    }
}

impl Hooks for Repeatable {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        SystemTime::UNIX_EPOCH + START + rt.now().saturating_duration_since(self.began)
    }

    fn entropy(&self, _: &impl Runtime) -> u64 {
        let draw = self.draws.fetch_add(1, Ordering::Relaxed);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(draw)
    }
}
