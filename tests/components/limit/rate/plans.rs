//! Keys that have their own rate and burst.

use std::assert_matches;

use mtaio::limit::{KeyedRateLimiter, Rate, RateSettings, TryAcquireError};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Rng, first_seeds, on_every_runtime};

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

/// One request in 50 names the key's old plan, as with a lagging replica.
async fn a_plan_that_flaps_does_not_refill_the_bucket<R: Runtime>(rt: R) {
    for (current, old) in [(100, 1), (100, 10), (10, 100)] {
        let tenants = tenants(&rt);
        let admitted = (1..=10_000).filter(|request| {
            let burst = if request % 50 == 0 { old } else { current };
            tenants.for_key_with("ada", daily(), burst).expect("valid burst").try_acquire().is_ok()
        });
        assert_eq!(admitted.count(), 100, "bursts of {current} and {old}");
    }
}

on_every_runtime!(
    taken_tokens_count_under_a_new_plan,
    #[ignore = "slow"]
    a_plan_that_flaps_does_not_refill_the_bucket
);

/// The pauses are long enough for sweeps. One plan is the limiter's own, whose keys are stored
/// without their settings.
#[test]
fn a_key_gets_at_most_the_higher_rate_and_the_higher_burst_of_its_plans() {
    for seed in first_seeds(50) {
        Sim::run(seed, async |rt| {
            let mut rng = Rng::new(seed);
            let tenants = tenants(&rt);
            let plans = [(per_second(10), 10), (per_second(10), 2_000), (daily(), 1)];
            let start = rt.now();
            let mut admitted = 0;

            for _ in 0..100 {
                let (rate, burst) = plans[rng.below(3) as usize];
                let limiter = tenants.for_key_with("ada", rate, burst).unwrap();
                while limiter.try_acquire().is_ok() {
                    admitted += 1;
                }
                drop(limiter);

                let allowed = 2_000 + (rt.now() - start).as_millis() / 100;
                assert!(admitted <= allowed, "seed {seed}: {admitted} of {allowed}");
                for _ in 0..rng.below(30) {
                    rt.sleep(ms(400)).await;
                    let _swept = tenants.try_acquire("other");
                }
            }
        });
    }
}

#[test]
fn after_a_downgrade_a_key_gets_its_new_rate_and_is_forgotten_once_all_tokens_are_back() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt);
        let free = || tenants.for_key_with("ada", per_second(1), 10).unwrap();
        let paid = || tenants.for_key_with("ada", per_second(100), 500).unwrap();
        paid().try_acquire_many(500).unwrap();
        assert_eq!(free().stats().available, 0);

        rt.sleep(ms(1_001)).await;
        free().try_acquire().unwrap();

        // The refill that the small bucket has no room for goes to the large one.
        rt.sleep(ms(100_000)).await;
        free().try_acquire_many(10).unwrap();
        assert_eq!(paid().stats().available, 90);

        drop(free());
        for _ in 0..4_200 {
            rt.sleep(ms(100)).await;
            drop(tenants.for_key_with("other", per_second(1), 1).unwrap());
        }
        assert_eq!(tenants.stats().keys, 1);
    });
}

/// At the slow plan's rate, the taken tokens are worth thousands of years.
#[test]
fn a_very_slow_plan_loses_none_of_the_taken_tokens() {
    Sim::run(0, async |rt| {
        let tenants = tenants(&rt);
        let large = || tenants.for_key_with("ada", per_second(1_000), 4_000_000).unwrap();
        large().try_acquire_many(4_000_000).unwrap();

        drop(tenants.for_key_with("ada", daily(), 1).unwrap());
        assert_eq!(large().stats().available, 0);
    });
}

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
        assert_matches!(tenants.try_acquire("ada"), Err(TryAcquireError::Limited { .. }));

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
