//! All `tracing` events and spans of this crate. Without the `tracing` feature, the functions do nothing.

use std::time::Duration;

#[cfg(feature = "tracing")]
use mtaio::__private::for_log;

use crate::store::StoreError;

/// Defines functions that log an event, and that are empty without the feature.
macro_rules! events {
    ($($(#[$attribute:meta])* fn $name:ident($($argument:ident: $type:ty),*) => $event:expr;)*) => {$(
        $(#[$attribute])*
        #[cfg(feature = "tracing")]
        pub(crate) fn $name($($argument: $type),*) {
            $event;
        }

        $(#[$attribute])*
        #[cfg(not(feature = "tracing"))]
        pub(crate) const fn $name($(_: $type),*) {}
    )*};
}

/// Runs an attempt in its own span.
#[cfg(feature = "tracing")]
pub(crate) fn in_span<F: Future>(
    queue: &str,
    job: &str,
    attempt: u32,
    future: F,
) -> tracing::instrument::Instrumented<F> {
    let span = tracing::info_span!(target: "mtaio::jobs", "job", queue, job, attempt);
    tracing::Instrument::instrument(future, span)
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn in_span<F: Future>(_: &str, _: &str, _: u32, future: F) -> F {
    future
}

events! {
    fn succeeded(queue: &str, job: &str, attempt: u32) =>
        tracing::debug!(target: "mtaio::jobs", queue, job, attempt, "a job succeeded");
    fn failed(queue: &str, job: &str, attempt: u32, retry_after: Duration, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, attempt, ?retry_after, error, "a job failed and will be retried");
    fn dead(queue: &str, job: &str, attempt: u32, error: &str) =>
        tracing::error!(target: "mtaio::jobs", queue, job, attempt, error, "a job failed permanently and is now a dead job");
    fn lost(queue: &str, job: &str, attempt: u32) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, attempt, "a job was dropped because it lost its lease");
    fn may_be_hung(queue: &str, job: &str, running_for: Duration) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, ?running_for, "a job has run for ten leases and may be hung: set a `timeout` for its kind or queue");
    fn value_unstored(queue: &str, job: &str, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, error = for_log(error), "a step's value or a result can't be stored, so each retry repeats its work: return a smaller or plainer value, or wrap the error in `GiveUp`");
    fn taken_over(queue: &str, job: &str, attempt: u32) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, attempt, "a job is starting again because its previous attempt crashed or lost its lease");
    fn unconfirmed(queue: &str, jobs: usize) =>
        tracing::warn!(target: "mtaio::jobs", queue, jobs, "workers stopped before the job store confirmed their last outcomes, so those jobs may run again");
    fn postponed(queue: &str, job: &str, attempt: u32, delay: Duration) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, attempt, ?delay, "a job was postponed because its previous attempt was interrupted");
    fn snoozed(queue: &str, job: &str, attempt: u32, delay: Duration, reason: &str) =>
        tracing::debug!(target: "mtaio::jobs", queue, job, attempt, ?delay, reason = for_log(reason), "a job was snoozed");
    fn outage(queue: &str, group: &str, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, group, error = for_log(error), "a job failed without using an attempt, because its group is waiting out an outage");
    fn often_rejected(queue: &str, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, error = for_log(error), "1,000 attempts were rejected within a minute, and snoozing doesn't back off: use `pause_for` on their group, or set `rate_per_group`");
    fn cancelled(queue: &str, job: &str, attempt: u32) =>
        tracing::info!(target: "mtaio::jobs", queue, job, attempt, "a running job was cancelled");
    fn steps_discarded(queue: &str, job: &str, steps: &[String]) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, ?steps, "the steps of a cancelled job are discarded because its queue has no on_cancel handler");
    fn handed_over(queue: &str, job: &str, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, job, error = for_log(error), "a job waits for a release that can run it, and starts to use up its attempts in an hour");
    fn hook_failed(queue: &str, job: &str, error: &str) =>
        tracing::error!(target: "mtaio::jobs", queue, job, error = for_log(error), "the on_dead hook failed");
    fn dead_removed(queue: &str, jobs: usize) =>
        tracing::info!(target: "mtaio::jobs", queue, jobs, "dead jobs were removed because they were too old or too many");
    fn id_limit_reached(queue: &str, max_ids: u64) =>
        tracing::warn!(target: "mtaio::jobs", queue, max_ids, "a queue has reached its limit of remembered ids, so it forgets jobs early and may run duplicates: raise `max_ids` of `remember`");
    fn push_rejected(queue: &str, error: &StoreError) =>
        tracing::warn!(target: "mtaio::jobs", queue, error = for_log(error), "a push was rejected because the queue or the disk is full");
    fn orphaned(queue: &str, jobs: u64) =>
        tracing::warn!(target: "mtaio::jobs", queue, jobs, "nothing runs the jobs of a queue that is not a registered kind; it may have been renamed");
    fn store_failed(queue: &str, error: &StoreError) =>
        tracing::warn!(target: "mtaio::jobs", queue, error = for_log(mtaio::with_causes(error)), "a call to the job store failed and will be retried");
    fn store_recovered(queue: &str) =>
        tracing::info!(target: "mtaio::jobs", queue, "the job store has recovered");
    fn workers_stopped(queue: &str, error: &StoreError) =>
        tracing::error!(target: "mtaio::jobs", queue, error = for_log(mtaio::with_causes(error)), "workers are stopping after a permanent error of the job store");
    #[cfg(feature = "admin")]
    fn admin_action_started(queue: &str, action: &str, filter: &str) =>
        tracing::info!(target: "mtaio::jobs", queue, action, filter = %filter, "an admin action started in the background");
    #[cfg(feature = "admin")]
    fn admin_action_ended(queue: &str, action: &str, filter: &str, changed: usize, outcome: &str, error: Option<&str>) =>
        tracing::info!(target: "mtaio::jobs", queue, action, filter = %filter, changed, outcome, error = error.map(for_log), "an admin action ended");
    #[cfg(feature = "schedule")]
    fn schedule_failed(queue: &str, schedule: &str, error: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, error = for_log(error), "a schedule failed to push its job and will retry");
    #[cfg(feature = "schedule")]
    fn schedule_step_too_large(queue: &str, schedule: &str, meaning: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, meaning, "a schedule's step is larger than its field, so it runs more often than it says: correct the expression");
    #[cfg(feature = "schedule")]
    fn schedule_clock_ahead(queue: &str, schedule: &str, lead: Duration) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, ?lead, "this instance's clock is ahead of the job store's, so a schedule follows the store's clock: check both clocks");
    #[cfg(feature = "schedule")]
    fn schedule_skipped(queue: &str, schedule: &str, runs: u64, first: &str, last: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, runs, first, last, "a schedule skipped runs that it had missed");
    #[cfg(feature = "schedule")]
    fn schedule_overlapped(queue: &str, schedule: &str, job: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, job, "a schedule skipped a run because another one is still in the queue");
    #[cfg(feature = "schedule")]
    fn schedule_replaced(queue: &str, schedule: &str, job: &str) =>
        tracing::warn!(target: "mtaio::jobs", queue, schedule, job, "a schedule removed an unfinished run to make way for the next one");
}
