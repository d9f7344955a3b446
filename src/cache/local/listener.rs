//! The removal listener.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::{mem, ptr};

use smallvec::SmallVec;

use crate::cache::MIN_CAPACITY;
use crate::contain::{contain, discard};
use crate::sync::lock;

/// Why an entry was removed from a cache, as passed to the
/// [`on_removed`](crate::cache::TtlCacheBuilder::on_removed) listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RemovalCause {
    /// The entry was evicted because the cache was full.
    Capacity,
    /// The entry's time to live or time to idle ran out.
    Expired,
    /// The value was replaced by a new value for the same key.
    Replaced,
    /// The entry was removed by `remove`, `invalidate`, `retain` or `clear`.
    Removed,
    /// The entry weighs more than a shard can hold, so it was not cached.
    TooHeavy,
}

pub(crate) struct Left<K, V> {
    pub(crate) key: K,
    pub(crate) value: V,
    pub(crate) cause: RemovalCause,
}

/// The entries removed during one operation. A single entry needs no allocation.
pub(crate) type Removed<K, V> = SmallVec<Left<K, V>, 1>;

pub(crate) type Listener<K, V> = Box<dyn Fn(&K, &V, RemovalCause) + Send + Sync>;

/// Calls the listener for each removed entry, in order of removal, with no shard locked.
///
/// Changes to a cache with a listener are serialized. A thread acquires the [turn](Self::turn) lock before it locks a
/// shard, and holds it until the listener has returned.
pub(crate) struct Notifier<K, V> {
    listener: Listener<K, V>,
    turn: Mutex<()>,
    /// Held by the thread that is next to lock `turn`. Without it, a busy thread could keep reacquiring `turn` before
    /// any waiter wakes up.
    next: Mutex<()>,
    /// The [number](thread_number) of the thread that has the turn, or 0.
    owner: AtomicUsize,
    queue: Mutex<Queue<K, V>>,
    pub(crate) panics: AtomicU64,
}

struct Queue<K, V> {
    entries: VecDeque<Left<K, V>>,
    is_reported: bool,
}

/// A guard that holds this thread's turn until it is dropped.
pub(super) struct Turn<'a> {
    owner: &'a AtomicUsize,
    _locked: MutexGuard<'a, ()>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        // Fields are dropped after this runs, so the lock is still held here.
        self.owner.store(0, Ordering::Relaxed);
    }
}

/// Returns an ID that is unique among running threads. Unlike `thread::current`, this works during thread shutdown.
fn thread_number() -> usize {
    thread_local!(static PLACE: u8 = const { 0 });
    PLACE.with(|place| ptr::from_ref(place).addr())
}

impl<K, V> Notifier<K, V> {
    pub(crate) const fn new(listener: Listener<K, V>) -> Self {
        let queue = Mutex::new(Queue { entries: VecDeque::new(), is_reported: false });
        let turn = Mutex::new(());
        let next = Mutex::new(());
        let owner = AtomicUsize::new(0);
        Self { listener, turn, next, owner, queue, panics: AtomicU64::new(0) }
    }

    /// Waits for this thread's turn. Returns `None` on a reentrant call, which happens when a listener or a
    /// destructor uses the cache.
    pub(super) fn turn(&self) -> Option<Turn<'_>> {
        let thread = thread_number();
        // Only this thread ever stores its own number, so the check needs no lock.
        if self.owner.load(Ordering::Relaxed) == thread {
            return None;
        }
        let next = lock(&self.next);
        let _locked = lock(&self.turn);
        drop(next);
        self.owner.store(thread, Ordering::Relaxed);
        Some(Turn { owner: &self.owner, _locked })
    }

    pub(in crate::cache) fn report(&self, removed: Removed<K, V>) {
        let _turn = self.turn();
        let mut queue = lock(&self.queue);
        queue.entries.extend(removed);
        if mem::replace(&mut queue.is_reported, true) {
            // This is a reentrant call from the listener. The outer call reports these entries once the listener
            // returns.
            return;
        }
        drop(queue);
        let next = || lock(&self.queue).entries.pop_front();
        while let Some(left) = next() {
            if let Err(panic) = contain(|| (self.listener)(&left.key, &left.value, left.cause)) {
                self.panics.fetch_add(1, Ordering::Relaxed);
                discard(panic);
            }
            discard(left);
        }
        let mut queue = lock(&self.queue);
        queue.entries.shrink_to(MIN_CAPACITY);
        queue.is_reported = false;
    }
}
