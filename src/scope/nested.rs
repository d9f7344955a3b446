//! Makes an outer scope wait for inner ones that are closing in the background.

use std::sync::{Arc, Mutex};

use async_lock::Semaphore;

use super::closing::Closing;
use super::resources::{Entry, Key, List};
use crate::sync::lock;

/// An entry of the outer scope that doesn't finish closing until this is dropped. It is the newest
/// entry, so it holds back all resources that the inner scopes may depend on.
pub(super) struct Barrier {
    outer: Arc<Mutex<List>>,
    key: Key,
    lifted: Arc<Semaphore>,
}

impl Barrier {
    /// Adds a barrier to `outer`, or joins the one that is its newest entry. Inner scopes close
    /// concurrently, so an entry for each would split the time limit into shares that are too short.
    pub(super) fn join(outer: &Arc<Mutex<List>>) -> Arc<Self> {
        let mut list = lock(outer);
        let newest = list.barrier.as_ref().filter(|(key, _)| list.is_newest(*key));
        if let Some(barrier) = newest.and_then(|(_, barrier)| barrier.upgrade()) {
            return barrier;
        }

        let lifted = Arc::new(Semaphore::new(0));
        let wait = lifted.acquire_arc();
        let closing = Closing::new(|_| async move {
            wait.await;
            Ok(())
        });

        let key = list.push(Entry::new("inner scope".into(), Some(closing)));
        let barrier = Arc::new(Self { outer: Arc::clone(outer), key, lifted });
        list.barrier = Some((key, Arc::downgrade(&barrier)));
        barrier
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        // A long-lived outer scope must not grow with every cancelled request.
        let _entry = lock(&self.outer).remove_idle(self.key);
        self.lifted.add_permits(1);
    }
}
