//! Limits per time window.

use std::assert_matches;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mtaio::limit::{TryAcquireError, WeightError, Window, WindowLimiter, WindowPermit};
use mtaio::settings::WindowSettings;
use mtaio::{Instant, Retryable, Runtime, RuntimeExt};
use mtaio_runtime::Ambient;
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, on_every_runtime, survives};

use crate::limit::rate::{at, ms};

const LIMIT: u32 = 4;

fn windows(rt: &Sim, window: Window) -> WindowLimiter {
    WindowLimiter::new(rt, window, LIMIT).expect("valid limit")
}

#[test]
fn a_fixed_window_is_full_and_then_the_next_one_is_not() {
    Sim::run(0, |rt| async move {
        let limiter = windows(&rt, Window::Fixed(ms(10)));
        rt.sleep(ms(7)).await;
        limiter.try_acquire_many(3).unwrap();
        let refused = limiter.try_acquire_many(2).unwrap_err();
        assert_eq!(refused.retry_after(), Some(ms(3)));
        assert!(limiter.try_acquire().is_ok());
        // Five waiters need two windows.
        for when in [10, 10, 10, 10, 20] {
            limiter.acquire().await.unwrap();
            assert_eq!(rt.now(), at(when));
        }
        rt.sleep(ms(1_000_000)).await;
        assert_eq!(limiter.stats().available, LIMIT);
    });
}

#[test]
fn a_window_that_is_over_a_lower_limit_takes_nothing_from_the_next_one() {
    Sim::run(0, |rt| async move {
        let limiter = windows(&rt, Window::Fixed(ms(10)));
        limiter.try_acquire_many(4).unwrap();
        let settings = WindowSettings { limit: 1, window: ms(10), ..WindowSettings::default() };
        limiter.apply(&settings).unwrap();
        let refused = limiter.try_acquire().unwrap_err();
        assert_eq!(refused.retry_after(), Some(ms(10)));
        for when in [10, 20] {
            limiter.acquire().await.unwrap();
            assert_eq!(rt.now(), at(when));
        }
    });
}

#[test]
fn a_waiter_for_more_than_a_lower_limit_has_a_window_of_its_own() {
    Sim::run(0, |rt| async move {
        let limiter = windows(&rt, Window::Fixed(ms(10)));
        limiter.try_acquire_many(4).unwrap();
        let heavy = limiter.clone();
        let heavy = rt.spawn(async move { heavy.acquire_many(3).await });
        rt.run_until_stalled().await;
        let settings = WindowSettings { limit: 1, window: ms(10), ..WindowSettings::default() };
        limiter.apply(&settings).unwrap();
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now(), at(20));
        assert_matches!(heavy.await, Ok(Ok(_)));
    });
}

#[test]
fn a_refund_goes_to_its_own_window() {
    Sim::run(0, |rt| async move {
        let limiter = windows(&rt, Window::Fixed(ms(10)));
        let permit = limiter.try_acquire_many(4).unwrap();
        limiter.refund(permit);
        assert_eq!(limiter.stats().available, 4);
        let permit: WindowPermit = limiter.try_acquire_many(4).unwrap();
        rt.sleep(ms(10)).await;
        limiter.try_acquire_many(2).unwrap();
        limiter.refund(permit);
        assert_eq!(limiter.stats().available, 2, "a refund to a past window should have no effect");
    });
}

#[test]
fn invalid_settings_and_weights_are_rejected() {
    Sim::run(0, |rt| async move {
        let new = |window, limit| WindowLimiter::new(&rt, window, limit).map(drop).unwrap_err();
        assert_eq!(new(Window::Fixed(ms(1)), 0).field(), "limit");
        for length in [Duration::ZERO, Duration::MAX] {
            assert_eq!(new(Window::Fixed(length), 1).field(), "window");
            assert_eq!(new(Window::Sliding(length), 1).field(), "window");
        }
        let limiter = windows(&rt, Window::Fixed(ms(1)));
        for weight in [0, 5] {
            let error = WeightError::new(weight, 4);
            assert_eq!(limiter.try_acquire_many(weight), Err(TryAcquireError::Weight(error)));
            assert_eq!(limiter.acquire_many(weight).await, Err(error.into()));
        }
    });
}

/// With heavy waiters in front, the wait time is not known up front. It ends at the deadline.
#[test]
fn a_deadline_ends_a_wait() {
    Sim::run(0, |rt| async move {
        let limiter = windows(&rt, Window::Fixed(ms(10)));
        limiter.try_acquire_many(4).unwrap();
        let heavy: Vec<_> = (0..3)
            .map(|_| {
                let limiter = limiter.clone();
                rt.spawn(async move { limiter.acquire_many(3).await })
            })
            .collect();
        rt.run_until_stalled().await;
        let ambient = Ambient::empty().with_deadline(at(33));
        assert!(ambient.attach(limiter.acquire_many(3)).await.is_err());
        assert_eq!(rt.now(), at(33));
        for task in heavy {
            assert_matches!(task.await, Ok(Ok(_)));
        }
        assert_eq!(limiter.stats().waiting, 0);
    });
}

async fn model(rt: Sim, window: Window) {
    let limiter = windows(&rt, window);
    let taken = Arc::new(Mutex::new(Vec::new()));
    let workers: Vec<_> = (0..4_u32)
        .map(|number| {
            let (limiter, taken, rt) = (limiter.clone(), Arc::clone(&taken), rt.clone());
            rt.clone().spawn_named(WORKER, async move {
                for round in 0..4 {
                    let weight = 1 + (number + round) % LIMIT;
                    limiter.acquire_many(weight).await.expect("should be admitted");
                    taken.lock().unwrap_or_else(PoisonError::into_inner).push((rt.now(), weight));
                    rt.sleep(ms(u64::from(3 * number))).await;
                }
            })
        })
        .collect();
    for worker in workers {
        done_or_dropped(worker.await);
    }
    limiter.acquire().await.expect("should be admitted");
    assert_eq!(limiter.stats().waiting, 0);
    let taken = taken.lock().unwrap_or_else(PoisonError::into_inner);
    for &(start, _) in taken.iter() {
        let window_of = |instant: Instant| (instant - Instant::ZERO).as_nanos() / ms(10).as_nanos();
        let same = taken.iter().filter(|(instant, _)| window_of(*instant) == window_of(start));
        let admitted: u32 = same.map(|(_, weight)| weight).sum();
        assert!(admitted <= LIMIT, "{admitted} in the window of {start:?}");
    }
}

#[test]
fn no_window_has_more_than_its_limit() {
    // Half of the seeds for each.
    survives(|rt| {
        let window = if rt.entropy() % 2 == 0 { Window::Fixed } else { Window::Sliding };
        model(rt, window(ms(10)))
    });
}

async fn all_waiters_are_admitted<R: Runtime>(rt: R) {
    let limiter = WindowLimiter::new(&rt, Window::Sliding(ms(5)), 10).expect("valid limit");
    let tasks: Vec<_> = (0..40)
        .map(|_| {
            let limiter = limiter.clone();
            rt.spawn(async move { limiter.acquire().await })
        })
        .collect();
    for task in tasks {
        assert_matches!(task.await, Ok(Ok(_)));
    }
}

on_every_runtime!(seeds = 10; all_waiters_are_admitted);
