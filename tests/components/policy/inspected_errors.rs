//! Breakers and endpoints find a `GiveUp` without a classifier, even inside mtaio's own errors.

use std::error::Error;
use std::future::ready;
use std::io;
use std::sync::Arc;

use anyhow::anyhow;
use mtaio::cache::{LayeredError, TtlCache};
use mtaio::policy::{CircuitBreaker, Endpoints, Policy, Retry, UnlessPermanent};
use mtaio::{GiveUp, Runtime};
use mtaio_test::{in_virtual_time, on_every_runtime};

fn not_found() -> anyhow::Error {
    GiveUp::new("404").into()
}

fn down() -> anyhow::Error {
    anyhow!("503")
}

async fn give_ups_do_not_move_calls_to_the_backup<R: Runtime>(rt: R) {
    let policy = Policy::builder(&rt).build().unwrap();
    for (error, expected) in [(not_found as fn() -> _, "primary"), (down, "backup")] {
        let endpoints = Endpoints::in_order(["primary", "backup"]).build(&rt).unwrap();
        for _ in 0..5 {
            endpoints.run(&policy, |_, _| ready(Err::<(), _>(error()))).await.unwrap_err();
        }

        let host = endpoints.run(&policy, async |host, _| Ok(*host)).await.unwrap();
        assert_eq!(host, expected);
    }
}

async fn a_give_up_is_recognized_in_each_wrapper<R: Runtime>(rt: R) {
    for (error, failures) in [(not_found as fn() -> _, 0), (down, 1)] {
        let fail = move |_| ready(Err::<u32, _>(error()));
        let policy = Policy::standard(&rt, UnlessPermanent);
        let retry = Retry::builder().unless_permanent().build().unwrap();
        let inner = CircuitBreaker::builder(&rt).build().unwrap();
        let cache = TtlCache::<u32, u32>::builder(10).build(&rt).unwrap();
        let layered = LayeredError::Failed(Arc::new(error()));

        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        breaker.run(policy.run(fail)).await.unwrap_err();
        breaker.run(retry.run(&rt, fail)).await.unwrap_err();
        breaker.run(inner.run(policy.run(fail))).await.unwrap_err();
        breaker.run(cache.get_or_load(&1, || policy.run(fail))).await.unwrap_err();
        breaker.run(ready(Err::<(), _>(layered))).await.unwrap_err();
        assert_eq!((breaker.stats().calls, breaker.stats().failures), (5, 5 * failures));

        let endpoints = Endpoints::in_order(["api"]).build(&rt).unwrap();
        let outer = Policy::builder(&rt).build().unwrap();
        endpoints.run(&outer, |_, _| policy.run(fail)).await.unwrap_err();
        assert_eq!(endpoints.stats().endpoints[0].failures > 0, failures > 0);
    }
}

async fn the_kind_of_a_wrapped_error_is_inferred<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    macro_rules! fail_with {
        ($($error:expr),+) => {$(
            let policy = Policy::builder(&rt).build().unwrap();
            breaker.run(policy.run(|_| ready(Err::<(), _>($error)))).await.unwrap_err();
        )+};
    }

    fail_with!(io::Error::other("down"), "down", String::from("down"), down());
    fail_with!(Box::<dyn Error + Send + Sync>::from("down"));
    fail_with!(Arc::<dyn Error + Send + Sync>::from(Box::from("down")));
    assert_eq!(breaker.stats().failures, 6);
}

on_every_runtime!(
    give_ups_do_not_move_calls_to_the_backup,
    the_kind_of_a_wrapped_error_is_inferred
);
in_virtual_time!(a_give_up_is_recognized_in_each_wrapper);
