//! A fair lock for each key, shared by all calls and runs of a stage.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::hash::Hash;
use std::pin::Pin;
use std::ptr;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use mtaio_runtime::RandomKeys;

use crate::sync::{Numbered, Shrink, lock};

pub(super) struct KeyLocks<K>(Mutex<State<K>>);

struct State<K> {
    /// The claims on each key, oldest first. The first one holds the key. No queue is empty.
    queues: HashMap<K, Numbered<Option<Waker>>, RandomKeys>,
    next_claim: u64,
}

/// A position in a key's queue. Dropping it leaves the queue, or releases the key.
pub(super) struct Claim<'a, K: Hash + Eq> {
    locks: &'a KeyLocks<K>,
    key: K,
    number: u64,
}

/// The address of a [`KeyLocks`], and the number of one of its claims.
type ClaimId = (usize, u64);

thread_local! {
    /// The claims whose work this thread is polling, outermost first.
    static POLLING: RefCell<Vec<ClaimId>> = const { RefCell::new(Vec::new()) };
}

impl<K: Hash + Eq + Clone> KeyLocks<K> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { queues: HashMap::default(), next_claim: 0 }))
    }

    /// Joins the queue for `key`. Returns `None` if the caller runs inside the work that holds the
    /// key, and would therefore wait for itself.
    pub(super) fn claim(&self, key: K) -> Option<Claim<'_, K>> {
        let stored = key.clone();
        let mut state = lock(&self.0);
        let number = state.next_claim;
        state.next_claim += 1;

        let queue = state.queues.entry(stored).or_default();
        if queue.first().is_some_and(|(holder, _)| Polling::contains(self.id(holder))) {
            return None;
        }
        queue.insert_at(number, None);
        Some(Claim { locks: self, key, number })
    }
}

impl<K> KeyLocks<K> {
    fn id(&self, number: u64) -> ClaimId {
        (ptr::from_ref(self).addr(), number)
    }
}

impl<K: Hash + Eq> Claim<'_, K> {
    /// Waits for the key, and runs `work`. The key is held until the claim is dropped.
    pub(super) async fn run<F: Future>(&mut self, mut work: Pin<&mut F>) -> F::Output {
        // A shared borrow would require `K: Sync`.
        let claim = &mut *self;
        poll_fn(move |cx| claim.poll_acquire(cx)).await;

        let id = self.locks.id(self.number);
        poll_fn(|cx| {
            let _polling = Polling::enter(id);
            work.as_mut().poll(cx)
        })
        .await
    }

    fn poll_acquire(&self, cx: &Context<'_>) -> Poll<()> {
        // Wakers are user code, so clone and drop them outside the lock.
        let mut waker = Some(cx.waker().clone());
        let mut state = lock(&self.locks.0);
        match state.queues.get_mut(&self.key) {
            Some(queue) if queue.first().is_some_and(|(holder, _)| holder != self.number) => {
                std::mem::swap(&mut queue[self.number], &mut waker);
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl<K: Hash + Eq> Drop for Claim<'_, K> {
    fn drop(&mut self) {
        let mut state = lock(&self.locks.0);
        let Some(queue) = state.queues.get_mut(&self.key) else { return };
        let _own_waker = queue.remove(self.number);
        let holder = queue.iter_mut().next().and_then(|(_, waker)| waker.take());
        let _unused_key = (queue.len() == 0).then(|| state.queues.remove_entry(&self.key));
        state.queues.shrink_after_peak();
        drop(state);

        if let Some(holder) = holder {
            holder.wake();
        }
    }
}

/// Lists a claim in [`POLLING`] until it is dropped.
struct Polling;

impl Polling {
    fn enter(id: ClaimId) -> Self {
        // During thread shutdown the list is already destroyed, so re-entry goes undetected.
        let _ = POLLING.try_with(|claims| claims.borrow_mut().push(id));
        Self
    }

    fn contains(id: ClaimId) -> bool {
        POLLING.try_with(|claims| claims.borrow().contains(&id)).unwrap_or(false)
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        let _ = POLLING.try_with(|claims| claims.borrow_mut().pop());
    }
}
