//! Calls that hang until a deadline ends them, and how the breaker recovers.

use std::future::pending;
use std::sync::Arc;

use futures::future::join_all;
use mtaio::cache::TtlCache;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{
    Attempt, BreakerState, CircuitBreaker, Endpoints, Hedge, Policy, PolicySettings, Retry,
    UnlessPermanent,
};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

type Stored = Policy<anyhow::Error>;

async fn hang(_: Attempt) -> anyhow::Result<()> {
    pending().await
}

fn breaker(rt: &impl Runtime) -> CircuitBreaker {
    CircuitBreaker::builder(rt).build().unwrap()
}

/// Policies with a deadline of 100 ms, which no timeout precedes.
fn policies(rt: &impl Runtime) -> Vec<Stored> {
    let deadline = || Policy::builder(rt).deadline(ms(100));
    let settings = |deadline| PolicySettings { deadline, timeout: None, ..Default::default() };
    let own = Policy::builder(rt).settings(&settings(Some(ms(100))), UnlessPermanent).unwrap();
    let outer = deadline().settings(&settings(None), UnlessPermanent).unwrap();
    let shared = breaker(rt);
    let extra = PolicySettings { breaker: None, ..settings(Some(ms(100))) };
    let extra = Policy::builder(rt).settings(&extra, UnlessPermanent).unwrap().breaker(&shared);
    vec![
        deadline().breaker(&breaker(rt)).build().unwrap(),
        deadline().retry(Retry::default()).breaker(&breaker(rt)).build().unwrap(),
        own.build().unwrap(),
        outer.build().unwrap(),
        extra.build().unwrap(),
    ]
}

async fn calls_that_miss_the_policys_deadline_open_the_breaker<R: Runtime>(rt: R) {
    for policy in policies(&rt) {
        // A caller's longer deadline changes nothing.
        let calls = join_all((0..10).map(|_| policy.run(hang)));
        Deadline::after(&rt, LONG).run(&rt, calls).await.unwrap();
        assert!(policy.run(hang).await.unwrap_err().is_refused());

        rt.sleep(ms(5_000)).await;
        for _ in 0..5 {
            policy.run(async |_| Ok(())).await.unwrap();
        }
        assert_eq!(policy.breaker_stats().unwrap().state, BreakerState::Closed);
    }
}

async fn a_missed_deadline_counts_inside_a_cache_load<R: Runtime>(rt: R) {
    let new_cache = || Arc::new(TtlCache::<u32, u32>::builder(100).build(&rt).unwrap());
    let cache = new_cache();
    let breaker = breaker(&rt);
    let policy = Policy::builder(&rt).deadline(ms(100)).breaker(&breaker).build().unwrap();
    let load = || policy.run(|_| pending::<Result<u32, String>>());
    let call = |key: &'static u32| cache.get_or_load(key, load);

    // A caller's shorter deadline doesn't count, even if it comes through another cache's load.
    Deadline::after(&rt, ms(80)).attach(call(&1)).await.unwrap_err();
    let outer = new_cache();
    Deadline::after(&rt, ms(80)).attach(outer.get_or_load(&2, || call(&2))).await.unwrap_err();
    assert_eq!(breaker.stats().calls, 0);

    call(&3).await.unwrap_err();
    assert_eq!(breaker.stats().failures, 1);
}

async fn a_deadline_counts_if_it_ends_an_inner_timeout<R: Runtime>(rt: R) {
    let (breaker, limiter) = (breaker(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
    let policy = Policy::builder(&rt).deadline(ms(100)).breaker(&breaker);
    let policy = policy.concurrency_limit(&limiter).timeout(ms(90)).build().unwrap();

    let held = limiter.try_acquire().unwrap();
    let release = async {
        rt.sleep(ms(20)).await;
        drop(held);
    };
    futures::join!(policy.run(hang), release).0.unwrap_err();
    assert_eq!(breaker.stats().failures, 1);
}

async fn a_callers_shorter_deadline_or_cancellation_does_not_count<R: Runtime>(rt: R) {
    for policy in policies(&rt) {
        let limit = ms(1 + rt.entropy() % 95);
        let call = Deadline::after(&rt, limit).attach(policy.run(hang));
        call.await.unwrap_err();
        timeout(&rt, limit, policy.run(hang)).await.unwrap_err();

        // The call moves under the shorter deadline after it has started.
        let mut call = Box::pin(policy.run(hang));
        assert!(futures::poll!(&mut call).is_pending());
        Deadline::after(&rt, limit).attach(call).await.unwrap_err();

        assert_eq!(policy.breaker_stats().unwrap().calls, 0);
    }
}

async fn a_call_that_queued_for_most_of_the_deadline_does_not_count<R: Runtime>(rt: R) {
    let (breaker, limiter) = (breaker(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
    let deadline = || Policy::builder(&rt).deadline(ms(100));
    let inside: Stored = deadline().breaker(&breaker).concurrency_limit(&limiter).build().unwrap();
    let outside = deadline().concurrency_limit(&limiter).breaker(&breaker).build().unwrap();

    for policy in [inside, outside] {
        for wait in [60, 120] {
            let held = limiter.try_acquire().unwrap();
            let release = async {
                rt.sleep(ms(wait)).await;
                drop(held);
            };
            futures::join!(policy.run(hang), release).0.unwrap_err();
        }
    }
    assert_eq!(breaker.stats().calls, 0);
}

async fn only_the_first_attempt_counts_for_a_missed_deadline<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let deadline = || Policy::builder(&rt).deadline(ms(1_000));

    let hedged = deadline().hedge(Hedge::after(ms(10)).unwrap()).breaker(&breaker);
    hedged.build().unwrap().run(hang).await.unwrap_err();
    assert_eq!(breaker.stats().failures, 1);

    let retried = deadline().retry(Retry::default()).breaker(&breaker).build().unwrap();
    let call = retried.run(async |attempt: Attempt| {
        anyhow::ensure!(!attempt.is_first());
        hang(attempt).await
    });
    call.await.unwrap_err();
    assert_eq!(breaker.stats().failures, 2);
}

async fn a_hanging_endpoint_does_not_open_the_policys_breaker<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).slow_calls(ms(50), 0.5).build().unwrap();
    let policy = Policy::builder(&rt).deadline(ms(1_000)).retry(Retry::default());
    let policy = policy.breaker(&breaker).timeout(ms(100)).build().unwrap();
    let regions = Endpoints::in_order(["eu", "us"]).build(&rt).unwrap();
    let call = async |region: Arc<&'static str>, attempt| match *region {
        "eu" => hang(attempt).await,
        _ => Ok(()),
    };

    let results = join_all((0..100).map(|_| regions.run(&policy, call))).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 100);
}

async fn an_idle_breaker_is_half_open_once_it_would_admit_a_probe<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).window(1).open_for(ms(50)).build().unwrap();
    breaker.try_begin().unwrap().failure();

    rt.sleep(ms(51)).await;
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
    assert_eq!(breaker.stats().state, BreakerState::Open, "no probe has tested the service");

    breaker.force_open();
    rt.sleep(ms(51)).await;
    assert_eq!(breaker.state(), BreakerState::ForcedOpen);
}

on_every_runtime!(seeds = 5; an_idle_breaker_is_half_open_once_it_would_admit_a_probe);

in_virtual_time!(
    seeds = 20;
    calls_that_miss_the_policys_deadline_open_the_breaker,
    a_missed_deadline_counts_inside_a_cache_load,
    a_deadline_counts_if_it_ends_an_inner_timeout,
    a_callers_shorter_deadline_or_cancellation_does_not_count,
    a_call_that_queued_for_most_of_the_deadline_does_not_count,
    only_the_first_attempt_counts_for_a_missed_deadline,
    a_hanging_endpoint_does_not_open_the_policys_breaker,
);
