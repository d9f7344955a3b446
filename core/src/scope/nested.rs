//! Makes an outer scope wait for an inner one that is closing in the background.

use std::sync::{Arc, Mutex};

use async_lock::Semaphore;

use super::resources::{Closing, Entry, Key, List};
use crate::sync::lock;

/// An entry of the outer scope that doesn't finish closing until this is dropped. It is the newest
/// entry, so it holds back all resources that the inner scope may depend on.
pub(super) struct Barrier {
    outer: Arc<Mutex<List>>,
    key: Key,
    lifted: Arc<Semaphore>,
}

impl Barrier {
    pub(super) fn new(outer: Arc<Mutex<List>>) -> Self {
        let lifted = Arc::new(Semaphore::new(0));
        let wait = lifted.acquire_arc();
        let closing: Closing = Box::pin(async move {
            wait.await;
            Ok(())
        });

        let entry = Entry { name: "inner scope".into(), limit: None, closing: Some(closing) };
        let key = lock(&outer).push(entry);
        Self { outer, key, lifted }
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        // A long-lived outer scope must not grow with every cancelled request.
        let _entry = lock(&self.outer).remove_idle(self.key);
        self.lifted.add_permits(1);
    }
}
