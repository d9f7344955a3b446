//! `Batcher`.

mod calls;
mod concurrency;
mod keyed;
mod limits;
mod model;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts calls. Clones share the count.
#[derive(Clone, Default)]
struct Count(Arc<AtomicU32>);

impl Count {
    fn up(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn get(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}
