//! Windows that begin when the wall clock shows a full minute, hour or day.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use mtaio::limit::{Window, WindowLimiter};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::{Hooked, Hooks, WORKER, done_or_dropped, first_seeds, on_every_runtime};

use crate::limit::rate::{at, ms};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// A simulation whose wall clock can be set. It begins at midnight UTC.
type Set = Hooked<Sim, Offset>;

#[derive(Clone)]
struct Offset {
    /// How far it is ahead, in milliseconds.
    ahead: Arc<AtomicI64>,
}

impl Offset {
    fn wrap(rt: &Sim) -> Set {
        Hooked { rt: rt.clone(), hooks: Self { ahead: Arc::default() } }
    }

    fn move_by(&self, millis: i64) {
        self.ahead.fetch_add(millis, Ordering::SeqCst);
    }
}

impl Hooks for Offset {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        let ahead = self.ahead.load(Ordering::SeqCst);
        let by = ms(ahead.unsigned_abs());
        if ahead < 0 { rt.wall_clock() - by } else { rt.wall_clock() + by }
    }
}

fn aligned<R: Runtime>(rt: &R, window: Window, offset: Duration) -> WindowLimiter {
    WindowLimiter::aligned(rt, window, 4, offset).expect("valid limit")
}

#[test]
fn a_window_ends_with_the_minute_of_the_wall_clock() {
    Sim::run(0, |rt| async move {
        rt.sleep(ms(45_000)).await;
        let limiter = aligned(&rt, Window::Fixed(MINUTE), Duration::ZERO);
        limiter.try_acquire_many(4).unwrap();
        let refused = limiter.try_acquire().unwrap_err();
        assert_eq!(refused.retry_after(), Some(ms(15_000)));
        for minute in [1, 1, 1, 1, 2] {
            limiter.acquire().await.unwrap();
            assert_eq!(rt.now(), at(minute * 60_000));
        }
    });
}

#[test]
fn a_sliding_window_ignores_the_wall_clock() {
    Sim::run(0, |sim| async move {
        let rt = Offset::wrap(&sim);
        sim.sleep(ms(30_000)).await;
        let limiter = aligned(&rt, Window::Sliding(MINUTE), Duration::ZERO);
        limiter.try_acquire_many(4).unwrap();
        rt.move_by(3_600_000);
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now(), at(90_000));
    });
}

#[test]
fn a_day_begins_at_midnight_of_a_time_zone() {
    Sim::run(0, |rt| async move {
        let day = Window::Fixed(24 * HOUR);
        // UTC, New York and Berlin, with the hours until the next midnight there.
        for (offset, hours) in [(0, 24), (5, 5), (23, 23)] {
            let limiter = aligned(&rt, day, HOUR * offset);
            limiter.try_acquire_many(4).unwrap();
            let refused = limiter.try_acquire().unwrap_err();
            assert_eq!(refused.retry_after(), Some(HOUR * hours));
        }
    });
}

#[test]
fn the_offset_may_be_the_time_of_a_future_reset() {
    Sim::run(0, |rt| async move {
        let now = rt.wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        for ahead in [10 * MINUTE, 10 * MINUTE + 24 * HOUR] {
            let limiter = aligned(&rt, Window::Fixed(HOUR), now + ahead);
            limiter.try_acquire_many(4).unwrap();
            assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(10 * MINUTE));
        }
    });
}

#[test]
fn a_clock_that_was_never_set_can_be_before_the_offset() {
    Sim::run(0, |sim| async move {
        let rt = Offset::wrap(&sim);
        let now = rt.wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        rt.hooks.move_by(-i64::try_from(now.as_millis()).unwrap());

        let limiter = aligned(&rt, Window::Fixed(HOUR), 10 * MINUTE);
        limiter.try_acquire_many(4).unwrap();
        assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(10 * MINUTE));

        sim.sleep(10 * MINUTE).await;
        limiter.try_acquire_many(4).unwrap();
        assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(HOUR));
    });
}

#[test]
fn a_clock_that_is_set_forward_begins_the_next_window() {
    Sim::run(0, |sim| async move {
        let rt = Offset::wrap(&sim);
        let limiter = aligned(&rt, Window::Fixed(MINUTE), Duration::ZERO);
        limiter.try_acquire_many(4).unwrap();
        rt.move_by(50_000);
        assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(ms(10_000)));
        rt.move_by(10_000);
        assert!(limiter.try_acquire_many(4).is_ok());
        rt.move_by(3_600_000);
        assert!(limiter.try_acquire_many(4).is_ok());
    });
}

#[test]
fn a_clock_that_is_set_back_blocks_no_caller() {
    Sim::run(0, |sim| async move {
        let rt = Offset::wrap(&sim);
        sim.sleep(HOUR * 5 + ms(20_000)).await;
        let limiter = aligned(&rt, Window::Fixed(MINUTE), Duration::ZERO);
        limiter.try_acquire_many(4).unwrap();
        let start = rt.now();
        rt.move_by(-3_600_000);
        assert_eq!(limiter.stats().available, 0, "earlier admissions should still count");
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now() - start, ms(40_000));
    });
}

#[test]
fn a_corrected_clock_starts_no_window_twice() {
    Sim::run(0, |sim| async move {
        let rt = Offset::wrap(&sim);
        let limiter = aligned(&rt, Window::Fixed(MINUTE), Duration::ZERO);
        sim.sleep(MINUTE).await;
        limiter.try_acquire_many(4).unwrap();
        rt.move_by(-20);
        assert_eq!(limiter.try_acquire().unwrap_err().retry_after(), Some(ms(60_020)));
        sim.sleep(ms(20)).await;
        assert!(limiter.try_acquire().is_err(), "the same window should not start again");
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now(), at(120_020));
    });
}

/// However the wall clock jumps, no wait takes much longer than the windows that it needs.
#[test]
fn all_callers_are_admitted_while_the_clock_jumps() {
    let faults = Faults::new().wall_clock_jumps(HOUR).late_timers(ms(3));
    Sim::explore(Explore::new().seeds(first_seeds(200)).faults(faults), |rt| async move {
        let limiter = aligned(&rt, Window::Fixed(ms(100)), Duration::ZERO);
        let workers: Vec<_> = (0..4)
            .map(|_| {
                let limiter = limiter.clone();
                rt.spawn_named(WORKER, async move {
                    for weight in 1..=4 {
                        limiter.acquire_many(weight).await.unwrap();
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        // At most 16 windows, each of which may take a second longer.
        assert!(rt.now() <= at(16 * 1_300), "{:?}", rt.now());
        assert_eq!(limiter.stats().waiting, 0);
    });
}

async fn works_everywhere<R: Runtime>(rt: R) {
    // One window ends in 2024 and the next in 2052, so none ends during the test.
    let length = HOUR * 24 * 10_000;
    let limiter = WindowLimiter::aligned(&rt, Window::Fixed(length), 1, Duration::ZERO);
    let limiter = limiter.expect("valid limit");
    limiter.try_acquire().expect("`try_acquire` should succeed");
    let next = limiter
        .try_acquire()
        .expect_err("the call should fail")
        .retry_after()
        .expect("expected a retry delay");
    let shown = rt
        .wall_clock()
        .duration_since(SystemTime::UNIX_EPOCH)
        .expect("the clock should be past 1970");
    let left = Duration::from_secs(length.as_secs() - shown.as_secs() % length.as_secs());
    assert!(next.abs_diff(left) < HOUR, "{next:?}, expected {left:?}");

    let limiter =
        WindowLimiter::aligned(&rt, Window::Sliding(ms(5)), 10, ms(2)).expect("valid limit");
    for _ in 0..30 {
        limiter.acquire().await.expect("should be admitted");
    }
}

on_every_runtime!(seeds = 10; works_everywhere);
