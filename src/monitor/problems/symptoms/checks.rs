//! The table of symptoms.
//!
//! Counters can't tell a hang from a long wait that is by design, so anything that a healthy
//! program can show is only an `Info`, and its text claims no more than the metrics prove.
//!
//! A hang is judged by an age, because input without output also fits a cache that is seldom
//! loaded, an event without a listener, or a debouncer with a long delay. A broker's fetch has no
//! age, because an idle one waits too.

use super::sum::{BROKEN_BODIES, OPENTELEMETRY_BROKEN_BODIES, Sum};
use crate::monitor::alerts::alert::Severity::{self, Critical, Info, Warning};

pub(super) struct Check {
    pub(super) severity: Severity,
    pub(super) text: &'static str,
    pub(super) test: Test,
}

#[derive(Clone, Copy)]
pub(super) enum Test {
    /// The share of failures in `total` stays `above` a bound. `backlog` may await a retry.
    Fails { failures: Sum, total: Sum, backlog: Sum, above: f64 },
    /// The same for the puts of a queue that has `len` items.
    Rejects { rejected: Sum, total: Sum, len: Sum, above: f64 },
    /// The last runs of a periodic task have failed.
    RunsFail { runs: Sum, failures: Sum },
    /// Work is always `waiting`, and `done` stands still.
    Stalls { waiting: Sum, done: Sum },
    /// Nothing that was `started` ends, although there are `min_new` more.
    PilesUp { live: Sum, started: Sum, min_new: f64 },
    /// An age in seconds is high.
    Hangs { age: Sum },
}

impl Test {
    /// Returns the sum that a component must have for the test to apply, and the other sums that
    /// the test reads.
    pub(super) fn sums(self) -> (Sum, Vec<Sum>) {
        match self {
            Self::Fails { failures, total, backlog, .. } => (failures, vec![total, backlog]),
            Self::Rejects { rejected, total, len, .. } => (rejected, vec![total, len]),
            Self::RunsFail { runs, failures } => (runs, vec![failures]),
            Self::Stalls { waiting, done } => (waiting, vec![done]),
            Self::PilesUp { live, started, .. } => (live, vec![started]),
            Self::Hangs { age } => (age, Vec::new()),
        }
    }
}

const REQUESTS: &str = "http_server_requests_total";
const OPENTELEMETRY_REQUESTS: &str = "http_server_request_duration_seconds";
const RESPONSES: Sum = Sum::of(&["mtaio_client_responses_total"]);

pub(super) const CHECKS: &[Check] = &[
    route_fails(&[REQUESTS, BROKEN_BODIES]),
    route_fails(&[OPENTELEMETRY_REQUESTS, OPENTELEMETRY_BROKEN_BODIES]),
    route_is_not_served(Sum::of(&[REQUESTS])),
    route_is_not_served(Sum::of(&[OPENTELEMETRY_REQUESTS])),
    Check {
        severity: Warning,
        text: "has requests that fail, are rejected or are abandoned",
        test: fails(RESPONSES.only(|it| !matches!(it, "2xx" | "3xx" | "4xx")), RESPONSES, 0.8),
    },
    Check {
        // It could be a 401, but also the 404 of a lookup that seldom finds anything.
        severity: Info,
        text: "has calls that end in a permanent error",
        test: fails(
            Sum::of(&["mtaio_policy_gave_up_total"]).only(|reason| reason == "stopped"),
            Sum::of(&["mtaio_policy_attempts_total"]),
            0.95,
        ),
    },
    Check {
        severity: Warning,
        text: "has batches that fail",
        test: fails(
            Sum::of(&["mtaio_bulk_failed_total"]),
            Sum::of(&["mtaio_bulk_batches_total"]),
            0.8,
        ),
    },
    Check {
        severity: Warning,
        text: "rejects puts, as it is full",
        test: Test::Rejects {
            rejected: Sum::of(&["mtaio_queue_rejected_total"]),
            total: Sum::of(&["mtaio_queue_rejected_total", "mtaio_queue_taken_total"]),
            len: Sum::of(&["mtaio_queue_items"]),
            above: 0.5,
        },
    },
    attempts_fail(
        &["mtaio_jobs_failed_total", "mtaio_jobs_given_up_total", "mtaio_jobs_succeeded_total"],
        Sum::of(&["mtaio_jobs_delayed"]),
    ),
    attempts_fail(
        &[
            "mtaio_stream_failed_total",
            "mtaio_stream_given_up_total",
            "mtaio_stream_finished_total",
        ],
        Sum::of(&["mtaio_stream_retrying"]),
    ),
    attempts_fail(
        &["mtaio_broker_retried_total", "mtaio_broker_dead_total", "mtaio_broker_finished_total"],
        Sum::ZERO,
    ),
    Check {
        severity: Warning,
        text: "has runs that fail",
        test: Test::RunsFail {
            runs: Sum::of(&["mtaio_supervisor_runs_total"]),
            failures: Sum::of(&["mtaio_supervisor_errors_total", "mtaio_supervisor_panics_total"]),
        },
    },
    stalls("has items, but none is taken", &["mtaio_queue_items"], &["mtaio_queue_taken_total"]),
    stalls(
        "has messages, but reads none",
        &["mtaio_subscriber_waiting"],
        &["mtaio_subscriber_received_total"],
    ),
    stalls(
        "has emits that wait for a handler or a full stream",
        &["mtaio_emitter_in_flight"],
        &["mtaio_emitter_handled_total"],
    ),
    stalls("is at its rate limit, so callers wait", &["mtaio_rate_limit_waiting"], &[]),
    stalls("is at its window's limit, so callers wait", &["mtaio_window_limit_waiting"], &[]),
    Check {
        severity: Info,
        text: "gets more and more tasks, but none ends",
        test: Test::PilesUp {
            live: Sum::of(&["mtaio_executor_live"]),
            started: Sum::of(&["mtaio_executor_started_total"]),
            min_new: 10.0,
        },
    },
    hangs("has a load that is still running", &["mtaio_cache_oldest_load_seconds"]),
    hangs("has a save that is still running", &["mtaio_debouncer_oldest_call_seconds"]),
    hangs("has a run that hasn't ended", &["mtaio_supervisor_oldest_call_seconds"]),
    hangs("has a call that is still running", &["mtaio_pipeline_stage_oldest_call_seconds"]),
    hangs("has an attempt that is still running", &["mtaio_jobs_longest_running_seconds"]),
];

const fn fails(failures: Sum, total: Sum, above: f64) -> Test {
    Test::Fails { failures, total, backlog: Sum::ZERO, above }
}

/// `metrics` counts the requests and their broken bodies.
const fn route_fails(metrics: &'static [&'static str; 2]) -> Check {
    let [requests @ .., _broken_bodies] = metrics;
    let failures = Sum::of(metrics).only(|status| status.starts_with('5') || status == "error");
    Check {
        severity: Critical,
        text: "keeps failing requests",
        test: fails(failures, Sum::of(requests), 0.05),
    }
}

/// Clients that hedge or exceed their quota cause some of these when nothing is wrong.
const fn route_is_not_served(requests: Sum) -> Check {
    let unserved = requests.only(|status| matches!(status, "429" | "dropped"));
    let text = "has clients that give up or get a 429";
    Check { severity: Warning, text, test: fails(unserved, requests, 0.8) }
}

/// `outcomes` counts the attempts that are retried, those that failed for good, and the successes.
const fn attempts_fail(outcomes: &'static [&'static str; 3], backlog: Sum) -> Check {
    let [failures @ .., _successes] = outcomes;
    let failures = Sum::of(failures);
    let test = Test::Fails { failures, total: Sum::of(outcomes), backlog, above: 0.8 };
    Check { severity: Warning, text: "has attempts that fail", test }
}

const fn stalls(
    text: &'static str,
    waiting: &'static [&'static str],
    done: &'static [&'static str],
) -> Check {
    let test = Test::Stalls { waiting: Sum::of(waiting), done: Sum::of(done) };
    Check { severity: Info, text, test }
}

const fn hangs(text: &'static str, age: &'static [&'static str]) -> Check {
    Check { severity: Info, text, test: Test::Hangs { age: Sum::of(age) } }
}
