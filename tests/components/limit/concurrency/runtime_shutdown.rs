//! Limiters that outlive the runtime that they were made with, as in a `static` that several tests
//! use.

use std::assert_matches;
use std::sync::LazyLock;
use std::time::Duration;

use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter,
    KeyedRateLimiter, Limiter, Rate, RateLimiter, ResourceLimiter, Window, WindowLimiter,
    acquire_all,
};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_test::{
    Dyn, Host, Sim, SmolOwn, TokioCurrentThread, TokioMultiThread, block_on, ms, watched,
};
use mtaio_tokio::CurrentTokio;

const DAY: Duration = Duration::from_hours(24);

fn daily() -> Rate {
    Rate::per_day(1).expect("valid rate")
}

/// Checks that a wait returns the error immediately.
#[track_caller]
fn told<T>(waited: impl Future<Output = Result<T, AcquireError>>) {
    let error = block_on(waited).map(drop).expect_err("should fail without a runtime");
    assert_eq!(error, AcquireError::RuntimeGone);
    assert!(!error.is_retryable());
}

/// Uses limiters of a runtime that has ended in a second runtime.
fn all_waits_end_at_once<H: Host>() {
    watched("all_waits_end_at_once", || {
        let rt = H::run(|rt| async move { rt });
        TokioCurrentThread::run(|_| async { all_limiters(&rt) });
    });
}

fn all_limiters<R: Runtime>(rt: &R) {
    let rate = RateLimiter::new(rt, daily(), 2).expect("valid burst");
    rate.try_acquire_many(2).expect("`try_acquire` should need no runtime");
    let keyed = KeyedRateLimiter::<u32>::new(rt, daily(), 1).expect("valid burst");
    keyed.try_acquire(&7).expect("`try_acquire` should succeed");
    let adaptive = AdaptiveRateLimiter::<u32>::new(rt);
    adaptive.try_acquire(&7).expect("`try_acquire` should succeed");
    let window = WindowLimiter::new(rt, Window::Fixed(DAY), 1).expect("valid limit");
    window.try_acquire().expect("`try_acquire` should succeed");
    for _ in 0..2 {
        told(rate.acquire());
        told(keyed.acquire(&7));
        told(adaptive.acquire(&7));
        told(window.acquire());
    }
    assert_eq!((rate.stats().waiting, window.stats().waiting), (0, 0));

    let permits = ConcurrencyLimiter::new(rt, 1).expect("valid limit");
    let impatient = permits.clone().max_wait(DAY).expect("valid duration");
    let found =
        AdaptiveConcurrency::new(rt, Adaptation::new().range(1..=1)).expect("valid settings");
    let found = found.max_wait(DAY).expect("valid duration");
    let (held, also_held) =
        (permits.try_acquire().expect("should be admitted"), found.try_acquire());
    told(impatient.acquire());
    told(impatient.acquire_owned());
    told(found.acquire());
    assert_eq!(permits.stats().waiting, 0);
    // Without a time limit it needs no timer.
    let mut patient = Box::pin(permits.acquire());
    assert!(mtaio_test::poll_with(patient.as_mut(), &mtaio_test::Wakes::new()).is_pending());
    drop((held, also_held));
    drop(block_on(patient).expect("should be available"));

    let both = ResourceLimiter::new(permits.clone(), rate.clone());
    told(both.acquire());
    told(acquire_all((&permits, &rate)));
    assert_eq!(permits.stats().in_use, 0);
}

#[test]
fn limiters_of_tokio() {
    all_waits_end_at_once::<TokioCurrentThread>();
    all_waits_end_at_once::<TokioMultiThread>();
    all_waits_end_at_once::<Dyn<TokioCurrentThread>>();
}

#[test]
fn limiters_of_smol() {
    all_waits_end_at_once::<SmolOwn>();
}

#[test]
fn limiters_of_a_simulation() {
    all_waits_end_at_once::<Sim>();
    all_waits_end_at_once::<Dyn<Sim>>();
}

/// Tokio wakes all timers when it ends.
#[test]
fn waiters_fail_when_the_runtime_shuts_down() {
    watched("waiters_fail_when_the_runtime_shuts_down", || {
        for _ in 0..50 {
            let (rate, permits) = TokioMultiThread::run(|rt| async move {
                let rate = RateLimiter::new(&rt, daily(), 1).unwrap();
                rate.try_acquire().unwrap();
                let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
                let impatient = permits.max_wait(DAY).unwrap();
                std::mem::forget(impatient.try_acquire().unwrap());
                let (waits, also_waits) = (rate.clone(), impatient.clone());
                let threads = (
                    std::thread::spawn(move || block_on(waits.acquire())),
                    std::thread::spawn(move || block_on(also_waits.acquire()).map(drop)),
                );
                while rate.stats().waiting + impatient.stats().waiting < 2 {
                    rt.yield_now().await;
                }
                threads
            });
            assert_eq!(rate.join().unwrap(), Err(AcquireError::RuntimeGone));
            assert_eq!(permits.join().unwrap(), Err(AcquireError::RuntimeGone));
        }
    });
}

/// A limiter as the guide shows it.
static API: LazyLock<RateLimiter> = LazyLock::new(|| {
    let rate = Rate::per_second(500).expect("valid rate");
    RateLimiter::new(&CurrentTokio, rate, 1).expect("valid burst")
});

#[test]
fn a_static_limiter_serves_one_runtime_after_the_other() {
    watched("a_static_limiter_serves_one_runtime_after_the_other", || {
        for _ in 0..3 {
            TokioCurrentThread::run(|_| async {
                for _ in 0..3 {
                    API.acquire().await.unwrap();
                }
            });
        }

        // No new token may arrive between the two calls, however slow this thread is.
        API.set_rate(Rate::per_day(1).unwrap()).unwrap();
        told(async {
            API.try_acquire().ok();
            API.acquire().await
        });
    });
}

/// The timer belongs to the runtime of the first waiter. Others wait behind it.
#[test]
fn a_waiter_on_another_runtime_survives_the_shutdown_of_the_timers_runtime() {
    watched("who_waits_elsewhere_goes_on", || {
        let rate = Rate::per_second(20).unwrap();
        let limiter = RateLimiter::new(&CurrentTokio, rate, 1).unwrap();
        let permits = ConcurrencyLimiter::new(&CurrentTokio, 1).unwrap();
        // Longer than it takes to start a thread on a busy machine.
        let impatient = permits.clone().max_wait(ms(1000)).unwrap();
        let _held = permits.try_acquire().unwrap();
        limiter.try_acquire().unwrap();
        let wait = || async {
            let late = impatient.acquire().await.map(drop);
            assert_matches!(late, Err(AcquireError::Elapsed(_)));
            limiter.acquire().await
        };
        std::thread::scope(|scope| {
            let waiting = || limiter.stats().waiting + impatient.stats().waiting;
            let first = TokioCurrentThread::run(|rt| async move {
                let mut first = Box::pin(wait());
                assert!(mtaio_test::poll_once(&mut first).await.is_pending());
                let second = scope.spawn(move || TokioCurrentThread::run(|_| wait()));
                while waiting() < 2 {
                    rt.yield_now().await;
                }
                second
            });
            assert_eq!(first.join().unwrap(), Ok(()));
        });
    });
}
