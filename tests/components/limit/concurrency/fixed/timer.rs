//! A limiter has one timer, which does not depend on any waiting task.

use std::assert_matches;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use mtaio::limit::{AcquireError, ConcurrencyLimiter};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{TimerCounter, Wakes, ms, panicking_waker, poll_with};

#[test]
fn a_thousand_waiters_share_one_timer() {
    Sim::run(0, |sim| async move {
        let rt = TimerCounter::new(&sim);
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let held = limiter.acquire().await.unwrap();
        assert_eq!(
            [rt.live(), rt.peak(), rt.times_set()],
            [0; 3],
            "an immediate acquire should need no timer"
        );
        let waits = limiter.clone().max_wait(ms(1_000)).unwrap();
        let start = rt.now();
        let tasks: Vec<_> = (0..1_000_u64)
            .map(|number| {
                let (rt, waits) = (rt.clone(), waits.clone());
                let spawner = rt.clone();
                spawner.spawn(async move {
                    rt.sleep(ms(number)).await;
                    let late = waits.acquire().await.map(drop);
                    assert_matches!(late, Err(AcquireError::Elapsed(_)));
                    assert_eq!(rt.now(), start + ms(1_000 + number));
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        // In addition to the tasks' own sleeps.
        assert_eq!(rt.live(), 1);
        assert!(rt.peak() <= 1_001, "{} timers at the peak", rt.peak());
        drop((limiter.stats(), held));
    });
}

/// The timer is not set once for each waiter.
#[test]
fn a_waiter_that_is_served_in_time_needs_no_timer() {
    Sim::run(0, |sim| async move {
        let rt = TimerCounter::new(&sim);
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let waits = limiter.clone().max_wait(ms(100)).unwrap();
        let wakes = Wakes::new();
        for _ in 0..1_000 {
            let held = limiter.try_acquire().unwrap();
            let mut next = waits.acquire();
            assert!(poll_with(Pin::new(&mut next), &wakes).is_pending());
            sim.sleep(ms(1)).await;
            drop(held);
            assert!(poll_with(Pin::new(&mut next), &wakes).is_ready());
        }
        let [live, most, set] = [rt.live(), rt.peak(), rt.times_set()];
        assert!(live <= 1 && most == 1, "{live} live timers, {most} at the peak");
        assert!(set <= 12, "the timer was set {set} times in ten times `max_wait`");
    });
}

#[test]
fn other_waiters_time_out_even_if_the_first_was_leaked() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let held = limiter.acquire_many(2).await.unwrap();
        let waits = limiter.clone().max_wait(ms(10)).unwrap();
        let wakes = [(); 3].map(|()| Wakes::new());
        let mut forgotten = Box::pin(waits.acquire());
        assert!(poll_with(forgotten.as_mut(), &wakes[0]).is_pending());
        mem::forget(forgotten);
        let mut dropped = Box::pin(waits.acquire());
        assert!(poll_with(dropped.as_mut(), &wakes[1]).is_pending());
        rt.sleep(ms(5)).await;
        let mut last = Box::pin(waits.acquire());
        assert!(poll_with(last.as_mut(), &wakes[2]).is_pending());
        drop(dropped);
        rt.sleep(ms(20)).await;
        assert_eq!(wakes.each_ref().map(|wakes| wakes.count()), [1, 0, 1]);
        assert_matches!(poll_with(last.as_mut(), &wakes[2]), Poll::Ready(Err(_)));
        // The forgotten waiter had not been granted anything.
        drop(held);
        assert_eq!(limiter.stats().in_use, 0);

        // The timer fires with no waiters. A later wait sets it again.
        let held = limiter.acquire_many(2).await.unwrap();
        assert!(waits.acquire().await.is_err());
        let mut gone = Box::pin(waits.acquire());
        assert!(poll_with(gone.as_mut(), &wakes[1]).is_pending());
        drop(gone);
        rt.sleep(ms(20)).await;
        assert!(waits.acquire().await.is_err());
        drop(held);
    });
}

#[test]
fn dropping_the_limiter_leaves_nothing_behind() {
    // The simulation would report a leaked timer.
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let waits = limiter.max_wait(ms(60_000)).unwrap();
        let held = waits.acquire_owned().await.unwrap();
        let wakes = Wakes::new();
        let mut next = waits.acquire_owned();
        assert!(poll_with(Pin::new(&mut next), &wakes).is_pending());
        drop((held, next, waits));
    });
}

/// A waker is user code: it may call back into the limiter, and so may its destructor.
#[test]
fn wakers_are_woken_and_dropped_outside_the_lock() {
    struct Foreign(ConcurrencyLimiter, Arc<AtomicUsize>);

    impl Foreign {
        fn look(&self) {
            // This would hang under the lock.
            self.0.stats();
            self.1.fetch_add(1, Ordering::SeqCst);
        }
    }

    impl Wake for Foreign {
        fn wake(self: Arc<Self>) {
            self.look();
        }
    }

    impl Drop for Foreign {
        fn drop(&mut self) {
            self.look();
        }
    }

    mtaio_test::watched("a waker that comes back", || {
        Sim::run(0, |rt| async move {
            let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
            let waits = limiter.clone().max_wait(ms(10)).unwrap();
            let looks = Arc::new(AtomicUsize::new(0));
            let poll = |acquire: &mut Pin<Box<_>>| -> bool {
                let waker = Waker::from(Arc::new(Foreign(limiter.clone(), Arc::clone(&looks))));
                let acquire: &mut Pin<Box<mtaio::limit::AcquirePermit<'_>>> = acquire;
                acquire.as_mut().poll(&mut Context::from_waker(&waker)).is_ready()
            };
            let held = limiter.try_acquire().unwrap();
            let [mut woken, mut replaced, mut dropped, mut late] =
                [(); 4].map(|()| Box::pin(waits.acquire()));
            for acquire in [&mut woken, &mut replaced, &mut dropped, &mut late] {
                assert!(!poll(acquire));
            }
            assert!(!poll(&mut replaced));
            drop(dropped);
            drop(held);
            assert!(poll(&mut woken));
            assert!(poll(&mut replaced), "the other poll should have released the permit");
            rt.sleep(ms(20)).await;
            drop((replaced, late));
            assert!(looks.load(Ordering::SeqCst) >= 8);
        });
    });
}

/// The timer wakes all waiters that have timed out, even if one of their wakers panics.
#[test]
fn a_panicking_waker_strands_no_waiter() {
    Sim::run(0, |rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let _held = limiter.try_acquire().unwrap();
        let waits = |millis| limiter.clone().max_wait(ms(millis)).unwrap();
        let (short, long) = (waits(10), waits(20));
        let mut rude = short.acquire();
        let waker = panicking_waker();
        assert!(Pin::new(&mut rude).poll(&mut Context::from_waker(&waker)).is_pending());
        let wakes = Wakes::new();
        let (mut first, mut second) = (short.acquire(), long.acquire());
        assert!(poll_with(Pin::new(&mut first), &wakes).is_pending());
        assert!(poll_with(Pin::new(&mut second), &wakes).is_pending());
        rt.sleep(ms(15)).await;
        assert_eq!(wakes.count(), 1);
        rt.sleep(ms(10)).await;
        assert_eq!(wakes.count(), 2);
        for waited in [&mut rude, &mut first, &mut second] {
            assert_matches!(poll_with(Pin::new(waited), &wakes), Poll::Ready(Err(_)));
        }
    });
}
