//! A FIFO queue for each key, so that callers take turns per key and don't delay other keys.

use std::collections::HashMap;
use std::future::poll_fn;
use std::hash::Hash;
use std::mem;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use mtaio_runtime::__private::RandomKeys;

use super::lock::lock;
use super::numbered::Numbered;
use super::shrink::Shrink;
use super::wakers::update;

/// Unlike with an async mutex, joining a queue is separate from waiting, so it can be done under
/// another lock.
pub(crate) struct KeyQueues<K>(Mutex<State<K>>);

struct State<K> {
    /// The places of each key, oldest first. No queue is empty.
    queues: HashMap<K, Numbered<Option<Waker>>, RandomKeys>,
    next_number: u64,
}

/// A position in a key's queue. Dropping it lets the next caller proceed.
pub(crate) struct Place<'a, K: Hash + Eq> {
    queues: &'a KeyQueues<K>,
    key: K,
    number: u64,
}

impl<K: Hash + Eq + Clone> KeyQueues<K> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State { queues: HashMap::default(), next_number: 0 }))
    }

    /// Joins the queue for `key`. Also returns the number of the place that was first in it, if any.
    pub(crate) fn join(&self, key: K) -> (Place<'_, K>, Option<u64>) {
        let stored = key.clone();
        let mut state = lock(&self.0);
        let number = state.next_number;
        state.next_number += 1;

        let queue = state.queues.entry(stored).or_default();
        let first = queue.first().map(|(first, _)| first);
        queue.insert_at(number, None);
        (Place { queues: self, key, number }, first)
    }
}

impl<K: Hash + Eq> Place<'_, K> {
    /// Identifies this place among those of all keys.
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    // A shared borrow would make the future require `K: Sync`.
    pub(crate) async fn wait_until_first(&mut self) {
        poll_fn(move |cx| self.poll_first(cx)).await;
    }

    fn poll_first(&self, cx: &Context<'_>) -> Poll<()> {
        // Wakers are user code, so they are cloned and dropped outside the lock.
        let mut waker = Some(cx.waker().clone());
        let mut state = lock(&self.queues.0);
        match state.queues.get_mut(&self.key) {
            Some(queue) if queue.first().is_some_and(|(first, _)| first != self.number) => {
                mem::swap(&mut queue[self.number], &mut waker);
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl<K: Hash + Eq> Drop for Place<'_, K> {
    fn drop(&mut self) {
        // The waker and the key are user code, so they are dropped outside the lock.
        let _removed = update(&self.queues.0, |state, wakes| {
            let queue = state.queues.get_mut(&self.key)?;
            let own_waker = queue.remove(self.number);
            if let Some(first) = queue.iter_mut().next().and_then(|(_, waker)| waker.take()) {
                wakes.push(first);
            }

            let unused_key = (queue.len() == 0).then(|| state.queues.remove_entry(&self.key));
            state.queues.shrink_after_peak();
            Some((own_waker, unused_key))
        });
    }
}
