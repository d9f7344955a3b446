use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::threads::switch;

/// A counter for a scenario's own bookkeeping. Clones share the count.
#[derive(Clone, Default)]
pub struct Counter(Arc<AtomicU32>);

impl Counter {
    /// Adds 1, and returns the new count.
    pub fn increment(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn get(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    /// Acts as a critical section: lets other threads run, and fails if one of them enters too.
    #[track_caller]
    pub fn assert_exclusive(&self) {
        assert_eq!(self.increment(), 1, "only one thread should be in the critical section");
        switch();
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
