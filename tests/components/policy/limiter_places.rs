//! A limiter keeps the place where it was added, and gets its permits back however a call ends.

use std::future::pending;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use futures::future::join;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{
    Always, Attempt, Builder, CircuitBreaker, Hedge, HedgeSettings, Policy, PolicyError,
    PolicySettings, Retry, RetrySettings,
};
use mtaio::time::{Jitter, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, WORKER, done_or_dropped, in_virtual_time, ms, on_every_runtime, survives};

use crate::policy::Count;

type Calls = Policy<&'static str>;

/// A limiter just outside each of the deadline, the retry, the hedge, the breaker and the timeout.
type Limiters = [ConcurrencyLimiter; 5];

fn limiters(rt: &impl Runtime, permits: u32) -> Limiters {
    [(); 5].map(|()| ConcurrencyLimiter::new(rt, permits).unwrap())
}

fn in_use(limiters: &Limiters) -> [u64; 5] {
    limiters.each_ref().map(|limiter| limiter.stats().in_use)
}

#[track_caller]
fn assert_idle(limiters: &Limiters) {
    assert_eq!(in_use(limiters), [0; 5]);
    assert_eq!(limiters.each_ref().map(|limiter| limiter.stats().waiting), [0; 5]);
}

fn breaker(rt: &impl Runtime) -> CircuitBreaker {
    CircuitBreaker::builder(rt).window(100).min_calls(100).build().unwrap()
}

/// Backs off for 20 ms, and hedges after 10 ms.
fn policy(rt: &impl Runtime, limiters: &Limiters, breaker: &CircuitBreaker, hedges: bool) -> Calls {
    let hedge = |builder: Builder<_>| match hedges {
        true => builder.hedge(Hedge::after(ms(10)).unwrap()),
        false => builder,
    };
    let outer = Policy::builder(rt)
        .concurrency_limit(&limiters[0])
        .deadline(LONG)
        .concurrency_limit(&limiters[1])
        .retry(Retry::constant(ms(20)).max_attempts(2).any_error().build().unwrap())
        .concurrency_limit(&limiters[2]);
    hedge(outer)
        .concurrency_limit(&limiters[3])
        .breaker(breaker)
        .concurrency_limit(&limiters[4])
        .timeout(LONG / 4)
        .build()
        .unwrap()
}

/// Returns the permits in use during the backoff, and then while a hedge is in flight.
async fn permits_over_time(
    rt: &impl Runtime,
    policy: &Calls,
    limiters: &Limiters,
) -> [[u64; 5]; 2] {
    let call = policy.run(async |attempt: Attempt| {
        if attempt.is_first() {
            return Err("busy");
        }
        rt.sleep(ms(50)).await;
        Ok(())
    });
    let watch = async {
        rt.sleep(ms(5)).await;
        let backing_off = in_use(limiters);
        rt.sleep(ms(40)).await;
        [backing_off, in_use(limiters)]
    };

    let (result, seen) = join(call, watch).await;
    assert_eq!(result, Ok(()));
    assert_idle(limiters);
    seen
}

async fn a_limiter_counts_calls_attempts_or_requests<R: Runtime>(rt: R) {
    let limiters = limiters(&rt, 9);
    let policy = policy(&rt, &limiters, &breaker(&rt), true);
    assert_eq!(
        permits_over_time(&rt, &policy, &limiters).await,
        [[1, 1, 0, 0, 0], [1, 1, 1, 2, 2]]
    );
}

async fn a_limiter_counts_calls_before_settings_and_requests_after<R: Runtime>(rt: R) {
    let retry = RetrySettings { first_delay: ms(20), jitter: Jitter::None, ..Default::default() };
    let hedge = HedgeSettings { after: ms(10), at_most: 2 };
    let settings = PolicySettings { retry: Some(retry), hedge: Some(hedge), ..Default::default() };
    let limiters = limiters(&rt, 9);
    let policy = Policy::builder(&rt).concurrency_limit(&limiters[0]).settings(&settings, Always);
    let policy = policy.unwrap().concurrency_limit(&limiters[4]).build().unwrap();

    for _ in 0..2 {
        let seen = permits_over_time(&rt, &policy, &limiters).await;
        assert_eq!(seen, [[1, 0, 0, 0, 0], [1, 0, 0, 0, 2]]);
        policy.apply(&settings).unwrap();
    }
}

async fn only_a_wait_outside_the_deadline_can_exceed_it<R: Runtime>(rt: R) {
    let limiters = limiters(&rt, 1);
    let built = policy(&rt, &limiters, &breaker(&rt), true);
    let settings = PolicySettings { deadline: Some(LONG), ..Default::default() };
    let loaded = Policy::builder(&rt).concurrency_limit(&limiters[0]).settings(&settings, Always);
    let loaded = loaded.unwrap().concurrency_limit(&limiters[4]).build().unwrap();

    for (policy, places) in [(built, &[0, 1, 2, 3, 4][..]), (loaded, &[0, 4])] {
        for &place in places {
            let held = limiters[place].try_acquire().unwrap();
            let release = async {
                rt.sleep(2 * LONG).await;
                drop(held);
            };
            let (result, ()) = join(policy.run(async |_| Ok(())), release).await;
            assert_eq!(result.is_ok(), place == 0, "place {place}: {result:?}");
            assert!(result.err().is_none_or(|error| error.is_refused()), "place {place}");
            assert_idle(&limiters);
        }
    }
}

async fn only_a_limiter_inside_the_breaker_is_skipped_while_it_is_open<R: Runtime>(rt: R) {
    let limiters = limiters(&rt, 1);
    let breaker = breaker(&rt);
    breaker.force_open();

    for hedges in [false, true] {
        let policy = policy(&rt, &limiters, &breaker, hedges);
        for (place, limiter) in limiters.iter().enumerate() {
            let _held = limiter.try_acquire().unwrap();
            let result = timeout(&rt, ms(5), policy.run(async |_| Ok(()))).await;
            let is_open = matches!(result, Ok(Err(PolicyError::Open(_))));
            assert_eq!(is_open, place == 4, "place {place}: {result:?}");
        }
        assert_idle(&limiters);
    }
}

async fn a_panic_returns_all_permits<R: Runtime>(rt: R) {
    // The first request fails. The second starts the next attempt, and the third is its hedge.
    for (hedges, panicking) in [(false, 1), (false, 2), (true, 1), (true, 2), (true, 3)] {
        for waits in [false, true] {
            let limiters = limiters(&rt, 2);
            let policy = policy(&rt, &limiters, &breaker(&rt), hedges);
            let requests = Count::default();
            let call = policy.run(async |attempt: Attempt| {
                let request = requests.up();
                if waits {
                    rt.yield_now().await;
                }
                assert_ne!(request, panicking, "on purpose");
                if attempt.is_first() { Err::<(), _>("busy") } else { pending().await }
            });

            AssertUnwindSafe(call).catch_unwind().await.unwrap_err();
            assert_idle(&limiters);
        }
    }
}

#[test]
fn a_cancellation_at_any_await_returns_all_permits() {
    for hedges in [false, true] {
        survives(|rt| async move {
            let limiters = limiters(&rt, 2);
            let policy = policy(&rt, &limiters, &breaker(&rt), hedges);
            let held = limiters.each_ref().map(|limiter| limiter.try_acquire_many(2).unwrap());
            let clock = rt.clone();
            let worker = rt.spawn_named(WORKER, async move {
                let call = async |attempt: Attempt| {
                    clock.sleep(ms(15)).await;
                    if attempt.is_first() { Err("busy") } else { Ok(()) }
                };
                policy.run(call).await
            });

            // The call queues at each place in turn.
            for permits in held {
                rt.sleep(ms(4)).await;
                drop(permits);
            }
            assert!(done_or_dropped(worker.await).is_none_or(|result| result.is_ok()));
            assert_idle(&limiters);
        });
    }
}

on_every_runtime!(seeds = 5; a_panic_returns_all_permits);

in_virtual_time!(
    seeds = 5;
    a_limiter_counts_calls_attempts_or_requests,
    a_limiter_counts_calls_before_settings_and_requests_after,
    only_a_wait_outside_the_deadline_can_exceed_it,
    only_a_limiter_inside_the_breaker_is_skipped_while_it_is_open,
);
