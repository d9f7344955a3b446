//! Pipelines: every item has exactly one outcome, whatever fails or is cancelled.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod arity;
mod batch_each;
mod boxed;
mod conservation;
mod details;
mod drain;
mod errors;
mod open;
mod panics;
mod progress;
mod serve;
mod transforms;
mod turns;

use mtaio::pipeline::RunReport;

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
