// A consumer for stream_log_shipper.rs that keeps up while one tenant is down. It needs mtaio-redis
// with the `streams` feature.
//
// A consumer takes retries before new entries, and the default backoff would retry thousands of the
// tenant's entries every few seconds. So retry less often, and let more entries wait. If millions
// of entries can fail in an outage, don't raise `max_retrying` that far. Archive the tenant's lines
// in the sink, or give each tenant its own stream.
//
// The stage must not retry a batch that the tenant's breaker has rejected. The tenant's next full
// batch would wait for those backoffs, and block all tenants. On `BreakerError::Open(open)`, fail
// each line with `open.into()`. Then replace `unless_permanent()` with a `classify` that returns
// `Verdict::Stop` for `Open` and `GiveUp`, and `Verdict::Again` for other errors.

use std::time::Duration;

use mtaio::time::{Backoff, Jitter};
use mtaio::{ConfigError, Runtime};
use mtaio_redis::RedisNode;
use mtaio_redis::stream::Consumer;

fn logs(rt: &impl Runtime, node: &RedisNode) -> Result<Consumer, ConfigError> {
    let backoff = Backoff::exponential(Duration::from_mins(1)).with_max(Duration::from_hours(1));
    Consumer::builder(node, "logs", "shipper")
        .backoff(backoff.with_jitter(Jitter::Equal)) // The stage's `retry` covers brief failures.
        .max_retrying(50_000)
        .build(rt)
}
