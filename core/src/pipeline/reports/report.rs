use std::time::Duration;

use crate::pipeline::error::PipelineError;
use crate::pipeline::flow::context::{End, RunContext};

/// The result of a run. Every item that was taken from the source is counted under exactly one outcome.
///
/// `taken` is always the sum of `delivered`, `filtered`, `skipped`, `dead_lettered`, `failed` and `unprocessed`. All
/// items in a batch share its outcome. If a transform emits several outputs for one item, the first determines the
/// item's outcome.
#[derive(Debug)]
#[must_use = "it may hold the error that ended the run: call `into_result`"]
#[non_exhaustive]
pub struct RunReport<E> {
    /// Why the run ended.
    pub end: RunEnd,
    /// Items taken from the source.
    pub taken: u64,
    /// Items that reached the end of the pipeline.
    pub delivered: u64,
    /// Items that a filter removed, or for which a transform emitted nothing.
    pub filtered: u64,
    /// Items that were skipped because a stage failed.
    pub skipped: u64,
    /// Items that became dead letters because a stage failed.
    pub dead_lettered: u64,
    /// Items with an error or a panic that ended the run.
    pub failed: u64,
    /// Items that were dropped when the drain timed out, because they were
    /// [behind a failure](crate::pipeline::Run::stop_at_failure), or because their key function panicked.
    pub unprocessed: u64,
    /// Items that came out of the pipeline.
    pub outputs: u64,
    /// The stages, in order.
    pub stages: Vec<StageReport>,
    /// The first error that ended the run.
    pub error: Option<PipelineError<E>>,
    /// The errors of stages that failed to close.
    pub close_errors: Vec<PipelineError<E>>,
}

/// Why a run ended.
///
/// A cancellation or time limit that comes after the end of the source is reported only if the
/// drain then times out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RunEnd {
    /// The source ended.
    Finished,
    /// The token was cancelled.
    Cancelled,
    /// The time limit or the ambient deadline was reached.
    TimeUp,
    /// A stage failed, or the setup did.
    Failed,
}

/// Counters for one stage in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageReport {
    /// The stage's name.
    pub name: String,
    /// Items that the stage started to process.
    pub taken: u64,
    /// Items that the stage returned.
    pub given: u64,
    /// Errors and panics, including for skipped items.
    pub errors: u64,
    /// The mean time per item. One item in 64 is timed, beginning with the first.
    pub mean_latency: Duration,
    /// The longest time among the timed items.
    pub longest_latency: Duration,
}

impl<E> RunReport<E> {
    pub(crate) fn new(context: &RunContext<E>, names: &[String]) -> Self {
        let items = &context.items;
        let stages = names.iter().cloned().zip(&context.stages).map(|(name, counts)| {
            let (mean_latency, longest_latency) = counts.latency();
            StageReport {
                name,
                taken: counts.taken.get(),
                given: counts.given.get(),
                errors: counts.errors.get(),
                mean_latency,
                longest_latency,
            }
        });
        let error = context.take_error();
        // Report a failure even if the source had already ended.
        let failed = error.is_some().then_some(RunEnd::Failed);
        Self {
            end: failed.unwrap_or(context.end()),
            taken: items.taken.get(),
            delivered: items.ended(End::Delivered),
            filtered: items.ended(End::Filtered),
            skipped: items.ended(End::Skipped),
            dead_lettered: items.ended(End::DeadLettered),
            failed: items.ended(End::Failed),
            unprocessed: items.ended(End::Unprocessed),
            outputs: context.outputs.get(),
            stages: stages.collect(),
            close_errors: Vec::new(),
            error,
        }
    }

    /// Returns an `Err` if the run had an error.
    ///
    /// # Errors
    ///
    /// The error that ended the run, or the first error of a stage that failed to close.
    pub fn into_result(mut self) -> Result<Self, PipelineError<E>> {
        match self.error.take() {
            Some(error) => Err(error),
            None if self.close_errors.is_empty() => Ok(self),
            None => Err(self.close_errors.swap_remove(0)),
        }
    }
}
