use std::time::Duration;

use mtaio::monitor::{Collection, Problem, Section, Severity, Stats};

use crate::store::Counts;

/// The statistics of a queue. See [`JobQueue::stats`](crate::JobQueue::stats).
///
/// [`Registry::watch`](mtaio::monitor::Registry::watch) exports them as metrics and shows them on the live
/// page. Dead jobs, a growing delay and failures of the store appear there under "Needs attention".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStats {
    /// The jobs in the queue, as last reported by the store.
    pub counts: Counts,
    /// How long the next job has been ready to run. It grows while all workers are busy, or none are running.
    pub delay: Duration,
    /// How long the oldest attempt in this process has been running.
    pub longest_running: Duration,
    /// Jobs that succeeded in this process.
    pub succeeded: u64,
    /// Attempts in this process that failed and will be retried.
    pub failed: u64,
    /// Jobs that became dead jobs in this process.
    pub given_up: u64,
    /// Dead jobs that this process removed because of their [age](crate::JobQueueBuilder::remove_dead_after) or
    /// [number](crate::JobQueueBuilder::remove_dead_above).
    pub dead_removed: u64,
    /// Attempts in this process that ended with a snooze or a durable sleep.
    pub snoozed: u64,
    /// Jobs that this process cancelled, wherever they were running.
    pub cancelled: u64,
    /// Jobs that this process released during a shutdown.
    pub given_back: u64,
    /// Jobs that this process dropped because their lease had expired.
    pub lost: u64,
    /// Pushes from this process that were rejected because the queue or the disk was full.
    pub refused: u64,
    /// Failed background calls to the store: by workers, or to refresh the gauges.
    pub store_errors: u64,
    /// Failed attempts to push a scheduled job, for any reason. The schedule retries them.
    pub schedule_errors: u64,
    /// Runs that a schedule in this process skipped or replaced, for any reason.
    pub schedule_skipped: u64,
}

const JOBS: Section = Section::new("Jobs", "mtaio_jobs_waiting").columns(&[
    ("Waiting", "mtaio_jobs_waiting"),
    ("Running", "mtaio_jobs_running"),
    ("Delayed", "mtaio_jobs_delayed"),
    ("Dead", "mtaio_jobs_dead"),
    ("Behind by", "mtaio_jobs_delay_seconds"),
    ("Longest run", "mtaio_jobs_longest_running_seconds"),
    ("Groups", "mtaio_jobs_groups"),
    ("Blocked groups", "mtaio_jobs_blocked_groups"),
    ("Succeeded", "mtaio_jobs_succeeded_total"),
    ("Failed", "mtaio_jobs_failed_total"),
    ("Snoozed", "mtaio_jobs_snoozed_total"),
    ("Cancelled", "mtaio_jobs_cancelled_total"),
]);

impl Stats for JobStats {
    fn tell(&self, metrics: &mut Collection) {
        let Self { counts, delay, .. } = *self;
        metrics.section(&JOBS, |metrics| {
            for (name, help, value) in [
                ("mtaio_jobs_waiting", "Jobs that are due.", counts.waiting),
                ("mtaio_jobs_running", "Jobs that are running.", counts.running),
                ("mtaio_jobs_delayed", "Jobs that are not due yet.", counts.delayed),
                ("mtaio_jobs_dead", "Dead jobs.", counts.dead),
                ("mtaio_jobs_paused", "1 if the queue is paused.", counts.is_paused.into()),
                ("mtaio_jobs_groups", "Groups that have jobs.", counts.groups),
                (
                    "mtaio_jobs_blocked_groups",
                    "Groups that are paused or throttled.",
                    counts.blocked_groups,
                ),
            ] {
                metrics.gauge(name, help, &[], value as f64);
            }
            let help = "How long the next job has been ready to run.";
            metrics.gauge("mtaio_jobs_delay_seconds", help, &[], delay.as_secs_f64());
            let help = "How long the oldest attempt in this process has been running.";
            let longest = self.longest_running.as_secs_f64();
            metrics.gauge("mtaio_jobs_longest_running_seconds", help, &[], longest);
            for (name, help, value) in [
                ("mtaio_jobs_succeeded_total", "Jobs that succeeded.", self.succeeded),
                ("mtaio_jobs_failed_total", "Attempts that failed and are retried.", self.failed),
                ("mtaio_jobs_given_up_total", "Jobs that became dead jobs.", self.given_up),
                (
                    "mtaio_jobs_dead_removed_total",
                    "Dead jobs removed by age or number.",
                    self.dead_removed,
                ),
                ("mtaio_jobs_snoozed_total", "Attempts that snoozed or slept.", self.snoozed),
                ("mtaio_jobs_cancelled_total", "Jobs that were cancelled.", self.cancelled),
                ("mtaio_jobs_given_back_total", "Jobs released at shutdown.", self.given_back),
                ("mtaio_jobs_lost_total", "Jobs that lost their lease.", self.lost),
                ("mtaio_jobs_refused_total", "Pushes to a full queue or disk.", self.refused),
                ("mtaio_jobs_store_errors_total", "Failed calls to the store.", self.store_errors),
                (
                    "mtaio_jobs_schedule_errors_total",
                    "Failed attempts to push a scheduled job.",
                    self.schedule_errors,
                ),
                (
                    "mtaio_jobs_schedule_skipped_total",
                    "Runs that a schedule skipped or replaced.",
                    self.schedule_skipped,
                ),
            ] {
                metrics.counter(name, help, &[], value);
            }
            if counts.may_be_evicted {
                metrics.gauge("mtaio_jobs_evictable", "1 if the server may evict jobs.", &[], 1.0);
            }
            if counts.is_eviction_unknown {
                let text = "can't check whether its server evicts keys: allow `INFO`";
                metrics.problem(Problem::new(Severity::Warning, text));
            }
            if counts.is_paused {
                metrics.problem(Problem::new(Severity::Warning, "is paused"));
            }
            if counts.dead > 0 {
                metrics
                    .problem(Problem::new(Severity::Warning, "has dead jobs").detail(counts.dead));
            }
            let behind = Problem::rising(Severity::Warning, "falls behind", delay.as_secs_f64());
            metrics.problem(behind.detail(format_args!("the next job has waited for {delay:.0?}")));
            // A job queued behind others with the same key is never the next job, so the delay doesn't reflect its
            // wait.
            let more = Problem::rising(
                Severity::Warning,
                "gets more jobs than it finishes",
                counts.waiting as f64,
            );
            metrics.problem(more.detail(format_args!("{} wait", counts.waiting)));
            metrics.problem(Problem::counted(Severity::Critical, "refuses jobs", self.refused));
            metrics.problem(Problem::counted(
                Severity::Warning,
                "has store errors",
                self.store_errors,
            ));
            metrics.problem(Problem::counted(
                Severity::Critical,
                "can't push scheduled jobs",
                self.schedule_errors,
            ));
        });
    }
}
