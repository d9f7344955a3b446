//! `max_wait` keeps the shared limiters useful when they are overloaded under a deadline.

use std::assert_matches;
use std::sync::Arc;

use mtaio::limit::{AcquireError, Limiter, LimiterExt, Rate};
use mtaio::time::Deadline;
use mtaio::{Retryable, RuntimeExt};
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::limit_client::Client;

/// Two instances together start 40 calls of 200 ms a second, for 10 s. Returns how many succeed.
async fn overload<L: Limiter>(rt: &Sim, instances: [L; 2]) -> usize {
    let instances = instances.map(Arc::new);
    let mut calls = Vec::new();
    for number in 0..400 {
        let (clock, limiter) = (rt.clone(), Arc::clone(&instances[number % 2]));
        calls.push(rt.spawn(async move {
            let call = limiter.run(async { clock.sleep(ms(200)).await });
            Deadline::after(&clock, ms(1_000)).run(&clock, call).await
        }));
        rt.sleep(ms(25)).await;
    }

    let mut served = 0;
    for call in calls {
        match call.await.unwrap().expect("no call should reach its deadline") {
            Ok(()) => served += 1,
            Err(error) => {
                assert_matches!(error, AcquireError::Elapsed(time) if time.limit() == ms(500));
                assert!(error.is_retryable());
            }
        }
    }
    rt.sleep(ms(1_000)).await; // The instances return their permits.
    served
}

#[test]
fn an_overloaded_rate_limit_serves_its_rate() {
    Sim::run(0, async |rt| {
        let server = Client::new(&rt);
        let instances = [(); 2].map(|()| {
            let rate = Rate::per_second(20).unwrap();
            let limiter = SharedRateLimiter::builder(&server.another(), "calls", rate, 2);
            limiter.build(&rt).unwrap().max_wait(ms(500)).unwrap().for_key("ada").unwrap()
        });
        let served = overload(&rt, instances).await;
        assert!((190..=215).contains(&served), "{served} calls were served");
    });
}

#[test]
fn an_overloaded_concurrency_limit_keeps_its_permits_busy() {
    Sim::run(0, async |rt| {
        let server = Client::new(&rt);
        let instances = [(); 2].map(|()| {
            let limiter = SharedConcurrencyLimiter::builder(&server.another(), "calls", 4);
            limiter.build(&rt).unwrap().max_wait(ms(500)).unwrap()
        });
        let served = overload(&rt, instances).await;
        assert!((190..=215).contains(&served), "{served} calls were served");
    });
}
