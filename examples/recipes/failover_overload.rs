// Gives each endpoint an adaptive limit, so that retries can't keep all endpoints overloaded.
//
// The limits can reject most of a sudden burst of slow calls, even if the endpoints could serve it.
// Each limit starts at 20, and grows only as calls succeed. If you expect bursts, raise the limit's
// `start`. For an endpoint with only a few workers, keep `start` below its capacity.
//
// Each instance has its own limits, so divide `start` among the instances. A limit never falls
// below 1, so each instance can send an endpoint one call per `timeout`. If those calls alone
// exceed the endpoint's capacity, the overload doesn't end. In that case, lengthen the `timeout`.
// For example, 50 instances with `start(1)` kept two endpoints of 40 calls a second overloaded with
// a `timeout` of 1 s, and recovered with 2 s.
//
// With only a few instances, you can raise the minimum of the limit's `range`. Keep the sum of
// their minimums below the endpoint's capacity.

use std::time::Duration;

use mtaio::Runtime;
use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::policy::{Endpoints, Policy, Retry};

struct Client {
    regions: Endpoints<&'static str>,
    policy: Policy<anyhow::Error>,
}

fn client(rt: &impl Runtime) -> anyhow::Result<Client> {
    let regions = Endpoints::in_order(["eu.example", "us.example"])
        .configure(|_, region| {
            let limit = AdaptiveConcurrency::new(region.runtime(), Adaptation::new())?;
            Ok(region.concurrency_limit(&limit.max_wait(Duration::from_millis(500))?))
        })
        .max_wait(Duration::from_millis(200)) // Then a call tries the next region.
        // If your callers give up before this fires, the overload can last forever. Keep the sum of
        // the `timeout` and both `max_wait` settings below half of the time that callers wait.
        .timeout(Duration::from_secs(1)) // Timeouts lower the region's limit.
        .build(rt)?;
    let retry = Retry::builder().unless_permanent().build()?;
    Ok(Client { regions, policy: Policy::builder(rt).retry(retry).build()? })
}
