//! Decides whether there is room for new jobs.
//!
//! redb copies pages on write, so even finishing a job needs disk space. The reserve provides it:
//!
//! - While the reserve is complete, pushes are accepted.
//! - The commit that hits a full disk takes what it needs from the reserve. If it may contain pushes, it has to leave
//!   [`WORKER_RESERVE`] for finishing jobs.
//! - While the reserve is incomplete, every transaction tries to refill it, and pushes are rejected.
//! - Finished jobs free pages inside the file, which rarely shrinks by itself. So the file is measured from time to
//!   time. If it is mostly empty, it is compacted, which refills the reserve. Otherwise pushes get a credit equal to
//!   the free space in the file minus the reserve's shortfall.

use std::io;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::disk::{Disk, RESERVE, is_out_of_space};
use super::engine::Engine;
use crate::store::StoreError;

/// The part of the reserve that pushes never use.
pub(super) const WORKER_RESERVE: u64 = RESERVE / 2;

/// Free space that doesn't count as credit, because it holds the pages that recent commits replaced.
const WORKING_SPACE: u64 = 1024 * 1024;

/// Pages are at least half full, so a row takes up to this many times its size.
const PAGE_OVERHEAD: u64 = 2;

/// The largest file that is measured or compacted while jobs are running. Both operations block all calls, so on a
/// larger file they could make leases expire.
const MAX_SIZE_WHILE_RUNNING: u64 = 128 * 1024 * 1024;

/// The minimum time between measurements, and how long refills are paused after a failed commit.
const COOLDOWN: Duration = Duration::from_secs(1);

/// The pause after a measurement is this many times as long as the measurement took.
const PAUSE_FACTOR: u32 = 10;

/// The pause ends early once the changed rows exceed the file size divided by this number.
const EARLY_FRACTION: u64 = 16;

pub(super) struct Space {
    /// Why the reserve is incomplete. `None` if it is complete.
    shortage: Option<Box<str>>,
    /// The bytes that may be written despite the shortage.
    credit: u64,
    /// The bytes of rows written or removed since the last measurement. `None` before the first one.
    changed: Option<u64>,
    measure_at: Instant,
    refill_at: Instant,
}

impl Space {
    pub(super) const fn new() -> Self {
        let now = Instant::ZERO;
        Self { shortage: None, credit: 0, changed: None, measure_at: now, refill_at: now }
    }

    /// Returns why a push is rejected in a transaction that has written `written` bytes, or `None` if there is room.
    pub(super) fn rejection(&self, written: u64) -> Option<&str> {
        self.shortage.as_deref().filter(|_| written * PAGE_OVERHEAD >= self.credit)
    }

    /// Updates the state before a transaction.
    pub(super) fn prepare(&mut self, engine: &mut Engine, rt: &impl Runtime, may_push: bool) {
        if rt.now() < self.refill_at {
            if engine.disk().reserve_size() < RESERVE {
                self.reject_pushes();
            }
            return;
        }
        self.refill(engine.disk());
        if may_push && self.rejection(0).is_some() {
            // If the file can't be read, the transaction that follows reports it.
            let _ = self.reclaim(engine, rt);
        }
    }

    pub(super) fn record_commit(&mut self, written: u64, removed: u64) {
        self.credit = self.credit.saturating_sub(written * PAGE_OVERHEAD);
        self.changed = self.changed.map(|changed| changed.saturating_add(written + removed));
    }

    /// Pauses refills after a failed commit, which may have released the reserve for the next attempt.
    pub(super) fn record_failure(&mut self, now: Instant) {
        self.refill_at = now.saturating_add(COOLDOWN);
    }

    /// Rejects pushes until the next refill or measurement.
    pub(super) fn reject_pushes(&mut self) {
        self.shortage = Some(DISK_FULL.into());
        self.credit = 0;
    }

    fn refill(&mut self, disk: &dyn Disk) {
        self.shortage = fill_reserve(disk).err().map(|error| {
            if is_out_of_space(&error) { DISK_FULL.into() } else { error.to_string().into() }
        });
        if self.shortage.is_none() {
            self.credit = 0;
        }
    }

    /// Makes the space of finished jobs available to pushes, if a measurement is due.
    fn reclaim(&mut self, engine: &mut Engine, rt: &impl Runtime) -> Result<(), StoreError> {
        let start = rt.now();
        let size = engine.disk().data_size().map_err(StoreError::unavailable)?;
        let is_due = self.changed.is_none_or(|changed| {
            changed > size / EARLY_FRACTION || (changed > 0 && start >= self.measure_at)
        });
        if !is_due || (size > MAX_SIZE_WHILE_RUNNING && engine.has_running_jobs(start)?) {
            return Ok(());
        }
        let measured = self.measure(engine, size);
        let pause = rt.now().saturating_duration_since(start).saturating_mul(PAUSE_FACTOR);
        self.measure_at = rt.now().saturating_add(pause.max(COOLDOWN));
        self.changed = Some(0);
        measured
    }

    fn measure(&mut self, engine: &mut Engine, mut size: u64) -> Result<(), StoreError> {
        let live = engine.live_bytes()?;
        // Compaction blocks all calls and needs space itself, so it has to be worth it.
        if live <= size / 2 {
            engine.compact()?;
            self.refill(engine.disk());
            size = engine.disk().data_size().map_err(StoreError::unavailable)?;
        }
        let missing = RESERVE.saturating_sub(engine.disk().reserve_size());
        if missing > 0 {
            self.credit = size.saturating_sub(live + missing + WORKING_SPACE);
        }
        Ok(())
    }
}

const DISK_FULL: &str = "the disk is full";

/// Fills the reserve, unless it is already full.
pub(super) fn fill_reserve(disk: &dyn Disk) -> io::Result<()> {
    if disk.reserve_size() < RESERVE { disk.fill_reserve() } else { Ok(()) }
}
