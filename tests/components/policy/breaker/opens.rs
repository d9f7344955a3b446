//! When a closed breaker opens.

use std::time::Duration;

use mtaio::policy::{BreakerError, BreakerSettings, BreakerState};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, in_virtual_time, on_every_runtime};

use crate::policy::breaker::{DEFAULTS, SECOND, SMALL, breaker, call, ms};

on_every_runtime!(seeds = 10; a_wrapped_function_is_protected);

in_virtual_time!(seeds = 10; it_opens_refuses_and_closes_again);

async fn it_opens_refuses_and_closes_again<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, BreakerSettings { open_for: ms(20), ..SMALL });
    for answer in [Ok(1), Err("down"), Ok(2), Err("down")] {
        let answered = breaker.run(async move { answer }).await;
        assert_eq!(answered, answer.map_err(BreakerError::Failed));
    }
    assert_eq!(breaker.state(), BreakerState::Open);
    let not_polled = async { panic!("a rejected call should not run") };
    let refused =
        breaker.run::<_, (), (), _>(not_polled).await.expect_err("the breaker should be open");
    assert!(refused.is_open() && refused.into_failed().is_none());
    rt.sleep(ms(20)).await;
    assert_eq!(breaker.run(async { Ok::<_, ()>(3) }).await, Ok(3));
    let stats = breaker.stats();
    assert_eq!((stats.state, stats.calls, stats.refused), (BreakerState::Closed, 0, 1));
    assert_eq!(stats.opened, 1);
}

async fn a_wrapped_function_is_protected<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, BreakerSettings { open_for: LONG, ..SMALL });
    let called = std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0));
    let counted = std::sync::Arc::clone(&called);
    // The function counts its calls, not the polls of its future.
    let half = breaker.wrap(move |n: u32| {
        counted.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        async move { if n.is_multiple_of(2) { Ok(n / 2) } else { Err("odd") } }
    });
    assert_eq!(rt.spawn(half(4)).await.expect("the task should finish"), Ok(2));
    for _ in 0..3 {
        assert_eq!(half.clone()(5).await, Err(BreakerError::Failed("odd")));
    }
    assert!(half(4).await.expect_err("the breaker should be open").is_open());
    assert_eq!(called.load(std::sync::atomic::Ordering::SeqCst), 4);
}

/// After many successes, with several windows and rates.
#[test]
fn it_opens_at_exactly_the_failure_ratio() {
    Sim::run(0, |rt| async move {
        for (rate, window, failures) in [
            (0.5, 100, 50),
            (0.5, 101, 51),
            (0.001, 100, 1),
            (1.0, 100, 100),
            (0.1, 30, 3),
            (0.07, 100, 7),
            (0.3, 10, 3),
            (1.0 / 3.0, 3, 1),
            (2.0 / 3.0, 3, 2),
            (0.5, 1, 1),
            (0.25, 16, 4),
            (0.29, 17, 5),
            (0.99, 1_000, 990),
        ] {
            let breaker = breaker(&rt, BreakerSettings { window, failure_rate: rate, ..DEFAULTS });
            for _ in 0..10_007 {
                assert!(call(&breaker, true));
            }
            for failure in 1..failures {
                assert!(call(&breaker, false));
                let stats = breaker.stats();
                assert_eq!(
                    stats.state,
                    BreakerState::Closed,
                    "ratio {rate} of {window} calls opened early: {stats:?}"
                );
                assert_eq!((stats.calls, stats.failures), (window.into(), failure));
            }
            assert!(call(&breaker, false));
            assert_eq!(
                breaker.state(),
                BreakerState::Open,
                "ratio {rate} of {window} calls should open the breaker"
            );
            assert!(!call(&breaker, true));
        }
    });
}

#[test]
fn old_failures_leave_the_window() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { window: 10, min_calls: Some(10), ..SMALL });
        for _ in 0..1_000 {
            for failed in [true, false, false, true, false, true, false, false, true, false] {
                assert!(call(&breaker, !failed));
            }
            assert_eq!(breaker.stats().failures, 4);
        }
        assert_eq!((breaker.state(), breaker.stats().failure_rate()), (BreakerState::Closed, 0.4));
    });
}

#[test]
fn it_stays_closed_below_the_minimum_number_of_calls() {
    Sim::run(0, |rt| async move {
        // The default is 10, or the window if that is smaller.
        for (config, least) in [
            (DEFAULTS, 10),
            (BreakerSettings { window: 3, ..DEFAULTS }, 3),
            (BreakerSettings { min_calls: Some(1), ..DEFAULTS }, 1),
            (BreakerSettings { min_calls: Some(77), ..DEFAULTS }, 77),
            (BreakerSettings { time_window: Some(SECOND), ..DEFAULTS }, 10),
            (BreakerSettings { time_window: Some(SECOND), min_calls: Some(33), ..DEFAULTS }, 33),
        ] {
            let breaker = breaker(&rt, config);
            for _ in 1..least {
                assert!(call(&breaker, false));
            }
            assert_eq!(breaker.state(), BreakerState::Closed, "{config:?}");
            assert!(call(&breaker, false));
            assert_eq!(breaker.state(), BreakerState::Open, "{config:?}");
        }
    });
}

/// A success can be the call that reaches the minimum number of calls.
#[test]
fn a_success_can_reach_the_minimum_number_of_calls() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        for succeeds in [false, false, false, true] {
            assert!(call(&breaker, succeeds));
        }
        assert_eq!(breaker.state(), BreakerState::Open);
    });
}

#[test]
fn a_time_window_forgets_old_calls() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { time_window: Some(SECOND), ..SMALL });
        for _ in 0..3 {
            assert!(call(&breaker, false));
        }
        rt.sleep(ms(899)).await;
        assert_eq!(breaker.stats().failures, 3);
        rt.sleep(ms(101)).await;
        assert_eq!(breaker.stats().failures, 0);
        for _ in 0..3 {
            assert!(call(&breaker, false));
        }
        // After any idle time.
        rt.sleep(3_600 * SECOND).await;
        assert_eq!((breaker.stats().calls, breaker.state()), (0, BreakerState::Closed));
        for _ in 0..4 {
            assert!(call(&breaker, false));
        }
        assert_eq!(breaker.state(), BreakerState::Open);
    });
}

/// A simulation can be so late.
#[test]
fn it_opens_after_a_century() {
    Sim::run(0, |rt| async move {
        rt.sleep(Duration::from_hours(100 * 365 * 24)).await;
        for config in [
            BreakerSettings { slow_after: Some(SECOND), slow_rate: 1.0, ..SMALL },
            BreakerSettings { time_window: Some(SECOND), ..SMALL },
        ] {
            crate::policy::breaker::open(&breaker(&rt, config));
        }
    });
}

#[test]
fn only_the_configured_errors_count() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        for _ in 0..100 {
            let missing = breaker.run_with(async { Err::<(), _>(404) }, |code| *code >= 500).await;
            assert_eq!(missing, Err(BreakerError::Failed(404)));
        }
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::Closed, 4, 0));
        for _ in 0..2 {
            let down = breaker.run_with(async { Err::<(), _>(503) }, |code| *code >= 500).await;
            assert!(down.is_err());
        }
        assert_eq!(breaker.state(), BreakerState::Open);
    });
}

#[test]
fn a_rejection_has_a_retry_after() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        crate::policy::breaker::open(&breaker);
        rt.sleep(ms(400)).await;
        let refused = breaker.try_begin().map(drop).expect_err("the breaker should be open");
        assert_eq!(refused.retry_after(), Some(ms(600)));
        assert_eq!(refused.to_string(), "the breaker is open, try again in 600ms");
        assert!(refused.is_retryable() && !refused.is_forced());
        rt.sleep(refused.retry_after().unwrap()).await;
        assert!(breaker.try_begin().is_ok());
    });
}

/// A retry around a breaker waits until it admits probes.
#[test]
fn a_retry_waits_for_it() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        crate::policy::breaker::open(&breaker);
        let retry = mtaio::policy::Retry::constant(Duration::from_mins(1)).only_retryable();
        let retry = retry.build().unwrap();
        let answer = retry.run(&rt, async |_: mtaio::policy::Attempt| {
            breaker.run(async { Ok::<_, std::convert::Infallible>(rt.now()) }).await
        });
        assert_eq!(answer.await.unwrap() - mtaio::Instant::ZERO, SECOND);
    });
}
