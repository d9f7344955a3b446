//! Keeps what was read from the stores, and decides when it is read again.
//!
//! A request claims a read by recording its time, and other requests meanwhile get the previous
//! value. So nobody waits for another request, and the claim of a dropped one simply expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::tally::{Source, Tally};
use crate::admin::queries::Reading;
use crate::queue::Shared;
use crate::queue::list::MAX_LIMIT;
use crate::store::Counts;
use crate::sync::lock;

/// Counts are kept this long for each queue of the service, which makes four calls per second.
const TIME_PER_QUEUE: Duration = Duration::from_millis(250);

/// A tally is kept this long for each job that it has read, times the number of lists. So the lists
/// have equal shares of 1,000 jobs per second.
const TIME_PER_JOB: Duration = Duration::from_millis(1);

/// The least time between two reads of a list. It is longer than a read may take.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// The same for dead jobs whose number is unchanged. They are probably the same ones, unless a
/// retention limit removes one for each that dies.
const UNCHANGED_INTERVAL: Duration = Duration::from_mins(1);

/// The least time between two reads of a healthy queue's running jobs.
const ROUTINE_INTERVAL: Duration = Duration::from_mins(1);

/// The entries of all queues, by name.
#[derive(Default)]
pub(in crate::admin) struct Cache(Mutex<BTreeMap<String, Entry>>);

#[derive(Default)]
struct Entry {
    /// Counts the actions on the queue, so that a read which overlaps one is not taken as current.
    version: u64,
    /// When the counts were last claimed or stored, and their latest reading.
    counts: Option<(Instant, Reading)>,
    lists: BTreeMap<Source, Slot>,
}

#[derive(Default)]
struct Slot {
    /// `None` if the next request should read the list.
    claimed_at: Option<Instant>,
    /// Reads that began before this version are outdated.
    min_version: u64,
    tally: Option<Arc<Tally>>,
}

impl Cache {
    /// Makes the next request show the effect of a single action. It is not worth reading a long
    /// list again.
    pub(in crate::admin) fn after_action(&self, queue: &Shared) {
        self.expire(queue, MAX_LIMIT);
    }

    pub(in crate::admin) fn after_bulk_action(&self, queue: &Shared) {
        self.expire(queue, usize::MAX);
    }

    fn expire(&self, queue: &Shared, max_scanned: usize) {
        queue.invalidate_counts();
        self.with(queue, |entry| {
            entry.version += 1;
            entry.counts = None;
            for slot in entry.lists.values_mut() {
                if slot.tally.as_ref().map_or(usize::MAX, |tally| tally.scanned) <= max_scanned {
                    slot.claimed_at = None;
                    slot.min_version = entry.version;
                }
            }
        });
    }

    pub(super) fn version(&self, queue: &Shared) -> u64 {
        self.with(queue, |entry| entry.version)
    }

    /// Returns `None` if the caller has to read the counts.
    pub(super) fn counts_or_claim(&self, queue: &Shared, queues: usize) -> Option<Reading> {
        let now = queue.info.rt.now();
        self.with(queue, |entry| {
            let (claimed_at, reading) = entry.counts.as_mut()?;
            if now.saturating_duration_since(*claimed_at) < times(TIME_PER_QUEUE, queues) {
                return Some(reading.clone());
            }
            *claimed_at = now;
            None
        })
    }

    pub(super) fn store_counts(&self, queue: &Shared, version: u64, reading: Reading) {
        let now = queue.info.rt.now();
        self.with(queue, |entry| {
            if entry.version == version {
                if let Ok(counts) = &reading.counts {
                    entry.forget_empty_lists(counts);
                }
                entry.counts = Some((now, reading));
            }
        });
    }

    pub(super) fn tally(&self, queue: &Shared, list: Source) -> Option<Arc<Tally>> {
        self.with(queue, |entry| entry.lists.get(&list)?.tally.clone())
    }

    /// Returns whether the caller has to read a list that has `len` jobs, and is one of `lists`.
    pub(super) fn claim_tally(&self, queue: &Shared, list: Source, len: u64, lists: usize) -> bool {
        let now = queue.info.rt.now();
        let age = |time| now.saturating_duration_since(time);
        let min_interval = if list.is_routine() { ROUTINE_INTERVAL } else { MIN_INTERVAL };
        let is_stale = |tally: &Tally| age(tally.read_at) >= lifetime(tally, list, len, lists);
        self.with(queue, |entry| {
            let slot = entry.lists.entry(list).or_default();
            let is_due = slot.claimed_at.is_none_or(|time| {
                // A claim that is newer than the tally belongs to a request that was dropped.
                let tally = slot.tally.as_deref().filter(|tally| tally.read_at >= time);
                age(time) >= min_interval && tally.is_none_or(is_stale)
            });
            if is_due {
                slot.claimed_at = Some(now);
            }
            is_due
        })
    }

    pub(super) fn store_tally(&self, queue: &Shared, list: Source, version: u64, tally: Tally) {
        self.with(queue, |entry| {
            let slot = entry.lists.get_mut(&list).filter(|slot| version >= slot.min_version);
            if let Some(slot) = slot {
                slot.tally = Some(Arc::new(tally));
            }
        });
    }

    fn with<T>(&self, queue: &Shared, access: impl FnOnce(&mut Entry) -> T) -> T {
        access(lock(&self.0).entry(queue.info.name().to_owned()).or_default())
    }
}

impl Entry {
    /// The tally of a list that was emptied must not come back with its next job.
    fn forget_empty_lists(&mut self, counts: &Counts) {
        // A healthy queue is often idle for a moment, so its list keeps the time of its last read.
        self.lists.retain(|list, _| list.len(counts) > 0 || list.is_routine());
        for (_, slot) in self.lists.iter_mut().filter(|(list, _)| list.len(counts) == 0) {
            slot.tally = None;
        }
    }
}

fn lifetime(tally: &Tally, list: Source, len: u64, lists: usize) -> Duration {
    // A list that has shrunk, as after a repair on another instance, is cheaper to read now.
    let jobs = tally.scanned.min(usize::try_from(len).unwrap_or(usize::MAX));
    let share = times(TIME_PER_JOB, jobs.saturating_mul(lists));
    let is_unchanged = list == Source::Dead && len == tally.len && tally.failure.is_none();
    if is_unchanged { share.max(UNCHANGED_INTERVAL) } else { share }
}

fn times(time: Duration, factor: usize) -> Duration {
    time.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX))
}
