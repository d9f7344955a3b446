//! The recipes with a background refresh, in a process that stalls during one.

#![allow(dead_code, reason = "the tests in `caches` run each `main`")]

use std::cell::RefCell;

use mtaio_sim::net::Host;

use super::World;
use super::calls::{call, start_server};

thread_local!(static HOST: RefCell<Option<Host>> = const { RefCell::new(None) });

fn start_origin(world: &World) {
    start_server(world, "origin");
    HOST.set(Some(world.api.clone()));
}

/// Takes 100 ms, and returns the seconds at which the call started.
async fn call_origin() -> anyhow::Result<u32> {
    let api = HOST.with_borrow(Clone::clone).expect("the origin should have been started");
    let started = seconds(&api);
    call(&api, "origin").await?;
    Ok(started)
}

fn seconds(rt: &impl mtaio::Runtime) -> u32 {
    (rt.now().as_nanos() / 1_000_000_000).try_into().unwrap()
}

mod rates {
    use super::{call_origin, seconds, start_origin};
    use crate::stalls::outcomes;
    use crate::support::{MINUTE, SECOND};

    recipe!("examples/recipes/cache_refresh.rs", fetch_rate);

    async fn fetch_rate(_currency: String) -> anyhow::Result<u32> {
        call_origin().await
    }

    #[test]
    fn no_read_fails_after_a_stall_and_the_rate_is_fresh_within_a_ttl() {
        outcomes(async |world| {
            start_origin(&world);
            let rates = Rates::new(&world.api).unwrap();
            for currency in ["USD", "CHF"] {
                rates.get(currency).await.unwrap();
                world.rt.sleep(50 * SECOND).await;
                rates.get(currency).await.unwrap();
                world.rt.sleep(SECOND / 20).await;

                world.api.stall(10 * MINUTE);
                world.rt.sleep(10 * MINUTE).await;
                for _ in 0..60 {
                    world.rt.sleep(SECOND).await;
                    rates.get(currency).await.unwrap();
                }
                assert!(seconds(&world.rt) - rates.get(currency).await.unwrap() < 70);
            }
        });
    }
}

mod tokens {
    use mtaio::RuntimeExt;

    use super::{call_origin, seconds, start_origin};
    use crate::stalls::outcomes;
    use crate::support::{MINUTE, SECOND};

    recipe!("examples/recipes/cache_access_token.rs", fetch_token);

    /// The secret is the token's expiry.
    async fn fetch_token() -> anyhow::Result<(String, Duration)> {
        Ok(((call_origin().await? + 3_600).to_string(), 60 * MINUTE))
    }

    #[test]
    fn a_token_that_expired_during_a_stall_is_not_served() {
        outcomes(async |world| {
            start_origin(&world);
            let tokens = tokens(&world.api).unwrap();
            let expect_a_valid_token = async || {
                let expiry: u32 = current(&world.api, &tokens).await.unwrap().parse().unwrap();
                assert!(expiry > seconds(&world.rt));
            };
            expect_a_valid_token().await;

            for _ in 0..2 {
                world.rt.sleep(50 * MINUTE).await;
                expect_a_valid_token().await;
                world.rt.sleep(SECOND / 20).await;

                // If the refresh times out, its error is cached for a second.
                world.api.stall(120 * MINUTE);
                world.rt.sleep(120 * MINUTE + 2 * SECOND).await;
                expect_a_valid_token().await;
            }
        });
    }
}

mod reports {
    use mtaio::RuntimeExt;

    use super::{call_origin, start_origin};
    use crate::stalls::outcomes;
    use crate::support::{MINUTE, SECOND};

    recipe!("examples/recipes/cache_slow_loads.rs", build_report);

    async fn build_report(id: u32) -> anyhow::Result<String> {
        call_origin().await.map(|_| format!("report {id}"))
    }

    #[test]
    fn a_load_that_a_stall_interrupts_fails_its_key_for_at_most_the_error_ttl() {
        outcomes(async |world| {
            start_origin(&world);
            let reports = reports(&world.api).unwrap();
            for id in 0..2 {
                timeout(&world.rt, SECOND / 20, report(&reports, id)).await.unwrap_err();
                world.api.stall(10 * MINUTE);

                world.rt.sleep(10 * MINUTE + 6 * SECOND).await;
                assert_eq!(report(&reports, id).await.unwrap(), format!("report {id}"));
            }
        });
    }
}

mod profiles {
    use mtaio::RuntimeExt;

    use super::{call_origin, start_origin};
    use crate::stalls::outcomes;
    use crate::support::{MINUTE, SECOND};

    recipe!("examples/recipes/cache_errors.rs", fetch_profile);

    async fn fetch_profile(id: u32) -> anyhow::Result<String> {
        call_origin().await.map(|_| format!("user {id}"))
    }

    #[test]
    fn a_stall_can_cache_a_false_timeout_but_only_for_the_error_ttl() {
        let results = outcomes(async |world| {
            start_origin(&world);
            let profiles = profiles(&world.api).unwrap();
            let cache = profiles.clone();
            let request = world.api.spawn(async move { profile(&cache, 7).await.is_ok() });
            world.rt.sleep(SECOND / 20).await;
            world.api.stall(10 * MINUTE);

            let first = request.await.unwrap();
            let second = profile(&profiles, 7).await.is_ok();
            world.rt.sleep(5 * SECOND).await;
            [first, second, profile(&profiles, 7).await.is_ok()]
        });
        assert_eq!(results, [[false, false, true], [true, true, true]]);
    }
}

mod prices {
    use mtaio::RuntimeExt;

    use super::{call_origin, seconds, start_origin};
    use crate::stalls::outcomes;
    use crate::support::{MINUTE, tracing_subscriber};

    recipe!("examples/recipes/tutorial_prices.rs", fetch_price);

    async fn fetch_price(_item: String) -> anyhow::Result<Option<u32>> {
        call_origin().await.map(Some)
    }

    #[test]
    fn no_request_fails_after_a_stall_and_the_price_is_fresh_within_half_a_minute() {
        outcomes(async |world| {
            start_origin(&world);
            let prices = Arc::new(Prices::new(&world.api).unwrap());
            let request = || {
                let prices = Arc::clone(&prices);
                let price = async move { prices.get("tea", fetch_price).await.unwrap().unwrap() };
                world.api.spawn(price)
            };
            request().await.unwrap();

            for _ in 0..2 {
                world.rt.sleep(MINUTE).await;
                let interrupted = request();
                world.rt.sleep(SECOND / 20).await;
                world.api.stall(10 * MINUTE);
                interrupted.await.unwrap();

                for _ in 0..30 {
                    world.rt.sleep(SECOND).await;
                    request().await.unwrap();
                }
                let price = request().await.unwrap();
                assert!(seconds(&world.rt) - price <= 11);
            }
        });
    }
}
