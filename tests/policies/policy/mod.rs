//! Policies and their stages.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod allocations;
mod batcher;
mod cost;
mod events;
mod fallback;
mod hedge;
mod keyed;
mod learning;
mod live;
mod local;
mod model;
mod once;
mod open;
mod outlived;
mod panics;
mod patience;
mod queues;
mod refusals;
#[cfg(feature = "serde")]
mod settings;
mod story;
#[cfg(feature = "tower")]
mod tower;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts calls. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Count(Arc<AtomicU32>);

impl Count {
    pub fn up(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn get(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}
