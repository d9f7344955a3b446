//! Settings, and their effect.

use std::assert_matches;
use std::pin::Pin;
use std::time::Duration;

use allocation_counter::measure;
use mtaio::ConfigError;
use mtaio::Retryable;
use mtaio::limit::{AcquireError, ConcurrencyLimiter, ConcurrencySettings, TryAcquireError};
use mtaio_sim::Sim;
use mtaio_test::{Wakes, poll_with};

#[track_caller]
fn refused<T>(built: Result<T, ConfigError>, field: &str, value: &str) {
    let Err(error) = built else { panic!("`{field}` = {value} should be rejected") };
    assert_eq!((error.field(), error.value()), (field, value));
}

#[test]
fn invalid_settings_are_rejected_by_name() {
    Sim::run(0, |rt| async move {
        refused(ConcurrencyLimiter::new(&rt, 0), "limit", "0");
        let limiter = ConcurrencyLimiter::new(&rt, u32::MAX).unwrap();
        refused(limiter.set_limit(0), "limit", "0");
        refused(limiter.clone().max_wait(Duration::ZERO), "max_wait", "0ns");
        refused(
            limiter.clone().max_wait(Duration::MAX),
            "max_wait",
            "18446744073709551615.999999999s",
        );
        for weight in [0, 6] {
            limiter.set_limit(5).unwrap();
            let tried = limiter.try_acquire_many(weight).unwrap_err();
            assert!(!tried.is_retryable());
            let TryAcquireError::Weight(told) = tried else { panic!("{tried}") };
            assert_eq!((told.weight(), told.max_weight()), (weight, 5));
            let waited = limiter.acquire_many(weight).await.unwrap_err();
            assert_eq!(
                waited,
                AcquireError::Weight(told),
                "an excessive weight should be rejected immediately"
            );
        }
    });
}

#[test]
fn the_largest_numbers_add_up() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, u32::MAX).unwrap();
        let all = limiter.acquire_many(u32::MAX).await.unwrap();
        let wakes = Wakes::new();
        let mut waits = std::pin::pin!(limiter.acquire_many(u32::MAX));
        assert!(poll_with(waits.as_mut(), &wakes).is_pending());
        limiter.set_limit(1).unwrap();
        assert_matches!(poll_with(waits.as_mut(), &wakes), std::task::Poll::Ready(Err(_)));
        assert_eq!(limiter.stats().in_use, u64::from(u32::MAX));
        limiter.set_limit(u32::MAX).unwrap();
        drop(all);
        assert_eq!(limiter.stats().in_use, 0);
        drop(limiter.try_acquire_many(u32::MAX).unwrap());
    });
}

#[test]
fn forgotten_permits_return_with_the_next_limit() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 3).unwrap();
        limiter.acquire_many(2).await.unwrap().forget();
        assert_eq!((limiter.limit(), limiter.stats().in_use), (1, 0));
        limiter.acquire_owned().await.unwrap().forget();
        let none = limiter.acquire().await.unwrap_err();
        assert!(none.to_string().starts_with("invalid `weight`: 1, expected 1 to 0."), "{none}");
        limiter.set_limit(3).unwrap();
        drop(limiter.try_acquire_many(3).expect("the permit should be released"));
        // A permit leaked with `mem::forget` stays in use.
        std::mem::forget(limiter.try_acquire().unwrap());
        limiter.set_limit(4).unwrap();
        assert!(limiter.try_acquire_many(4).is_err());
        assert!(limiter.try_acquire_many(3).is_ok());
    });
}

#[test]
fn acquiring_and_releasing_allocates_nothing() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let wakes = Wakes::new();
        let round = || {
            let one = limiter.try_acquire().unwrap();
            let other = limiter.try_acquire_owned().unwrap();
            let mut waits = limiter.acquire();
            assert!(poll_with(Pin::new(&mut waits), &wakes).is_pending());
            drop(one);
            assert!(poll_with(Pin::new(&mut waits), &wakes).is_ready());
            drop((limiter.try_acquire(), other));
        };
        (0..3).for_each(|_| round());
        assert_eq!(measure(|| (0..100).for_each(|_| round())).count_total, 0);
    });
}

#[test]
fn cancelled_waiters_take_no_memory() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let (_held, wakes) = (limiter.try_acquire().unwrap(), Wakes::new());
        let left = measure(|| {
            let mut waits: Vec<_> = (0..10_000).map(|_| limiter.acquire()).collect();
            for wait in &mut waits {
                assert!(poll_with(Pin::new(wait), &wakes).is_pending());
            }
            assert!(limiter.stats().waiting > 9_000);
        });
        assert!(left.bytes_current < 5_000, "{left:?}");
    });
}

#[test]
fn a_waiter_for_more_than_new_settings_allow_is_served_alone() {
    Sim::run(0, |rt| async move {
        let mut settings = ConcurrencySettings { limit: 5, ..Default::default() };
        let limiter = settings.build(&rt).unwrap();
        let held = limiter.try_acquire_many(2).unwrap();
        let wakes = Wakes::new();
        let (mut heavy, mut light) = (limiter.acquire_many(4), limiter.acquire());
        assert!(poll_with(Pin::new(&mut heavy), &wakes).is_pending());
        assert!(poll_with(Pin::new(&mut light), &wakes).is_pending());
        settings.limit = 3;
        limiter.apply(&settings).unwrap();
        assert_matches!(limiter.acquire_many(4).await, Err(AcquireError::Weight(_)));
        drop(held);
        let permit = heavy.await.unwrap();
        assert_eq!((permit.weight(), limiter.stats().in_use), (4, 4));
        assert!(poll_with(Pin::new(&mut light), &wakes).is_pending());
        drop(permit);
        drop(light.await.unwrap());
        assert_eq!(limiter.stats().in_use, 0);
    });
}
