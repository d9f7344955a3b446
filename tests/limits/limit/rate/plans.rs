//! Keys that have their own rate and burst.

use mtaio::limit::{KeyedRateLimiter, Rate, RateSettings, TryAcquireError};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;

use crate::limit::rate::{ms, per_second};

fn tenants(rt: &impl Runtime) -> KeyedRateLimiter<String> {
    KeyedRateLimiter::new(rt, per_second(10), 10).expect("valid burst")
}

fn daily() -> Rate {
    Rate::per_day(1).expect("valid rate")
}

async fn taken_tokens_count_under_a_new_plan<R: Runtime>(rt: R) {
    let tenants = tenants(&rt);
    let plan = |burst| tenants.for_key_with("ada", daily(), burst).expect("valid burst");
    plan(20).acquire_many(15).await.expect("should be admitted");

    assert_eq!(plan(20).stats().available, 5);
    assert_eq!(plan(100).stats().available, 85);
    assert_eq!(plan(5).stats().available, 0);
    tenants.try_acquire_many("bob", 10).expect("other keys should keep the limiter's settings");
}

on_every_runtime!(taken_tokens_count_under_a_new_plan);

#[test]
fn each_key_gets_the_rate_of_its_plan() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt);
        for (tenant, rate) in [("free", 1), ("default", 10), ("paid", 100)] {
            let mut admitted = 0;
            for _ in 0..20_000 {
                let limiter = tenants.for_key_with(tenant, per_second(rate), 10).unwrap();
                admitted += u32::from(limiter.try_acquire().is_ok());
                rt.sleep(ms(1)).await;
            }
            assert!(admitted.abs_diff(10 + 20 * rate) <= 1, "{tenant}: {admitted}");
        }
    });
}

#[test]
fn a_key_keeps_its_plan_until_its_bucket_is_full() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt);
        let sweep_for = async |seconds| {
            for _ in 0..seconds * 10 {
                rt.sleep(ms(100)).await;
                drop(tenants.for_key_with("other", per_second(1), 1).unwrap());
            }
        };
        tenants.for_key_with("ada", per_second(1), 100).unwrap().try_acquire_many(100).unwrap();
        tenants.apply(&RateSettings { rate: per_second(1_000), burst: 2 }).unwrap();

        sweep_for(30).await;
        tenants.try_acquire_many("ada", 30).expect("the key's own burst should apply");
        assert!(matches!(tenants.try_acquire("ada"), Err(TryAcquireError::Limited { .. })));

        sweep_for(120).await;
        assert_eq!(tenants.stats().keys, 1);
    });
}

#[test]
fn a_waiter_is_served_sooner_after_an_upgrade() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt);
        let free = tenants.for_key_with("ada", daily(), 1).unwrap();
        free.try_acquire().unwrap();
        let waiter = rt.spawn(async move { free.acquire().await });
        rt.sleep(ms(1_000)).await;

        let start = rt.now();
        drop(tenants.for_key_with("ada", per_second(10), 1).unwrap());
        waiter.await.unwrap().unwrap();
        assert!(rt.now() - start <= ms(100));
    });
}

#[test]
fn neither_an_invalid_plan_nor_a_key_beyond_the_limit_changes_a_bucket() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt).max_keys(1);
        let ada = tenants.for_key_with("ada", daily(), 3).unwrap();
        let error = tenants.for_key_with("ada", daily(), 0).unwrap_err();
        assert_eq!(error.to_string(), "invalid `burst`: 0, expected 1 or more");
        assert_eq!(ada.burst(), 3);

        tenants.for_key_with("bob", daily(), 500).unwrap().try_acquire_many(10).unwrap();
        assert!(tenants.for_key_with("eve", daily(), 500).unwrap().try_acquire().is_err());
    });
}
