//! The keys of a shared rate limiter, their plans, and incoming requests during an outage.

use std::assert_matches;

use mtaio::keyed::PerKey;
use mtaio::limit::{AcquireError, Rate};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::limit::{
    Fallback, SharedConcurrencyLimiter, SharedRateLimiter, SharedRateLimiterBuilder,
};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::limit_client::{Client, Condition, explore, explore_seeds};

fn per_second(count: u32) -> Rate {
    Rate::per_second(count).unwrap()
}

/// A limit of 10 calls per second, with bursts of 5.
fn builder(client: &Client) -> SharedRateLimiterBuilder {
    SharedRateLimiter::builder(client, "calls", per_second(10), 5)
}

/// Makes a request every 5 ms for 5 s, each through a new handle, and counts the admitted ones.
async fn admitted(rt: &Sim, limiter: impl Fn(usize) -> SharedRateLimiter) -> u32 {
    let end = rt.now() + ms(5_000);
    let mut count = 0;
    for request in (0..).take_while(|_| rt.now() < end) {
        match limiter(request).acquire().await {
            Ok(()) => count += 1,
            Err(error) => assert_matches!(error, AcquireError::Limited { .. }),
        }
        rt.sleep(ms(5)).await;
    }
    count
}

#[test]
fn instances_share_the_rate_of_each_keys_plan() {
    explore_seeds(2, async |rt| {
        let client = Client::new(&rt);
        let instances =
            [(); 2].map(|()| builder(&client.another()).build(&rt).unwrap().without_waiting());
        for (tenant, rate) in [("free", 2), ("paid", 40)] {
            let plan = |n: usize| instances[n % 2].for_key_with(tenant, per_second(rate), 20);
            let count = admitted(&rt, |request| plan(request).unwrap()).await;
            assert!(count.abs_diff(20 + 5 * rate) <= 3, "{tenant}: {count}");
        }
    });
}

#[test]
fn taken_tokens_count_under_a_new_plan() {
    explore(async |rt| {
        let tenants = builder(&Client::new(&rt)).build(&rt).unwrap().without_waiting();
        let plan = |burst| tenants.for_key_with("ada", Rate::per_day(1).unwrap(), burst);
        plan(10).unwrap().acquire_many(10).await.unwrap();
        plan(10).unwrap().acquire().await.unwrap_err();

        plan(30).unwrap().acquire_many(21).await.unwrap_err();
        plan(30).unwrap().acquire_many(20).await.unwrap();
        plan(10).unwrap().acquire().await.unwrap_err();

        assert_eq!(plan(0).unwrap_err().to_string(), "invalid `burst`: 0, expected 1 or more");
        let error = plan(10).unwrap().acquire_many(11).await.unwrap_err();
        assert_matches!(error, AcquireError::Weight(_));
    });
}

/// One request in 50 names the key's old plan, as with a lagging replica.
#[test]
fn a_plan_that_flaps_does_not_refill_the_bucket() {
    for is_outage in [false, true] {
        explore_seeds(2, async |rt| {
            let client = Client::new(&rt);
            if is_outage {
                client.set(Condition::Gone);
            }
            let tenants = builder(&client).build(&rt).unwrap().without_waiting();

            let mut admitted = 0;
            for request in 1..=1_000 {
                let burst = if request % 50 == 0 { 1 } else { 100 };
                let limiter = tenants.for_key_with("ada", Rate::per_day(1).unwrap(), burst);
                admitted += u32::from(limiter.unwrap().acquire().await.is_ok());
            }
            assert_eq!(admitted, 100, "outage: {is_outage}");
        });
    }
}

#[test]
fn in_an_outage_each_instance_limits_incoming_requests_by_itself() {
    explore_seeds(2, async |rt| {
        let client = Client::new(&rt);
        client.set(Condition::Gone);
        let outgoing = builder(&client).build(&rt).unwrap();
        let incoming = outgoing.clone().without_waiting();

        let counts = [
            admitted(&rt, |_| incoming.clone()).await,
            admitted(&rt, |_| incoming.for_key("ada").unwrap()).await,
            admitted(&rt, |_| incoming.for_key_with("bob", per_second(6), 25).unwrap()).await,
        ];
        assert!(counts.iter().all(|count| count.abs_diff(55) <= 2), "{counts:?}");

        let strict = builder(&client).fallback(Fallback::Refuse).build(&rt).unwrap();
        for limiter in [outgoing, strict.without_waiting()] {
            let error = limiter.for_key("eve").unwrap().acquire().await.unwrap_err();
            assert_matches!(error, AcquireError::Unavailable { .. });
        }
    });
}

#[test]
fn a_local_fallback_is_the_same_share_of_each_plan() {
    explore_seeds(2, async |rt| {
        let client = Client::new(&rt);
        client.set(Condition::Gone);
        let half = builder(&client).fallback(Fallback::Local(per_second(5)));
        let tenants = half.build(&rt).unwrap().without_waiting();

        let count = admitted(&rt, |_| tenants.for_key_with("ada", per_second(40), 8).unwrap());
        let count = count.await;
        assert!(count.abs_diff(8 + 5 * 20) <= 2, "{count}");
    });
}

#[test]
fn a_key_is_kept_while_its_local_bucket_refills_and_the_limiter_counts_its_calls() {
    Sim::run(0, async |rt| {
        let client = Client::new(&rt);
        client.set(Condition::Gone);
        let tenants = builder(&client).build(&rt).unwrap().without_waiting();
        let slow = || tenants.for_key_with("slow", Rate::per_day(1).unwrap(), 1).unwrap();
        slow().acquire().await.unwrap();
        tenants.for_key("quick").unwrap().acquire().await.unwrap();

        for _ in 0..5 {
            rt.sleep(ms(10_000)).await;
            drop(tenants.for_key("other").unwrap());
        }
        slow().acquire().await.unwrap_err();
        assert_eq!(slow().stats().fallbacks, 2);
        assert_eq!(tenants.for_key("quick").unwrap().stats().fallbacks, 0, "it should be new");
        assert_eq!(tenants.stats().fallbacks, 3);
    });
}

#[test]
fn keys_beyond_the_limit_share_a_bucket_only_in_an_outage() {
    Sim::run(0, async |rt| {
        let client = Client::new(&rt);
        let users = builder(&client).build(&rt).unwrap().without_waiting();
        for user in 0..100_000 {
            drop(users.for_key(&user.to_string()).unwrap());
        }
        let burst = async |user| users.for_key(user).unwrap().acquire_many(5).await.is_ok();
        assert_eq!(
            [burst("ada").await, burst("ada").await, burst("bob").await],
            [true, false, true]
        );

        client.set(Condition::Gone);
        assert_eq!([burst("eve").await, burst("joe").await, burst("7").await], [true, false, true]);
    });
}

#[test]
fn keys_beyond_the_limit_of_a_per_key_share_a_limiter() {
    Sim::run(0, async |rt| {
        let client = Client::new(&rt);
        let limiters = PerKey::<u32, _>::builder(&rt).max_keys(1).build(move |rt, _| {
            let permits = SharedConcurrencyLimiter::builder(&client, "permits", 1).build(rt)?;
            Ok((builder(&client).build(rt)?, permits))
        });
        let limiters = limiters.unwrap();

        limiters.get(&1).unwrap();
        assert_eq!(limiters.get(&2).unwrap().key(), None);
    });
}
