// Limits each tenant's events to the rate of its plan, across all instances. It needs
// `mtaio-redis`. In one process, `KeyedRateLimiter::for_key_with` does the same.

use mtaio::limit::{AcquireError, Rate, RateSettings};
use mtaio::{ConfigError, Runtime};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::SharedRateLimiter;

/// While Redis is down, each instance enforces the plans by itself.
fn tenants(rt: &impl Runtime, node: &RedisNode) -> Result<SharedRateLimiter, ConfigError> {
    let limiter = SharedRateLimiter::builder(node, "events", Rate::per_second(100)?, 1_000);
    Ok(limiter.build(rt)?.without_waiting())
}

/// Returns an HTTP status. Pass the tenant's current plan with each request.
async fn admit(tenants: &SharedRateLimiter, tenant: &str, plan: &RateSettings, events: u32) -> u16 {
    let Ok(limiter) = tenants.for_key_with(tenant, plan.rate, plan.burst) else {
        return 403; // An invalid plan, such as one with a burst of 0.
    };
    match limiter.acquire_many(events.max(1)).await {
        Ok(()) => 202,
        Err(AcquireError::Limited { .. }) => 429,
        // Waiting won't help, so the client must split its batch.
        Err(AcquireError::Weight(_)) => 413,
        Err(_) => 503,
    }
}
