//! A concurrency limit and a rate limit together: both, or nothing.

use std::assert_matches;
use std::task::Poll;

use mtaio::limit::{
    AcquireError, ConcurrencyLimiter, Limiter, Rate, RateSettings, ResourceLimiter,
    ResourceSettings, TryAcquireError,
};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Census, WORKER, Wakes, done_or_dropped, ms, on_every_runtime, poll_with, survives,
};

use crate::limit::concurrency::a_rate;

on_every_runtime!(seeds = 20; both_limits_hold);

fn limiter<R: Runtime>(rt: &R, at_once: u32, rate: u32, burst: u32) -> ResourceLimiter {
    let concurrency = ConcurrencyLimiter::new(rt, at_once).expect("valid limit");
    let rate = a_rate(rt, rate, burst);
    ResourceLimiter::new(concurrency, rate)
}

async fn both_limits_hold<R: Runtime>(rt: R) {
    let limiter = limiter(&rt, 2, 500, 1);
    let (census, start) = (Census::default(), rt.now());
    let tasks: Vec<_> = (0..10)
        .map(|_| {
            let (rt, limiter, census) = (rt.clone(), limiter.clone(), census.clone());
            let spawner = rt.clone();
            spawner.spawn(async move {
                let _permit = limiter.acquire().await.expect("should be admitted");
                let _alive = census.enter();
                rt.sleep(ms(1)).await;
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("the task should finish");
    }
    assert!(census.most() <= 2);
    // A rate makes up for timers that are a little late.
    assert!(rt.now() - start >= ms(10), "{:?}", rt.now() - start);
    assert_eq!(limiter.concurrency().stats().in_use, 0);
}

#[test]
fn a_cancelled_waiter_consumes_nothing() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, 1, 10, 1);
        let wakes = Wakes::new();

        // It waits for the permit, and has taken no token.
        let held = limiter.concurrency().try_acquire().unwrap();
        let mut waits = Box::pin(limiter.acquire());
        assert!(poll_with(waits.as_mut(), &wakes).is_pending());
        drop(waits);
        drop(held);
        drop(limiter.try_acquire().unwrap());

        // It holds the permit, and waits for the rate.
        let mut first = Box::pin(limiter.acquire());
        assert!(poll_with(first.as_mut(), &wakes).is_pending());
        assert_eq!(limiter.concurrency().stats().in_use, 1);
        let mut second = Box::pin(limiter.acquire());
        assert!(poll_with(second.as_mut(), &wakes).is_pending());
        assert_eq!(limiter.waiting(), 1);
        assert!(limiter.try_acquire().is_err(), "a new caller should not overtake a waiter");
        drop(first);
        rt.sleep(ms(100)).await;
        assert_matches!(poll_with(second.as_mut(), &wakes), Poll::Ready(Ok(_)));
        drop(second);

        // The next call can use what is refunded.
        rt.sleep(ms(100)).await;
        let permit = limiter.try_acquire().unwrap();
        limiter.refund(permit, 1);
        drop(limiter.try_acquire().unwrap());

        // A call that gets a permit but no token releases the permit.
        assert!(limiter.try_acquire().is_err());
        assert_eq!(limiter.concurrency().stats().in_use, 0);
    });
}

#[test]
fn one_time_limit_covers_the_whole_wait() {
    Sim::run(0, |rt| async move {
        let concurrency = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let patient = concurrency.clone().max_wait(ms(30)).unwrap();
        let rate = a_rate(&rt, 1, 4);
        let limiter = ResourceLimiter::new(patient, rate);
        let start = rt.now();
        limiter.rate().try_acquire_many(4).unwrap();
        let late = limiter.acquire().await.map(drop);
        let Err(AcquireError::Elapsed(elapsed)) = late else { panic!("{late:?}") };
        assert!(!elapsed.is_inherited());
        assert_eq!(elapsed.limit(), ms(30));
        assert!(rt.now() - start <= ms(30), "the time limit should cover the whole wait");
        assert_eq!(limiter.concurrency().stats().in_use, 0);

        // A weight above either limit is rejected immediately, even behind other waiters.
        let held = concurrency.try_acquire_many(2).unwrap();
        let wakes = Wakes::new();
        let mut waits = Box::pin(limiter.acquire());
        assert!(poll_with(waits.as_mut(), &wakes).is_pending());
        for weight in [0, 3, 5] {
            let refused = limiter.try_acquire_many(weight).map(drop);
            assert_matches!(refused, Err(TryAcquireError::Weight(_)));
            let refused = limiter.acquire_many(weight).await.map(drop);
            assert_matches!(refused, Err(AcquireError::Weight(_)));
        }
        drop((waits, held));
    });
}

#[test]
fn a_waiter_keeps_its_time_limit_when_settings_change() {
    Sim::run(0, |rt| async move {
        let rate = RateSettings { rate: Rate::per_second(1_000).unwrap(), burst: 10 };
        let mut settings = ResourceSettings { rate, ..ResourceSettings::default() };
        let limiter = settings.build(&rt).unwrap();
        let held = limiter.try_acquire().unwrap();
        let wakes = Wakes::new();
        let mut waits = [(); 2].map(|()| Box::pin(limiter.acquire()));
        for wait in &mut waits {
            assert!(poll_with(wait.as_mut(), &wakes).is_pending());
        }
        settings.concurrency.max_waiting = Some(0);
        settings.concurrency.longest_wait = Some(ms(1));
        limiter.apply(&settings).unwrap();
        drop(held);
        let [first, mut second] = waits;
        let held = first.await.unwrap();
        // It is the first now, and waits for the permit.
        assert!(poll_with(second.as_mut(), &wakes).is_pending());
        rt.sleep(ms(10)).await;
        drop(held);
        drop(second.await.unwrap());
    });
}

#[test]
fn a_waiter_for_more_than_a_new_burst_is_admitted_in_time() {
    Sim::run(0, |rt| async move {
        let rate = RateSettings { rate: Rate::per_second(10).unwrap(), burst: 5 };
        let mut settings = ResourceSettings { rate, ..ResourceSettings::default() };
        settings.concurrency.limit = 5;
        settings.concurrency.longest_wait = Some(ms(250));
        let limiter = settings.build(&rt).unwrap();
        let held = limiter.try_acquire_many(5).unwrap();
        let mut waits = Box::pin(limiter.acquire_many(4));
        assert!(poll_with(waits.as_mut(), &Wakes::new()).is_pending());
        settings.rate.burst = 1;
        limiter.apply(&settings).unwrap();
        drop(held);
        drop(waits.await.unwrap());
    });
}

#[test]
fn forgotten_permits_block_no_waiter() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, 1, 10, 5);
        let held = limiter.try_acquire().unwrap();
        let wakes = Wakes::new();
        let mut waits = [(); 2].map(|()| Box::pin(limiter.acquire()));
        for wait in &mut waits {
            assert!(poll_with(wait.as_mut(), &wakes).is_pending());
        }
        held.forget();
        for wait in waits {
            assert_matches!(wait.await, Err(AcquireError::Weight(_)));
        }
    });
}

#[test]
fn nothing_is_lost_wherever_callers_are_dropped() {
    survives(|rt| async move {
        let limiter = limiter(&rt, 2, 1_000, 2);
        let workers: Vec<_> = (0..5_u32)
            .map(|number| {
                let (rt, limiter) = (rt.clone(), limiter.clone());
                let spawner = rt.clone();
                spawner.spawn_named(WORKER, async move {
                    let weight = 1 + number % 2;
                    let permit = limiter.acquire_many(weight).await.unwrap();
                    rt.sleep(ms(u64::from(number % 3))).await;
                    if number == 3 {
                        limiter.refund(permit, weight);
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        rt.sleep(ms(20)).await;
        assert_eq!((limiter.concurrency().stats().in_use, limiter.waiting()), (0, 0));
        drop(limiter.try_acquire_many(2).unwrap());
    });
}

/// Whichever limit it would have to wait for first.
#[test]
fn a_weight_above_the_burst_is_rejected_immediately_even_without_free_permits() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, 8, 10, 5);
        let all = limiter.concurrency().acquire_many(8).await.unwrap();
        let refused = limiter.try_acquire_many(6).unwrap_err();
        assert!(refused.to_string().starts_with("invalid `weight`: 6, expected 1 to 5."));
        let started = rt.now();
        let refused = timeout(&rt, ms(50), Limiter::acquire_many(&limiter, 6)).await;
        assert_matches!(refused, Ok(Err(AcquireError::Weight(_))));
        assert_eq!(rt.now(), started);

        // Even behind another waiter.
        let mut first = Box::pin(limiter.acquire());
        assert!(poll_with(first.as_mut(), &Wakes::new()).is_pending());
        let refused = timeout(&rt, ms(50), Limiter::acquire_many(&limiter, 6)).await;
        assert_matches!(refused, Ok(Err(AcquireError::Weight(_))));
        drop((first, all));
    });
}
