//! A caller's deadline cancels a call, even if a timeout inside the call turns it into an error.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::policy::{CircuitBreaker, Endpoints, Policy, PolicyEvent, Retry, UnlessPermanent};
use mtaio::time::{Deadline, Elapsed, Timeouts, timeout};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms};

/// Calls a service that takes `latency`, with the timeout that the guide advises.
async fn fetch(rt: &impl Runtime, latency: Duration) -> Result<(), Elapsed> {
    timeout(rt, ms(2_000), rt.sleep(latency)).await
}

/// Starts a call every 10 ms. Two in three have a deadline of 30 ms. Returns how many of the other
/// 600 are served.
async fn patient_callers_served(rt: &impl Runtime, call: impl AsyncFn() -> bool) -> usize {
    let visit = async |number: u32| {
        rt.sleep(ms(10) * number).await;
        if number.is_multiple_of(3) {
            return call().await;
        }
        let _impatient = Deadline::after(rt, ms(30)).run(rt, call()).await;
        false
    };
    join_all((0..1_800).map(visit)).await.into_iter().filter(|is_served| *is_served).count()
}

async fn impatient_callers_do_not_open_a_breaker<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let call = async || breaker.run(fetch(&rt, ms(50))).await.is_ok();
    assert_eq!(patient_callers_served(&rt, call).await, 600);
}

async fn impatient_callers_do_not_open_a_policys_breaker<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let retry = Retry::builder().any_error().build().unwrap();
    let any_error = Policy::builder(&rt).retry(retry).breaker(&breaker).build().unwrap();

    for policy in [Policy::standard(&rt, UnlessPermanent), any_error] {
        let attempt = async |_| anyhow::Ok(fetch(&rt, ms(50)).await?);
        let call = async || policy.run_local(attempt).await.is_ok();
        assert_eq!(patient_callers_served(&rt, call).await, 600);
    }
}

async fn a_predicate_counts_neither_a_success_nor_a_failure<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    for is_failure in [Elapsed::is_retryable, Elapsed::is_outage] {
        let call = breaker.run_with(fetch(&rt, LONG), is_failure);
        Deadline::after(&rt, ms(30)).attach(call).await.unwrap_err();
    }
    assert_eq!(breaker.stats().calls, 0);
}

async fn a_hung_endpoint_does_not_count_as_healthy<R: Runtime>(rt: R) {
    let endpoints = Endpoints::in_order([LONG, ms(5)]).build(&rt).unwrap();
    let policy = Policy::standard(&rt, UnlessPermanent);

    let visit = async |number: u32| {
        rt.sleep(ms(10) * number).await;
        let attempt = async |latency: Arc<Duration>, _| anyhow::Ok(fetch(&rt, *latency).await?);
        let call = endpoints.run_local(&policy, attempt);
        Deadline::after(&rt, ms(1_500)).attach(call).await.is_ok()
    };
    let visits = join_all((0..3_000).map(visit)).await;

    // `max_silence` has ejected it by then. Only its probes fail.
    let served = visits[1_500..].iter().filter(|is_served| **is_served).count();
    assert!(served >= 1_400, "{served} of 1,500");
}

async fn a_deadline_inside_the_breaker_counts<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let call = breaker.run(Deadline::after(&rt, ms(30)).attach(fetch(&rt, LONG)));
    Deadline::after(&rt, ms(1_000)).attach(call).await.unwrap_err();
    assert_eq!(breaker.stats().failures, 1);
}

async fn the_policys_own_deadline_counts<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let policy = Policy::builder(&rt).deadline(ms(30)).breaker(&breaker).build().unwrap();
    policy.run_local(|_| fetch(&rt, LONG)).await.unwrap_err();
    assert_eq!(breaker.stats().failures, 1);

    let endpoints = Endpoints::in_order(["api"]).build(&rt).unwrap();
    endpoints.run_local(&policy, |_, _| fetch(&rt, LONG)).await.unwrap_err();
    assert_eq!(endpoints.stats().endpoints[0].failures, 1);
}

async fn only_the_policys_own_limits_are_reported_as_timeouts<R: Runtime>(rt: R) {
    let count = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&count);
    let listener = move |event: &PolicyEvent| {
        counter.fetch_add(matches!(event, PolicyEvent::TimedOut { .. }).into(), Ordering::Relaxed);
    };
    let policy = Policy::builder(&rt).listener(listener).deadline(ms(100)).timeout(ms(100));
    let policy = policy.build().unwrap();
    let hang = || policy.run(|_| pending::<Result<(), Elapsed>>());

    Deadline::after(&rt, ms(30)).attach(hang()).await.unwrap_err();
    assert_eq!(count.load(Ordering::Relaxed), 0);

    hang().await.unwrap_err();
    assert_eq!(count.load(Ordering::Relaxed), 1);
}

async fn timeouts_count_only_their_own_limit<R: Runtime>(rt: R) {
    let timeouts = Timeouts::new(&rt).default(ms(2_000)).unwrap();

    Deadline::after(&rt, ms(30)).attach(timeouts.run(pending::<()>())).await.unwrap_err();
    assert_eq!(timeouts.stats().elapsed, 0);

    timeouts.run(pending::<()>()).await.unwrap_err();
    assert_eq!(timeouts.stats().elapsed, 1);
}

in_virtual_time! {
    seeds = 5;
    impatient_callers_do_not_open_a_breaker,
    impatient_callers_do_not_open_a_policys_breaker,
    a_predicate_counts_neither_a_success_nor_a_failure,
    #[ignore = "slow"]
    a_hung_endpoint_does_not_count_as_healthy,
    a_deadline_inside_the_breaker_counts,
    the_policys_own_deadline_counts,
    only_the_policys_own_limits_are_reported_as_timeouts,
    timeouts_count_only_their_own_limit,
}
