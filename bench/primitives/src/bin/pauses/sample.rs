//! Times each call, and counts the memory that a component keeps.

use std::alloc::System;
use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

/// It must pass `realloc` on. Otherwise each growing buffer would be copied, and show a pause that
/// no program has.
#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

pub(crate) type Outcome<T> = Result<T, Box<dyn Error>>;

/// The result of one round.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) pause: Duration,
    pub(crate) bytes_per_item: f64,
}

/// Remembers the longest call.
#[derive(Default)]
pub(crate) struct Stopwatch {
    longest: Duration,
}

impl Stopwatch {
    pub(crate) fn time<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let output = black_box(call());
        self.longest = self.longest.max(start.elapsed());
        output
    }
}

/// A component that was filled.
pub(crate) struct Filled<T> {
    pub(crate) component: T,
    /// Later calls count too.
    pub(crate) watch: Stopwatch,
    bytes: i64,
}

impl<T> Filled<T> {
    pub(crate) fn new(fill: impl FnOnce(&mut Stopwatch) -> Outcome<T>) -> Outcome<Self> {
        settle_allocator();
        let mut watch = Stopwatch::default();
        let region = Region::new(ALLOCATOR);
        let component = fill(&mut watch)?;
        let memory = region.change();
        let bytes = memory.bytes_allocated as i64 - memory.bytes_deallocated as i64;
        Ok(Self { component, watch, bytes })
    }

    pub(crate) fn sample(&self, items: u64) -> Sample {
        Sample { pause: self.watch.longest, bytes_per_item: self.bytes as f64 / items as f64 }
    }
}

/// glibc merges freed blocks during the next large allocation. Without this one, a side would pause
/// for the blocks that the side before it has freed.
fn settle_allocator() {
    drop(black_box(Vec::<u8>::with_capacity(64 << 10)));
}
