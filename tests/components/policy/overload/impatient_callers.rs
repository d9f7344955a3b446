//! The limits of overloaded endpoints shed load only if callers wait for the endpoints' timeout.

use std::sync::Arc;
use std::time::Duration;

use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;
use mtaio_test::overload::Shape::Tail;
use mtaio_test::overload::{Disturbance, Profile, Service, Traffic};

const USUAL: Profile = Profile::new(10, 200, Tail(3.5));
const SLOW: Profile = Profile::new(10, 2_000, Tail(3.5));

/// How a caller gives up.
#[derive(Clone, Copy, Debug)]
enum Patience {
    Timeout(Duration),
    Deadline(Duration),
}

/// Returns the share of the calls that succeed from 10 s after a slowdown of both endpoints.
///
/// The endpoints' waits and timeout have the guide's proportions, and add up to 1.7 times `limit`.
async fn share_after_a_slowdown(rt: Sim, limit: Duration, patience: Patience) -> f64 {
    let services = [Service::new(&rt, USUAL), Service::new(&rt, USUAL)];
    let endpoints = Endpoints::in_order(services.clone()).configure(move |_, endpoint| {
        let limiter = AdaptiveConcurrency::new(endpoint.runtime(), Adaptation::new())?;
        Ok(endpoint.concurrency_limit(&limiter.max_wait(limit / 2)?))
    });
    let endpoints = endpoints.max_wait(limit / 5).timeout(limit).build(&rt).unwrap();
    let policy =
        Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap()).build().unwrap();
    let client = Arc::new((endpoints, policy));

    let start = rt.now();
    let call = |_| {
        let is_slow = (10..40).contains(&(rt.now() - start).as_secs());
        for service in &services {
            service.set(if is_slow { SLOW } else { USUAL });
        }

        let spawner = rt.clone();
        let attempt = async move |service: Arc<Service>, _| {
            let work = spawner.spawn_isolated(async move { service.call().await });
            work.detach_on_drop().await.unwrap()
        };
        let client = Arc::clone(&client);
        let rt = rt.clone();
        async move {
            let call = client.0.run(&client.1, attempt);
            let result = match patience {
                Patience::Timeout(time) => timeout(&rt, time, call).await,
                Patience::Deadline(time) => Deadline::after(&rt, time).run(&rt, call).await,
            };
            matches!(result, Ok(Ok(_)))
        }
    };

    // The services above are the ones that slow down, at two thirds of their capacity.
    let traffic = Traffic {
        service: USUAL,
        finishes_abandoned: true,
        rate: 66.0,
        disturbance: Disturbance::Rush(66.0),
        during: 10..40,
        seconds: 65,
    };
    traffic.run(&rt, call).await.success_rate(50..65)
}

fn share(limit: Duration, patience: Patience) -> f64 {
    let scenario = |rt| share_after_a_slowdown(rt, limit, patience);
    let share = Explore::new().allow_leaks().run_seed(0, scenario).unwrap();
    println!("{limit:?}, {patience:?}: {share}");
    share
}

#[test]
#[ignore = "slow"]
fn the_overload_goes_on_if_callers_give_up_before_the_timeout() {
    for patience in [Patience::Timeout, Patience::Deadline] {
        assert!(share(ms(1_000), patience(ms(900))) < 0.1);
    }
}

#[test]
#[ignore = "slow"]
fn the_overload_ends_if_callers_wait_twice_as_long_as_an_attempt_can_take() {
    for patience in [Patience::Timeout, Patience::Deadline] {
        assert!(share(ms(500), patience(ms(1_800))) > 0.9);
    }
}
