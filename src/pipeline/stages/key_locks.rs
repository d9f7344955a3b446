//! A fair lock for each key, shared by all calls and runs of a stage.

use std::cell::RefCell;
use std::future::poll_fn;
use std::hash::Hash;
use std::pin::Pin;
use std::ptr;

use crate::sync::{KeyQueues, Place};

/// The first claim in a key's queue holds the key.
pub(super) struct KeyLocks<K>(KeyQueues<K>);

/// A position in a key's queue. Dropping it leaves the queue, or releases the key.
pub(super) struct Claim<'a, K: Hash + Eq> {
    place: Place<'a, K>,
    id: ClaimId,
}

/// The address of a [`KeyLocks`], and the number of one of its claims.
type ClaimId = (usize, u64);

thread_local! {
    /// The claims whose work this thread is polling, outermost first.
    static POLLING: RefCell<Vec<ClaimId>> = const { RefCell::new(Vec::new()) };
}

impl<K: Hash + Eq + Clone> KeyLocks<K> {
    pub(super) fn new() -> Self {
        Self(KeyQueues::new())
    }

    /// Joins the queue for `key`. Returns `None` if the caller runs inside the work that holds the
    /// key, and would therefore wait for itself.
    pub(super) fn claim(&self, key: K) -> Option<Claim<'_, K>> {
        let address = ptr::from_ref(self).addr();
        let (place, holder) = self.0.join(key);
        if holder.is_some_and(|holder| Polling::contains((address, holder))) {
            return None;
        }
        Some(Claim { id: (address, place.number()), place })
    }
}

impl<K: Hash + Eq> Claim<'_, K> {
    /// Waits for the key, and runs `work`. The key is held until the claim is dropped.
    pub(super) async fn run<F: Future>(&mut self, mut work: Pin<&mut F>) -> F::Output {
        self.place.wait_until_first().await;

        let id = self.id;
        poll_fn(|cx| {
            let _polling = Polling::enter(id);
            work.as_mut().poll(cx)
        })
        .await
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
