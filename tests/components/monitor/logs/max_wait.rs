//! An overloaded rate limiter without `max_wait` warns once, however many keys and callers it rejects.

use std::assert_matches;

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::keyed::PerKey;
use mtaio::limit::{
    AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Limiter, Rate, RateLimiter,
    ResourceLimiter, Window, WindowLimiter,
};
use mtaio::policy::{Endpoints, Policy};
use mtaio::time::Deadline;
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

/// Returns the `limiter` field of each warning.
fn warnings(scenario: impl AsyncFnOnce(Sim) -> anyhow::Result<()>) -> Vec<String> {
    let (lines, _) = logged(|rt| async { scenario(rt).await.unwrap() });
    let lines = lines.iter().filter(|line| line.starts_with("WARN") && line.contains("`max_wait`"));
    lines.map(|line| line.rsplit('"').nth(1).unwrap().to_owned()).collect()
}

fn limiter(rt: &impl mtaio::Runtime) -> RateLimiter {
    RateLimiter::new(rt, Rate::per_second(10).unwrap(), 1).unwrap()
}

/// Makes 100 calls a second, for eight times their deadline.
async fn overload<T, E>(rt: &Sim, call: impl AsyncFn() -> Result<T, E>) {
    let caller = async |number| {
        rt.sleep(ms(10) * number).await;
        Deadline::after(rt, ms(750)).run(rt, async { call().await.is_ok() }).await
    };
    let results = join_all((0..600).map(&caller)).await;
    assert!(results.iter().any(|result| !matches!(result, Ok(true))));
}

#[test]
fn each_limiter_warns_once() {
    let found = warnings(async |rt| {
        let rate = limiter(&rt);
        let window = WindowLimiter::new(&rt, Window::Fixed(ms(200)), 5)?;
        for _ in 0..2 {
            overload(&rt, async || rate.clone().acquire().await).await;
            overload(&rt, async || window.acquire().await).await;
        }
        Ok(())
    });
    assert_eq!(found, ["10/s, burst 1", "a limit of 5"]);
}

#[test]
fn the_keys_of_a_limiter_share_one_warning() {
    let found = warnings(async |rt| {
        let keyed = KeyedRateLimiter::<u32>::new(&rt, Rate::per_second(10)?, 1)?.max_keys(2);
        let adaptive = AdaptiveRateLimiter::<u32>::new(&rt).initial(Rate::per_second(10)?)?;
        let budget = AdaptiveRateLimiter::<u32>::new(&rt).one_budget();
        for key in 0..4 {
            overload(&rt, async || keyed.acquire(&key).await).await;
            overload(&rt, async || adaptive.acquire(&key).await).await;
            overload(&rt, async || budget.acquire(&key).await).await;
        }
        Ok(())
    });
    assert_eq!(found.len(), 3, "{found:?}");
}

#[test]
fn the_policies_of_a_per_key_share_one_warning_even_after_evictions() {
    let found = warnings(async |rt| {
        let policies: PerKey<u32, Policy<String>> = PerKey::builder(&rt)
            .idle_after(ms(1_000))
            .build(|rt, _| Policy::builder(rt).rate_limit(&limiter(rt)).build())?;
        for key in [1, 2, 3, 1] {
            overload(&rt, async || policies.get(&key).unwrap().run(async |_| Ok(())).await).await;
            rt.sleep(ms(10_000)).await;
        }

        let unrelated = RateLimiter::new(&rt, Rate::per_second(7)?, 2)?;
        overload(&rt, async || unrelated.acquire().await).await;
        Ok(())
    });
    assert_eq!(found, ["10/s, burst 1", "7/s, burst 2"]);
}

#[test]
fn a_limiter_that_needs_no_advice_does_not_warn() {
    let found = warnings(async |rt| {
        let bounded = limiter(&rt).max_wait(ms(150))?;
        overload(&rt, async || bounded.acquire().await).await;

        let unbounded = limiter(&rt);
        let deadline = Deadline::after(&rt, ms(250));
        let burst = join_all((0..300).map(|_| deadline.run(&rt, unbounded.acquire()))).await;
        assert_matches!(burst[299], Ok(Err(_)));

        let permits = ConcurrencyLimiter::new(&rt, 1)?;
        let resource = ResourceLimiter::new(permits.clone().max_wait(ms(150))?, limiter(&rt));
        overload(&rt, async || resource.acquire_many(1).await).await;

        let _held = permits.acquire().await?;
        overload(&rt, async || permits.acquire().await).await;
        Ok(())
    });
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn an_endpoint_warns_of_a_callers_deadline_but_not_of_a_spillover() {
    for has_deadline in [false, true] {
        let found = warnings(async |rt| {
            let endpoints = Endpoints::in_order(["a", "b"])
                .configure(|_, endpoint| {
                    let rate = limiter(endpoint.runtime());
                    Ok(endpoint.rate_limit(&rate))
                })
                .build(&rt)?;
            let policy = Policy::builder(&rt).build()?;
            let call = async || endpoints.run(&policy, async |_, _| Ok::<_, String>(())).await;

            assert!(join_all((0..40).map(|_| call())).await.iter().all(Result::is_ok));
            if has_deadline {
                overload(&rt, call).await;
            }
            Ok(())
        });
        assert_eq!(found.len(), if has_deadline { 2 } else { 0 });
    }
}
