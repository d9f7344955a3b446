//! `max_wait` bounds the queue of every kind of rate limiter.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use mtaio::limit::{
    AcquireError, AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Limiter, RateLimiter,
    RateSettings, ResourceLimiter, Window, WindowLimiter,
};
use mtaio::time::Deadline;
use mtaio::{Retryable, Runtime};
use mtaio_sim::Sim;

use super::{at, limiter, ms, per_second};

const MAX_WAIT: Duration = ms(250);

/// Checks a limiter that admits a call every 100 ms, with ten callers that arrive together.
async fn assert_admits_three<T>(rt: &Sim, acquire: impl AsyncFn() -> Result<T, AcquireError>) {
    let start = rt.now();
    let caller = async |_| acquire().await.map(drop);
    let results = Deadline::after(rt, ms(5_000)).run(rt, join_all((0..10).map(&caller))).await;

    let errors: Vec<_> = results
        .expect("no caller should reach the deadline")
        .into_iter()
        .filter_map(Result::err)
        .collect();
    assert_eq!(errors.len(), 7);
    assert!(rt.now() - start <= MAX_WAIT);
    for error in errors {
        let is_max_wait = matches!(error, AcquireError::Elapsed(time) if time.limit() == MAX_WAIT);
        assert!(is_max_wait && error.is_retryable(), "{error:?}");
    }
}

fn bounded(rt: &Sim) -> RateLimiter {
    limiter(rt, per_second(10), 1).max_wait(MAX_WAIT).expect("valid limit")
}

#[test]
fn it_bounds_a_token_bucket_even_after_new_settings() {
    Sim::run(0, async |rt| {
        let limiter = bounded(&rt);
        assert_admits_three(&rt, async || limiter.acquire().await).await;

        rt.sleep_until(at(1_000)).await;
        limiter.apply(&RateSettings { rate: per_second(10), burst: 1 }).unwrap();
        assert_admits_three(&rt, async || limiter.reserve(1).await.map(|tokens| tokens.settle(1)))
            .await;
    });
}

#[test]
fn it_bounds_a_window() {
    for window in [Window::Fixed(ms(100)), Window::Sliding(ms(100))] {
        Sim::run(0, async |rt| {
            let limiter = WindowLimiter::new(&rt, window, 1).unwrap().max_wait(MAX_WAIT).unwrap();
            assert_admits_three(&rt, async || limiter.acquire().await).await;
        });
    }
}

#[test]
fn it_bounds_each_key_and_the_keys_beyond_the_maximum() {
    for max_keys in [0, 10] {
        Sim::run(0, async |rt| {
            let limiter = KeyedRateLimiter::<u32>::new(&rt, per_second(10), 1).unwrap();
            let limiter = limiter.max_wait(MAX_WAIT).unwrap().max_keys(max_keys).clone();
            assert_admits_three(&rt, async || limiter.acquire(&7).await).await;
        });
    }
}

#[test]
fn it_bounds_an_adaptive_rate_whatever_is_set_later() {
    Sim::run(0, async |rt| {
        let new = || {
            let limiter = AdaptiveRateLimiter::<u32>::new(&rt).max_wait(MAX_WAIT).unwrap();
            limiter.initial(per_second(10)).unwrap()
        };
        let (own, shared) = (new(), new().one_budget());
        assert_admits_three(&rt, async || own.acquire(&1).await).await;
        assert_admits_three(&rt, async || own.resource(&2).acquire().await).await;
        assert_admits_three(&rt, async || shared.acquire(&1).await).await;
    });
}

#[test]
fn it_bounds_the_whole_wait_for_a_resource() {
    Sim::run(0, async |rt| {
        let concurrency = ConcurrencyLimiter::new(&rt, 10).unwrap();
        let limiter = ResourceLimiter::new(concurrency, bounded(&rt));
        assert_admits_three(&rt, async || limiter.acquire().await).await;
    });
}

#[test]
fn it_rejects_immediately_and_only_on_its_own_handle() {
    Sim::run(0, async |rt| {
        let patient = limiter(&rt, per_second(1), 1);
        let impatient = patient.clone().max_wait(MAX_WAIT).unwrap();
        impatient.acquire().await.unwrap();

        assert!(impatient.acquire().await.is_err());
        assert_eq!(rt.now(), at(0));
        patient.acquire().await.unwrap();
        assert_eq!(rt.now(), at(1_000), "the rejected call should take no token");
    });
}

#[test]
fn an_earlier_deadline_still_counts_as_the_deadline() {
    Sim::run(0, async |rt| {
        let limiter =
            AdaptiveRateLimiter::<u32>::new(&rt).max_wait(ms(2_000)).unwrap().one_budget();
        limiter.acquire(&1).await.unwrap();

        let result = Deadline::after(&rt, ms(10)).run(&rt, limiter.acquire(&1)).await.unwrap();
        assert_matches!(result, Err(AcquireError::Elapsed(time)) if time.is_inherited());
    });
}
