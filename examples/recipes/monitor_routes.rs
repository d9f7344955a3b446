// Alert rules for one route that fails. Busy, healthy routes hide it from the overall error rate,
// so `sum_by` compares each route's failures with its own requests.

use mtaio::monitor::{Rule, Signal};
use std::time::Duration;

fn failing_routes() -> [Rule; 2] {
    let minute = Duration::from_mins(1);
    let requests = || Signal::increase("http_server_requests_total", minute).sum_by(&["route"]);
    let share = |name: &str, statuses: &str, bound: f64| {
        let failures = requests().matching("status", statuses);
        Rule::above(name, failures.over(requests()), bound)
            .min_volume(requests(), 10.0) // Silent for a route with fewer requests a minute.
            .for_at_least(2 * minute)
            .keep_for(minute)
    };
    let errors = share("route_errors", "5xx|error", 0.2).recovery_threshold(0.1);
    let dropped = share("route_dropped", "dropped", 0.5).recovery_threshold(0.4);
    [
        errors.message("a high share of requests fails"),
        dropped.message("a high share of clients gives up"),
    ]
}
