//! `Debouncer`.

mod concurrency;
mod failures;
mod given_up;
mod many_keys;
mod model;
mod one_key;
mod one_key_model;
mod plain_threads;
mod threads;
mod waits;

use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A list that its clones share.
#[derive(Clone)]
struct Log<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Log<T> {
    fn new() -> Self {
        Self(Arc::default())
    }

    /// Appends `item`, and returns the new length.
    fn push(&self, item: T) -> usize {
        let mut items = self.0.lock().unwrap();
        items.push(item);
        items.len()
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().unwrap().clone()
    }
}
