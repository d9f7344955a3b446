// An alert rule that fires for each route whose p99 latency stays above a second. It covers only
// recent requests, so a healthy week doesn't hide a slow hour. Pass it to your monitor's `rule`
// method. For one p99 over all routes, use `p99.sum()`.
//
// Keep the threshold below your clients' timeout. A request ends when its client disconnects, so no
// latency exceeds that timeout.
//
// The rule needs a request in every window. For a quiet route, lengthen the window and the rule's
// other durations. Don't add a `min_volume`, because clients send fewer requests to a slow service.

use mtaio::monitor::{Rule, Signal};
use std::time::Duration;

fn slow_requests() -> Rule {
    let minute = Duration::from_mins(1);
    let p99 = Signal::recent_percentile("http_server_request_seconds", 99.0, minute);
    Rule::above("slow", p99, 1.0)
        .message("the p99 latency is high, in seconds")
        .recovery_threshold(0.8)
        .for_at_least(2 * minute) // Longer than the window, or one slow request can fire it.
        .keep_for(minute)
}
