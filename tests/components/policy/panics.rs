//! A panic of the call reaches the caller, and all stages return their permits.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Attempt, BreakerState, CircuitBreaker, Policy, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, ms, on_every_runtime};

async fn a_panic_is_a_failure_and_returns_its_permit<R: Runtime>(rt: R) {
    let breaker =
        CircuitBreaker::builder(&rt).window(2).min_calls(2).open_for(LONG).build().unwrap();
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy = Policy::builder(&rt)
        .deadline(LONG)
        .retry(Retry::constant(ms(1)).any_error().build().unwrap())
        .breaker(&breaker)
        .concurrency_limit(&permits)
        .timeout(LONG)
        .build()
        .unwrap();
    for pends in [false, true] {
        let clock = rt.clone();
        let call = policy.run(async move |_: Attempt| {
            if pends {
                clock.yield_now().await;
            }
            if clock.now() >= mtaio::Instant::ZERO {
                panic!("on purpose");
            }
            Ok::<_, String>(())
        });
        let panic = AssertUnwindSafe(call).catch_unwind().await.unwrap_err();
        assert_eq!(panic.downcast_ref::<&str>(), Some(&"on purpose"));
        assert_eq!(permits.stats().in_use, 0);
    }
    assert_eq!(breaker.state(), BreakerState::Open, "{:?}", breaker.stats());
}

on_every_runtime!(seeds = 10; a_panic_is_a_failure_and_returns_its_permit);
