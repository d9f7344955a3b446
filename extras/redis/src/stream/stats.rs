use std::time::Duration;

use mtaio::monitor::{Collection, Problem, Section, Severity, Stats};

use crate::eviction;

/// Statistics of a consumer group and of one [`Consumer`](super::Consumer) in it.
///
/// [`Registry::watch`](mtaio::monitor::Registry::watch) exports them as metrics and shows them on the live
/// page. Dead letters, lost entries and a growing age appear there under "Needs attention".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamStats {
    /// Entries delivered to the group but not yet finished. This and the next three fields are refreshed at least
    /// every 5 s while a pipeline serves the consumer.
    pub pending: u64,
    /// Entries not yet delivered to the group. `None` if the server doesn't know: before Redis 7, after deletions, or
    /// until a group that started mid-stream has caught up.
    pub lag: Option<u64>,
    /// Entries in the dead-letter stream.
    pub dead: u64,
    /// The age of the oldest unfinished entry of the stream, by its id.
    pub age: Duration,
    /// Entries that this consumer is processing.
    pub in_work: usize,
    /// Entries that failed here and wait for their next attempt.
    pub retrying: usize,
    /// Entries that this consumer has finished.
    pub finished: u64,
    /// Attempts by this consumer that failed and will be retried.
    pub failed: u64,
    /// Entries that this consumer dead-lettered.
    pub given_up: u64,
    /// Entries that this consumer released at shutdown.
    pub given_back: u64,
    /// Entries that other consumers claimed while this one was stalled or disconnected.
    pub lost: u64,
    /// Entries that this consumer found trimmed or deleted before they were finished. Counting entries that were never
    /// read requires Redis 7, `XINFO` and `XGROUP SETID`.
    pub trimmed: u64,
    /// Failed calls to the server.
    pub errors: u64,
    /// Whether the server may evict the stream when it runs out of memory. Set `maxmemory-policy` to `noeviction`.
    pub may_be_evicted: bool,
    /// Whether the server hides its eviction policy, usually because the user may not run `INFO`.
    pub is_eviction_unknown: bool,
    /// What `may_be_evicted` was after the first check.
    pub(super) was_evictable_at_first: bool,
}

const STREAMS: Section = Section::new("Streams", "mtaio_stream_pending").columns(&[
    ("Waiting", "mtaio_stream_lag"),
    ("Pending", "mtaio_stream_pending"),
    ("Dead", "mtaio_stream_dead"),
    ("Oldest", "mtaio_stream_age_seconds"),
    ("Finished", "mtaio_stream_finished_total"),
    ("Failed", "mtaio_stream_failed_total"),
]);

impl Stats for StreamStats {
    fn tell(&self, metrics: &mut Collection) {
        let Self { pending, lag, dead, age, .. } = *self;
        metrics.section(&STREAMS, |metrics| {
            if let Some(lag) = lag {
                let help = "Entries not yet delivered.";
                metrics.gauge("mtaio_stream_lag", help, &[], lag as f64);
            }
            for (name, help, value) in [
                ("mtaio_stream_pending", "Entries in progress or awaiting a retry.", pending),
                ("mtaio_stream_dead", "Dead letters.", dead),
                ("mtaio_stream_in_work", "Entries in progress here.", self.in_work as u64),
                ("mtaio_stream_retrying", "Failed entries awaiting a retry.", self.retrying as u64),
            ] {
                metrics.gauge(name, help, &[], value as f64);
            }
            let help = "Age of the oldest unfinished entry.";
            metrics.gauge("mtaio_stream_age_seconds", help, &[], age.as_secs_f64());
            for (name, help, value) in [
                ("mtaio_stream_finished_total", "Entries finished.", self.finished),
                ("mtaio_stream_failed_total", "Failed attempts that will be retried.", self.failed),
                ("mtaio_stream_given_up_total", "Entries that became dead letters.", self.given_up),
                ("mtaio_stream_given_back_total", "Entries released at shutdown.", self.given_back),
                ("mtaio_stream_lost_total", "Entries lost to other consumers.", self.lost),
                (
                    "mtaio_stream_trimmed_total",
                    "Entries trimmed before they were finished.",
                    self.trimmed,
                ),
                ("mtaio_stream_errors_total", "Failed calls to the server.", self.errors),
            ] {
                metrics.counter(name, help, &[], value);
            }
            if dead > 0 {
                metrics.problem(Problem::new(Severity::Warning, "has dead letters").detail(dead));
            }
            let behind = Problem::rising(Severity::Warning, "falls behind", age.as_secs_f64());
            metrics.problem(behind.detail(format_args!("the oldest entry is {age:.0?} old")));
            let trimmed = "is trimmed before its entries are finished";
            metrics.problem(Problem::counted(Severity::Critical, trimmed, self.trimmed));
            metrics.problem(Problem::counted(Severity::Warning, "has server errors", self.errors));

            if self.may_be_evicted {
                metrics.gauge("mtaio_stream_evictable", "1 if the server may evict it.", &[], 1.0);
            }
            let status = eviction::Status {
                may_be_evicted: self.may_be_evicted,
                was_evictable_at_first: self.was_evictable_at_first,
                is_unknown: self.is_eviction_unknown,
            };
            eviction::report(metrics, status);
        });
    }
}
