//! The policy of `docs/components/policies.md` in a rush. The tests check it, and the guide plots it.

use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio::time::timeout;
use mtaio_sim::Sim;

use super::service::{Profile, Shape, Unavailable};
use super::traffic::{Disturbance, Remote, Timeline, Traffic};

const SECOND: Duration = Duration::from_secs(1);

/// A service that can handle 80 calls a second gets 50, and 120 for a minute.
pub const GUIDE_RUSH: Traffic = Traffic {
    service: Profile::new(32, 400, Shape::Tail(2.0)),
    finishes_abandoned: true,
    rate: 50.0,
    disturbance: Disturbance::Rush(120.0),
    during: 30..90,
    seconds: 180,
};

/// The limit on the total time of a call.
#[derive(Clone, Copy, Debug)]
pub enum Patience {
    /// The `deadline` stage, as in the guide.
    Deadline,
    /// The caller drops the call after the same time, and the concurrency limit has this `max_wait`.
    Caller(Option<Duration>),
}

pub async fn guide_rush(rt: &Sim, patience: Patience) -> Result<Timeline, ConfigError> {
    let policy = Arc::new(policy(rt, patience)?);
    let call = |remote: Remote| {
        let (rt, policy) = (rt.clone(), Arc::clone(&policy));
        async move {
            let call = policy.run(async move |_| remote.call().await);
            matches!(timeout(&rt, 5 * SECOND, call).await, Ok(Ok(_)))
        }
    };
    Ok(GUIDE_RUSH.run(rt, call).await)
}

fn policy(rt: &Sim, patience: Patience) -> Result<Policy<Unavailable>, ConfigError> {
    let mut concurrency = ConcurrencyLimiter::new(rt, 32)?;
    if let Patience::Caller(Some(max_wait)) = patience {
        concurrency = concurrency.max_wait(max_wait)?;
    }
    let rate = RateLimiter::new(rt, Rate::per_second(200)?, 20)?.max_wait(SECOND)?;
    // A deadline that is never reached is as good as none.
    let deadline = if matches!(patience, Patience::Deadline) { 5 } else { 3_600 };

    let policy = Policy::builder(rt)
        .deadline(deadline * SECOND)
        .retry(Retry::builder().max_attempts(4).any_error().build()?)
        .breaker(&CircuitBreaker::builder(rt).build()?)
        .concurrency_limit(&concurrency)
        .rate_limit(&rate)
        .timeout(SECOND)
        .build()?;
    Ok(policy)
}
