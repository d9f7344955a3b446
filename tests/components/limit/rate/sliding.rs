//! A sliding window never admits more than its limit in any period of its length.

use std::collections::VecDeque;
use std::time::Duration;

use mtaio::limit::{Window, WindowLimiter};
use mtaio::settings::WindowSettings;
use mtaio::{Instant, Retryable, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};

use crate::limit::rate::{at, ms};

const SECOND: Duration = Duration::from_secs(1);

fn per_second(rt: &Sim, limit: u32) -> WindowLimiter {
    WindowLimiter::new(rt, Window::Sliding(SECOND), limit).expect("valid limit")
}

#[test]
fn a_burst_counts_for_a_whole_window() {
    Sim::run(0, |rt| async move {
        let limiter = per_second(&rt, 5);
        rt.sleep_until(at(990)).await;
        limiter.try_acquire_many(5).unwrap();
        for time in [1_200, 1_400, 1_600, 1_800, 1_989] {
            rt.sleep_until(at(time)).await;
            let rejected = limiter.try_acquire().unwrap_err();
            assert_eq!(rejected.retry_after(), Some(ms(1_990 - time)));
        }
        limiter.acquire_many(5).await.unwrap();
        assert_eq!(rt.now(), at(1_990));
    });
}

/// Compares the limiter with a log of every call, under random weights, pauses and refunds.
#[test]
fn no_window_exceeds_the_limit_and_little_room_is_wasted() {
    Sim::explore(Explore::new().seeds(0..12), |rt| async move {
        let random = |below: u64| rt.entropy() % below;
        let limit = [1, 5, 64, 300, 2_000][random(5) as usize];
        let limiter = per_second(&rt, limit);
        let mut admitted = VecDeque::<(Instant, u32)>::new();
        for _ in 0..1_500 {
            let pause = if random(200) == 0 { 1_200_000 } else { 3_000_000 / u64::from(limit) };
            rt.sleep(Duration::from_micros(random(pause))).await;
            let (now, weight) = (rt.now(), 1 + random(limit.min(5).into()) as u32);
            while admitted.front().is_some_and(|(time, _)| *time + SECOND + SECOND / 64 <= now) {
                admitted.pop_front();
            }
            let within = |length| -> u32 {
                admitted.iter().filter(|(time, _)| *time + length > now).map(|call| call.1).sum()
            };
            match limiter.try_acquire_many(weight) {
                Ok(permit) if random(10) == 0 => limiter.refund(permit),
                Ok(_) => {
                    assert!(within(SECOND) + weight <= limit, "over {limit} at {now:?}");
                    admitted.push_back((now, weight));
                }
                Err(_) => assert!(
                    within(SECOND + SECOND / 64) + weight > limit,
                    "rejected despite free capacity at {now:?}"
                ),
            }
        }
    });
}

#[test]
fn a_saturating_caller_gets_nearly_the_whole_limit() {
    for limit in [1, 5, 100, 1_000] {
        Sim::run(0, |rt| async move {
            let limiter = per_second(&rt, limit);
            let mut admitted = 0;
            while rt.now() < at(20_000) {
                limiter.acquire().await.unwrap();
                admitted += u32::from(rt.now() < at(20_000));
                rt.sleep(SECOND / limit / 2).await;
            }
            assert!((19 * limit..=20 * limit).contains(&admitted), "{admitted} at {limit}/s");
        });
    }
}

#[test]
fn memory_does_not_grow_with_the_limit() {
    Sim::run(0, |rt| async move {
        let limiter = per_second(&rt, u32::MAX);
        let mut bytes = 0;
        for _ in 0..20_000 {
            rt.sleep(Duration::from_micros(100)).await;
            let acquire = || assert!(limiter.try_acquire().is_ok());
            bytes += allocation_counter::measure(acquire).bytes_current;
        }
        assert!(bytes <= 4 << 10, "{bytes} bytes");
    });
}

#[test]
fn waiters_are_woken_when_their_turn_comes() {
    Sim::run(0, |rt| async move {
        let limiter = per_second(&rt, 2);
        for time in [0, 300] {
            rt.sleep_until(at(time)).await;
            limiter.try_acquire().unwrap();
        }
        let mut waiters = Vec::new();
        for turn in [1_000, 1_300, 2_000, 2_300, 3_000] {
            assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(ms(turn - 300)));
            let (limiter, clock) = (limiter.clone(), rt.clone());
            waiters.push((
                turn,
                rt.spawn(async move { limiter.acquire().await.map(|_| clock.now()) }),
            ));
            rt.run_until_stalled().await;
        }
        for (turn, waiter) in waiters {
            assert_eq!(waiter.await.unwrap(), Ok(at(turn)));
        }
    });
}

#[test]
fn calls_keep_counting_when_the_limit_is_lowered_and_an_expired_refund_frees_nothing() {
    Sim::run(0, |rt| async move {
        let limiter = per_second(&rt, 4);
        let first = limiter.try_acquire_many(2).unwrap();
        rt.sleep(ms(500)).await;
        limiter.try_acquire_many(2).unwrap();
        let lower = WindowSettings { limit: 2, window: SECOND, sliding: true, offset: None };
        limiter.apply(&lower).unwrap();
        limiter.acquire_many(2).await.unwrap();
        assert_eq!(rt.now(), at(1_500));
        limiter.refund(first);
        assert_eq!(limiter.stats().available, 0);
    });
}
