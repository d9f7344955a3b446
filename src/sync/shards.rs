use std::hash::{BuildHasher, Hash};
use std::slice;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::hasher::KeyedState;
use super::lock::lock;

/// A sharded map: its keys are spread over several tables, each behind its own lock.
///
/// There is no background task. Users of the map [sweep](Self::next_sweep) one table from time to time.
pub(crate) struct Shards<T> {
    hasher: KeyedState,
    /// When the next sweep is due, in nanoseconds, and the number of sweeps so far.
    sweep_at: AtomicU64,
    sweeps: AtomicUsize,
    tables: Box<[Mutex<T>]>,
}

impl<T> Shards<T> {
    pub(crate) fn new<R: Runtime>(rt: &R, count: usize, table: impl Fn() -> T) -> Self {
        Self {
            hasher: KeyedState::new(rt),
            sweep_at: AtomicU64::new(0),
            sweeps: AtomicUsize::new(0),
            tables: (0..count).map(|_| Mutex::new(table())).collect(),
        }
    }

    #[inline]
    pub(crate) fn hash<Q: Hash + ?Sized>(&self, key: &Q) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Locks the table of the keys with this hash.
    #[inline]
    pub(crate) fn lock(&self, hash: u64) -> MutexGuard<'_, T> {
        // Use the middle bits, because the tables themselves use the highest and lowest.
        lock(&self.tables[(hash >> 32) as usize % self.tables.len()])
    }

    pub(crate) fn iter(&self) -> slice::Iter<'_, Mutex<T>> {
        self.tables.iter()
    }

    /// The table to sweep now, if one is due. Each table is swept once per `period`.
    #[inline]
    pub(crate) fn next_sweep(&self, now: Instant, period: Duration) -> Option<&Mutex<T>> {
        let due = self.sweep_at.load(Ordering::Relaxed);
        let relaxed = Ordering::Relaxed;
        if now.as_nanos() < due {
            return None;
        }
        let pause = period / u32::try_from(self.tables.len()).unwrap_or(u32::MAX);
        let next = now.saturating_add(pause).as_nanos();
        self.sweep_at.compare_exchange(due, next, relaxed, relaxed).ok()?;
        self.tables.get(self.sweeps.fetch_add(1, relaxed) % self.tables.len())
    }
}
