// Five alert rules that suit an HTTP service. The first four read the requests that a
// `MetricsLayer` counts. Without one, the monitor raises an `unknown_metric` warning.
//
// `errors` fires when over 5% of the last minute's requests have failed, for two minutes. `broken`
// does the same for responses whose body breaks after a successful head, and `dropped` for over 20%
// of requests whose client disconnected. `low_traffic` catches an outage in which those three
// resolve for lack of requests.
// `runtime_blocked` fires when a task blocks the runtime.
//
// With `MetricsLayer::opentelemetry`, use `http_server_request_duration_seconds_count` and
// `matching("error_type", "5xx|_OTHER")`, or `"cancelled"` for dropped requests. Its broken bodies
// are in `http_server_broken_responses_total`.

use std::time::Duration;

use mtaio::monitor::{Alert, Monitor, Registry, Rule, Severity, Signal};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let registry = Registry::new();
    registry.watch_runtime("main", &rt)?;

    let minute = Duration::from_mins(1);
    let requests = || Signal::increase("http_server_requests_total", minute);
    let with_status = |statuses: &str| requests().matching("status", statuses);
    let share = |name: &str, failures: Signal, bound: f64| {
        // Call `sum` on both sides of `over`. Otherwise, each status is divided by itself.
        Rule::above(name, failures.sum().over(requests().sum()), bound)
            // Silent below this many a minute, so lower it for a small service.
            .min_volume(requests().sum(), 100.0)
            .for_at_least(2 * minute) // Longer than the window, or one short burst fires it.
            .keep_for(minute)
            .severity(Severity::Critical)
    };
    let errors = share("errors", with_status("5xx|error"), 0.05).recovery_threshold(0.02);
    let broken_bodies = Signal::increase("http_server_broken_bodies_total", minute);
    let broken = share("broken", broken_bodies, 0.05).recovery_threshold(0.02);
    // Clients that hedge or cancel their calls cause dropped requests even if nothing is wrong.
    // Keep these thresholds above your normal share, and alert on latency to catch rarer hangs.
    let dropped = share("dropped", with_status("dropped"), 0.2).recovery_threshold(0.15);
    // A series with labels can't fire a rule before its first event. So this misses an instance
    // that never gets a request, and a rule on the success rate would miss one that never succeeds.
    let low_traffic = Rule::below("low_traffic", requests().sum(), 100.0);
    let lag = Rule::above("runtime_blocked", Signal::value("mtaio_runtime_max_lag_seconds"), 0.25);

    let monitor = Monitor::builder(&rt)
        .registry(&registry)
        .rule(errors.message("a high share of requests fails"))
        .rule(broken.message("a high share of response bodies breaks"))
        .rule(dropped.message("a high share of clients gives up"))
        .rule(low_traffic.message("few requests a minute arrive"))
        .rule(lag.message("tasks wait for the runtime, in seconds"))
        .on_alert(async |alert: &Alert| eprintln!("{alert}"))
        .start()?;

    let served = serve(&rt, &registry).await;
    monitor.shutdown().await; // Delivers pending alerts, even if the service has failed.
    served
}

async fn serve(_rt: &Tokio, _registry: &Registry) -> anyhow::Result<()> {
    Ok(()) // Your server, with a `MetricsLayer` on this registry.
}
