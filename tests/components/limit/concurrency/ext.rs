//! Futures and functions that run under a limiter.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, LimiterExt, Outcome,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Census, in_virtual_time, ms, on_every_runtime};

on_every_runtime!(seeds = 20; concurrency_never_exceeds_the_limit, a_panic_releases_its_permits);
in_virtual_time!(seeds = 5; an_adaptive_limit_rises_with_successes_but_not_with_errors);

async fn concurrency_never_exceeds_the_limit<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 2).expect("valid limit");
    let (census, clock) = (Census::default(), rt.clone());
    let inside = census.clone();
    let call = limiter.wrap(async move |number: u32| {
        let _alive = inside.enter();
        clock.sleep(ms(1)).await;
        number * 2
    });
    let tasks: Vec<_> = (0..8)
        .map(|number| {
            let call = call.clone();
            rt.spawn(async move { call(number).await })
        })
        .collect();
    for (number, task) in (0..8).zip(tasks) {
        assert_eq!(task.await.expect("the task should finish"), Ok(number * 2));
    }
    assert_eq!((census.most() <= 2, limiter.stats().in_use), (true, 0));
}

async fn a_panic_releases_its_permits<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).expect("valid limit");
    let panics = limiter.run(async { panic!("on purpose") });
    assert!(AssertUnwindSafe(panics).catch_unwind().await.is_err());
    assert_eq!(limiter.run(async { 1 }).await, Ok(1));

    let held = limiter.try_acquire().expect("should be admitted");
    let hasty = limiter.clone().max_waiting(0);
    let refused = hasty.run(async { panic!("a rejected call should not run") }).await;
    assert_eq!(refused, Err::<(), _>(AcquireError::Full { waiting: 0 }));
    drop(held);

    // A limiter that adapts learns from calls that end, not from those that are cancelled.
    let learns = AdaptiveConcurrency::new(&rt, Adaptation::new()).expect("valid settings");
    let judged = learns.run_judged(|_: &u8| Outcome::Overload, async { 1 });
    assert_eq!(judged.await, Ok(1));
    drop(learns.run(std::future::pending::<Result<(), ()>>()));
    assert_eq!(learns.stats().concurrency.in_use, 0);
}

async fn an_adaptive_limit_rises_with_successes_but_not_with_errors<R: Runtime>(rt: R) {
    for is_wrapped in [false, true] {
        let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).expect("valid settings");
        let clock = rt.clone();
        let call = async move |reply: Result<(), u16>| {
            clock.sleep(ms(10)).await;
            reply
        };
        let wrapped = limiter.wrap(call.clone());
        let send = async |reply| {
            let result =
                if is_wrapped { wrapped(reply).await } else { limiter.run(call(reply)).await };
            assert_eq!(result, Ok(reply));
        };

        join_all([Err(500); 300].map(&send)).await;
        assert_eq!(limiter.limit(), 20);
        join_all([Ok(()); 300].map(&send)).await;
        assert!(limiter.limit() > 40, "{:?}", limiter.stats());
    }
}
