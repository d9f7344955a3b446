//! The built-in metrics that are absent at first.

/// The built-in metrics that a watched component reports only after it has run, and their help.
///
/// A monitor doesn't report them as unknown, and a bridge to another metrics library can create their
/// instruments in advance. A name that ends in `_total` is a counter, and the others are gauges.
pub const LATE_METRICS: &[(&str, &str)] = &[
    ("mtaio_adaptive_concurrency_latency_seconds", "Latency without queueing."),
    ("mtaio_cache_error_hits_total", "Misses that found a cached error."),
    ("mtaio_cache_stale_total", "Expired values returned."),
    ("mtaio_jobs_evictable", "1 if the server may evict jobs."),
    (
        "mtaio_pipeline_stage_busy_ratio",
        "The share of its concurrency that the stage used, last run.",
    ),
    ("mtaio_pipeline_stage_errors_total", "Errors and panics in the stage."),
    ("mtaio_pipeline_stage_given_total", "Items that the stage returned."),
    ("mtaio_pipeline_stage_longest_seconds", "Longest time, last run."),
    ("mtaio_pipeline_stage_mean_seconds", "Mean time per call, last run."),
    ("mtaio_pipeline_stage_oldest_call_seconds", "Age of the oldest running call."),
    ("mtaio_pipeline_stage_taken_total", "Items that the stage started."),
    ("mtaio_policy_adaptive_rate", "Calls per second that the policy allows."),
    ("mtaio_progress_done", "Items so far."),
    ("mtaio_progress_expected", "Total items."),
    ("mtaio_progress_finished", "1 once finished."),
    ("mtaio_stream_evictable", "1 if the server may evict it."),
    ("mtaio_stream_lag", "Entries not yet delivered."),
    ("mtaio_supervisor_errors_total", "Exits with an error."),
    ("mtaio_supervisor_oldest_call_seconds", "Age of a periodic task's current run."),
    ("mtaio_supervisor_panics_total", "Exits with a panic."),
    ("mtaio_supervisor_restarts_total", "Restarts."),
    ("mtaio_supervisor_running", "1 while the task runs."),
    ("mtaio_supervisor_runs_total", "Runs of a periodic task that have ended."),
];
