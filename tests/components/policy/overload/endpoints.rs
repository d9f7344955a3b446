//! Endpoints with their own limits, in a rush.

use std::sync::Arc;

use mtaio::ConfigError;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{EndpointBuilder, Endpoints, Policy, Retry};
use mtaio_test::ms;
use mtaio_test::overload::{Disturbance, Profile, Remote, Shape, Traffic};

use super::scores::measure_seeds;

type Configure = fn(EndpointBuilder) -> Result<EndpointBuilder, ConfigError>;

/// Four endpoints that can each handle 5 calls a second get 10 in all, and 40 for 90 s.
fn assert_survives_a_rush(name: &str, deadline_millis: u64, configure: Configure) {
    let traffic = Traffic {
        service: Profile::new(1_000, 400, Shape::Tail(2.0)),
        finishes_abandoned: false,
        rate: 10.0,
        disturbance: Disturbance::Rush(40.0),
        during: 10..100,
        seconds: 140,
    };
    let names = ["goodput in a rush", "served after it"]
        .map(|score| format!("endpoints, {name}, {deadline_millis} ms: {score}"));
    let [during, after] = measure_seeds(3, [&names[0], &names[1]], async |rt| {
        let endpoints =
            Endpoints::in_order([(); 4]).configure(move |(), endpoint| configure(endpoint));
        // The default, or a fifth of a short deadline, as the guide advises.
        let max_wait = ms(1_000.min(deadline_millis / 5));
        let endpoints = endpoints.max_wait(max_wait).build(&rt).unwrap();
        let policy = Policy::builder(&rt)
            .deadline(ms(deadline_millis))
            .retry(Retry::builder().any_error().build().unwrap());
        let policy = Arc::new(policy.build().unwrap());

        let call = |remote: Remote| {
            let (policy, endpoints) = (Arc::clone(&policy), endpoints.clone());
            let attempt = async move |_: Arc<()>, _| remote.call().await;
            async move { endpoints.run(&*policy, attempt).await.is_ok() }
        };
        let timeline = traffic.run(&rt, call).await;
        [timeline.goodput(10..100) / 20.0, timeline.success_rate(120..140)]
    });
    assert!(during.median() >= 0.9 && after.median() >= 0.98);
}

#[test]
#[ignore = "slow"]
fn late_calls_do_not_take_the_permits_of_other_endpoints() {
    for deadline in [5_000, 2_000] {
        assert_survives_a_rush("concurrency", deadline, |endpoint| {
            let limit = ConcurrencyLimiter::new(endpoint.runtime(), 2)?;
            Ok(endpoint.concurrency_limit(&limit))
        });
    }
}

#[test]
#[ignore = "slow"]
fn max_wait_keeps_the_rate_limits_of_endpoints_useful() {
    assert_survives_a_rush("rate", 30_000, |endpoint| {
        let rate = RateLimiter::new(endpoint.runtime(), Rate::per_second(5)?, 1)?;
        Ok(endpoint.rate_limit(&rate.max_wait(ms(5_000))?))
    });
}
