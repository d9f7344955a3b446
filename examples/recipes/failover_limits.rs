// Gives each endpoint a name and its own limits. If an endpoint is at its limits, a call waits for
// up to the list's `max_wait`, and then tries the next endpoint. That move uses neither an attempt
// nor the retry budget. If your deadline is under 5 s, lower the list's `max_wait` to a fifth of
// the deadline. Otherwise, concurrency limiters may not protect the endpoints from an overload.
//
// To limit tokens, pass each call's estimate with `endpoints.run(&policy.with_cost(&cost), ..)`.
// The real cost is charged to the endpoint that served the call.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let providers = Endpoints::in_order([("free", 1), ("paid", 100_000)])
        .configure(|&(name, per_day), endpoint| {
            // Pausing an endpoint also suspends its rate and cost limiters, so put a limiter that
            // covers several endpoints in the policy. Give each limiter its own `max_wait`, or a
            // call in an overload can wait so long that it has no time left to finish.
            let rate = RateLimiter::new(endpoint.runtime(), Rate::per_day(per_day)?, 1)?
                .max_wait(Duration::from_secs(5))?;
            Ok(endpoint.name(name).rate_limit(&rate))
        })
        .timeout(Duration::from_secs(10)) // Per attempt. Here it excludes the wait for the limits.
        .build(&rt)?;
    let policy =
        Policy::builder(&rt).deadline(Duration::from_secs(30)).retry(Retry::default()).build()?;

    for expected in ["free", "paid"] {
        let used = providers
            .run(&policy, async |provider, _attempt| anyhow::Ok(provider.0))
            .await
            .flatten_err()?;
        assert_eq!(used, expected);
    }
    Ok(())
}
