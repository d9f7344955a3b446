//! Pipelines: every item has exactly one outcome, whatever fails or is cancelled.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod abort;
mod across_calls;
mod arity;
mod batch_each;
mod batch_limits;
mod batch_retry;
mod blocking;
mod bottleneck;
mod boxed;
mod brokers;
mod completeness;
mod concurrent_batches;
mod conservation;
mod details;
mod drain;
mod drain_batches;
mod drain_rule;
mod errors;
mod flat_map;
mod ingestion;
mod keep_source;
mod keyed_lookahead;
mod losses;
mod many_outputs;
mod max_in_flight;
mod open;
mod ordered_stop;
mod outages;
mod panics;
mod progress;
mod run_options;
mod serve;
mod shared_pool;
mod shutdown;
mod source_end;
mod stalling;
mod transforms;
mod two_runtimes;
mod workloads;
mod yielding;

use std::sync::{Arc, Mutex};

use mtaio::pipeline::RunReport;

/// A list that stages append to.
#[derive(Clone, Default)]
struct Record<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Record<T> {
    fn push(&self, value: T) {
        self.0.lock().expect("the lock should not be poisoned").push(value);
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().expect("the lock should not be poisoned").clone()
    }
}

/// Checks that every item in a report has exactly one outcome.
#[track_caller]
fn assert_conserved<E: std::fmt::Debug>(report: &RunReport<E>) {
    let ends = report.delivered
        + report.filtered
        + report.skipped
        + report.dead_lettered
        + report.failed
        + report.unprocessed;
    assert_eq!(ends, report.taken, "{report:?}");
}
