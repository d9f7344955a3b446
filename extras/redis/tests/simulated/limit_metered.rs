//! Settled costs and pauses of the shared rate limiter.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::limit::{AcquireError, MAX_PAUSE, Metered, Rate};
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio::time::Deadline;
use mtaio::{RetryAfter, Retryable, RuntimeExt};
use mtaio_redis::limit::{Fallback, SharedRateLimiter, SharedRateLimiterBuilder};
use mtaio_runtime::Runtime;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::limit_client::{Client, Condition, explore, survive_cancellation};

/// Another instance of a limit with a burst of 1,000.
fn instance(client: &Client, rate: Rate) -> SharedRateLimiterBuilder {
    SharedRateLimiter::builder(&client.another(), "tokens", rate, 1_000)
}

fn hundred() -> Rate {
    Rate::per_second(100).unwrap()
}

/// Too slow to refill during a test.
fn daily() -> Rate {
    Rate::new(1, Duration::from_hours(24)).unwrap()
}

async fn has_exactly(limiter: &SharedRateLimiter, tokens: u32) {
    let limiter = limiter.clone().without_waiting();
    limiter.acquire_many(tokens).await.unwrap();
    assert!(limiter.acquire().await.is_err(), "expected only {tokens} tokens");
}

#[test]
fn settled_costs_reach_other_instances_and_a_cancelled_call_leaks_nothing() {
    survive_cancellation(|rt| async move {
        let client = Client::new(&rt);
        let [ours, theirs] = [(); 2].map(|()| instance(&client, daily()).build(&rt).unwrap());
        ours.reserve(500).await.unwrap().settle(100);
        ours.reserve(50).await.unwrap().settle(200);
        rt.sleep(ms(50)).await;
        let (reservation, clock) = (ours.reserve(600).await.unwrap(), rt.clone());
        let worker = rt.spawn_named("worker", async move {
            clock.yield_now().await;
            reservation.settle(400);
        });
        let is_done = worker.await.is_ok();
        rt.sleep(ms(50)).await;
        has_exactly(&theirs, if is_done { 300 } else { 100 }).await;
    });
}

#[test]
fn usage_of_all_instances_stays_within_the_quota_when_estimates_are_wrong() {
    const CALLERS: usize = 6;
    const MAX_COST: u64 = 400;
    let is_soak = std::env::var_os("MTAIO_SOAK").is_some_and(|on| on == "1");
    // Estimates are off by up to 10x in either direction. The soak run also tests estimates that are always too
    // low or too high.
    let (seeds, errors) = if is_soak { (5, &[0.0, -1.0, 1.0][..]) } else { (1, &[0.0][..]) };
    for &error in errors {
        Sim::explore(Explore::new().seeds(0..seeds), |rt| async move {
            let (client, start, used) = (Client::new(&rt), rt.now(), Cell::new(0));
            let limiters = [(); 3].map(|()| instance(&client, hundred()).build(&rt).unwrap());
            let caller = async |limiter: &SharedRateLimiter| {
                while rt.now() - start < ms(600_000) {
                    let random = (rt.entropy() % 2_001) as f64 / 1_000.0 - 1.0;
                    let factor = 10_f64.powf(if error == 0.0 { random } else { error });
                    let cost = 10 + rt.entropy() % if factor > 2.0 { 90 } else { MAX_COST - 10 };
                    let reservation = limiter.reserve((cost as f64 * factor) as u32).await.unwrap();
                    used.set(used.get() + cost);
                    let quota = 1_000.0 + 100.0 * (rt.now() - start).as_secs_f64();
                    let allowed = quota + (CALLERS as u64 * MAX_COST) as f64;
                    assert!(
                        used.get() as f64 <= allowed,
                        "usage {used:?} exceeds the quota at {:?}",
                        rt.now()
                    );
                    rt.sleep(ms(rt.entropy() % 200)).await;
                    reservation.settle(cost as u32);
                }
            };
            join_all(limiters.iter().cycle().take(CALLERS).map(caller)).await;
            assert!(used.get() >= 50_000, "{error}: only {used:?} of 60,000");
            rt.sleep(ms(50)).await;
        });
    }
}

#[test]
fn a_pause_holds_on_all_instances_and_is_never_shortened() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let [ours, theirs] = [(); 2].map(|()| instance(&client, hundred()).build(&rt).unwrap());
        let reservation = theirs.reserve(900).await.unwrap();
        let until = rt.now() + ms(5_000);
        ours.pause_until(until);
        let error = ours.clone().without_waiting().acquire().await.unwrap_err();
        assert!(error.retry_after().is_some_and(|after| after > ms(4_990)), "{error}");
        rt.sleep(ms(50)).await;
        theirs.pause_for(ms(100));
        reservation.settle(0);
        let admitted = join_all([&ours, &theirs].map(async |limiter| {
            limiter.acquire().await.unwrap();
            rt.now()
        }));
        for time in admitted.await {
            assert!(
                time >= until && time < until + ms(400),
                "admitted at {time:?}, expected {until:?}"
            );
        }

        ours.pause_for(Duration::MAX);
        rt.sleep(ms(1_100)).await;
        let after = theirs.without_waiting().acquire().await.unwrap_err().retry_after().unwrap();
        assert!(after < MAX_PAUSE && after > MAX_PAUSE - ms(1_100), "{after:?}");
    });
}

#[test]
fn a_pause_beyond_the_deadline_fails_early_on_other_instances() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let [ours, theirs] = [(); 2].map(|()| instance(&client, hundred()).build(&rt).unwrap());
        ours.pause_for(ms(20_000));
        rt.sleep(ms(50)).await;
        let began = rt.now();
        let result = Deadline::after(&rt, ms(5_000)).run(&rt, theirs.acquire()).await;
        assert_matches!(result, Ok(Err(AcquireError::Elapsed(_))));
        assert!(rt.now() < began + ms(100));
    });
}

#[test]
fn a_retry_after_on_one_instance_moves_another_to_the_backup() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let [ours, theirs] = [(); 2].map(|()| {
            let limiter = instance(&client, hundred()).build(&rt).unwrap();
            let endpoints = Endpoints::in_order([0, 1]).configure(move |i, endpoint| {
                Ok(if *i == 0 { endpoint.rate_limit(&limiter) } else { endpoint })
            });
            endpoints.build(&rt).unwrap()
        });
        let retry = Retry::builder().only_retryable().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).build().unwrap();
        let busy = ours.run(&policy, async |i, _| match *i {
            0 => Err(RetryAfter::new(ms(30_000), "429")),
            backup => Ok(backup),
        });
        assert_eq!(busy.await.unwrap(), 1);
        rt.sleep(ms(50)).await;
        let start = rt.now();
        assert_eq!(theirs.run(&policy, async |i, _| Ok::<_, RetryAfter>(*i)).await.unwrap(), 1);
        assert!(rt.now() - start < ms(50));
    });
}

#[test]
fn a_pause_of_an_endpoint_delays_all_instances_and_keeps_their_quota() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiters = [(); 2].map(|()| instance(&client, daily()).build(&rt).unwrap());
        let [ours, theirs] = limiters.clone().map(|limiter| {
            let endpoints = Endpoints::in_order([0]);
            endpoints.configure(move |_, new| Ok(new.rate_limit(&limiter))).build(&rt).unwrap()
        });
        let retry = Retry::builder().only_retryable().build().unwrap();
        let policy = Policy::builder(&rt).deadline(ms(5_000)).retry(retry).build().unwrap();
        let busy =
            ours.run_once(&policy, async |_, _| Err::<(), _>(RetryAfter::new(ms(1_000), "429")));
        busy.await.unwrap_err();
        let until = rt.now() + ms(1_000);
        rt.sleep(ms(50)).await;
        let calls = [&ours, &theirs].repeat(10).into_iter();
        let calls = calls.map(|on| on.run(&policy, async |_, _| Ok::<_, RetryAfter>(rt.now())));
        for time in join_all(calls).await.into_iter().map(Result::unwrap) {
            assert!(
                time >= until && time < until + ms(100),
                "admitted at {time:?}, expected {until:?}"
            );
        }
        assert!(
            limiters[1].stats().calls < 15,
            "too many calls during the pause: {:?}",
            limiters[1].stats()
        );
        has_exactly(&instance(&client, daily()).build(&rt).unwrap(), 979).await;
    });
}

#[test]
fn a_suspension_keeps_refunds_and_is_never_shortened_but_a_pause_still_empties_the_bucket() {
    for is_paused_too in [false, true] {
        explore(|rt| async move {
            let client = Client::new(&rt);
            let new = || instance(&client, daily()).build(&rt).unwrap();
            let (ours, theirs) = (new(), new());
            let reservation = theirs.reserve(900).await.unwrap();
            ours.suspend_for(ms(5_000));
            rt.sleep(ms(50)).await;
            if is_paused_too {
                theirs.pause_for(ms(100));
            } else {
                theirs.suspend_for(ms(100));
            }
            reservation.settle(300);
            rt.sleep(ms(1_000)).await;
            let error = new().without_waiting().acquire().await.unwrap_err();
            assert!(error.retry_after().is_some_and(|after| after > ms(3_800)), "{error}");
            rt.sleep(ms(4_000)).await;
            has_exactly(&new(), if is_paused_too { 1 } else { 700 }).await;
        });
    }
}

#[test]
fn during_an_outage_costs_and_pauses_apply_to_the_fallback() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let limiter = |fallback| {
            let builder = SharedRateLimiter::builder(&client, "tokens", daily(), 1_000);
            builder.fallback(fallback).build(&rt).unwrap().without_waiting()
        };
        let (local, open) = (limiter(Fallback::Local(daily())), limiter(Fallback::Admit));
        local.acquire_many(900).await.unwrap();
        client.set(Condition::Gone);
        local.reserve(100).await.unwrap().settle(300);
        let late = local.reserve(100).await.unwrap();
        has_exactly(&local, 600).await;
        open.pause_for(ms(500));
        rt.sleep(ms(50)).await;
        assert_matches!(open.acquire().await, Err(AcquireError::Limited { .. }));

        // The server didn't grant these tokens, so it doesn't get them back.
        client.set(Condition::Well);
        rt.sleep(ms(2_000)).await;
        drop(late);
        rt.sleep(ms(50)).await;
        has_exactly(&limiter(Fallback::Refuse), 100).await;
    });
}
