//! The entries that a consumer holds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

/// A consumer's lease on one entry.
pub(super) struct Lease {
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    until: AtomicU64,
    /// Whether the group has lost the entry, so that it can be neither claimed nor retried.
    is_gone: AtomicBool,
    /// Whether the entry's outcome is being stored. From then on, another consumer may finish the entry.
    is_settling: AtomicBool,
}

/// How often to check the lease, because an entry can be lost before its lease expires.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Lease {
    pub(super) const fn new(id: Arc<str>, attempt: u32, until: Instant) -> Self {
        let until = AtomicU64::new(until.as_nanos());
        let is_gone = AtomicBool::new(false);
        Self { id, attempt, until, is_gone, is_settling: AtomicBool::new(false) }
    }

    pub(super) fn end(&self) -> Instant {
        Instant::from_nanos(self.until.load(Ordering::Acquire))
    }

    pub(super) fn renew(&self, until: Instant) {
        self.until.store(until.as_nanos(), Ordering::Release);
    }

    pub(super) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    pub(super) fn set_gone(&self) {
        self.is_gone.store(true, Ordering::Release);
        self.renew(Instant::MAX);
    }

    /// Returns whether this is the first attempt to store the outcome.
    pub(super) fn begin_settling(&self) -> bool {
        !self.is_settling.swap(true, Ordering::AcqRel)
    }

    pub(super) fn is_settling(&self) -> bool {
        self.is_settling.load(Ordering::Acquire)
    }

    /// Waits for the lease to end. Checks the clock on every poll, so that a stalled process notices immediately.
    pub(super) async fn ended(&self, rt: &DynRuntime) {
        let mut timer: Option<<DynRuntime as Runtime>::Sleep> = None;
        poll_fn(|cx| {
            loop {
                let now = rt.now();
                if now >= self.end() {
                    return Poll::Ready(());
                }
                let look_at = self.end().min(now.saturating_add(CHECK_INTERVAL));
                let sleep = timer.get_or_insert_with(|| rt.sleep_until(look_at));
                if Pin::new(sleep).poll(cx).is_pending() {
                    return Poll::Pending;
                }
                // The lease may have been renewed since the timer was made.
                timer = None;
            }
        })
        .await;
    }
}

/// The leases to renew, numbered in the order they were taken.
#[derive(Default)]
pub(super) struct HeldEntries(Mutex<State>);

#[derive(Default)]
struct State {
    next: u64,
    entries: BTreeMap<u64, Kept>,
    /// When entries that failed are due again.
    due: BinaryHeap<Reverse<Instant>>,
}

#[derive(Clone)]
pub(super) struct Kept {
    pub(super) lease: Arc<Lease>,
    /// When a failed entry becomes claimable. Renewals send this too, in case the first call was lost.
    pub(super) free_at: Option<Instant>,
    /// When its retry is due, once the server has confirmed the delay.
    pub(super) due: Option<Instant>,
}

impl HeldEntries {
    pub(super) fn add(&self, lease: &Arc<Lease>) -> u64 {
        let mut state = self.0.lock();
        let number = state.next;
        state.next += 1;
        let kept = Kept { lease: Arc::clone(lease), free_at: None, due: None };
        state.entries.insert(number, kept);
        number
    }

    pub(super) fn remove(&self, number: u64) {
        self.0.lock().entries.remove(&number);
    }

    /// Forgets an entry, unless it is waiting for its next attempt.
    pub(super) fn finish(&self, number: u64) {
        let entries = &mut self.0.lock().entries;
        if entries.get(&number).is_some_and(|kept| kept.due.is_none()) {
            entries.remove(&number);
        }
    }

    /// Makes the entry's next renewal schedule its release for this time.
    pub(super) fn free_at(&self, number: u64, due: Instant) {
        if let Some(kept) = self.0.lock().entries.get_mut(&number) {
            kept.free_at = Some(due);
        }
    }

    /// Counts a failed entry as retrying until it is due. If `keeps` is true, its lease is renewed until then.
    pub(super) fn postpone(&self, number: u64, due: Instant, keeps: bool) {
        let mut state = self.0.lock();
        state.due.push(Reverse(due));
        match state.entries.get_mut(&number) {
            Some(kept) if keeps => kept.due = Some(due),
            _ => drop(state.entries.remove(&number)),
        }
    }

    /// Returns up to `max` entries, starting at `number`.
    pub(super) fn from(&self, number: u64, max: usize) -> Vec<(u64, Kept)> {
        let state = self.0.lock();
        let next = state.entries.range(number..).take(max);
        next.map(|(number, kept)| (*number, kept.clone())).collect()
    }

    /// Returns the number of entries in progress.
    pub(super) fn in_work(&self) -> usize {
        self.0.lock().entries.values().filter(|kept| kept.due.is_none()).count()
    }

    /// Returns the number of entries that wait for their next attempt.
    pub(super) fn retrying(&self, now: Instant) -> usize {
        let due = &mut self.0.lock().due;
        while due.peek().is_some_and(|due| due.0 <= now) {
            due.pop();
        }
        due.len()
    }
}
