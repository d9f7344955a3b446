//! Calls that are dropped, forgotten, or panic.

use std::future::pending;
use std::mem;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use mtaio::policy::{BreakerSettings, BreakerState};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::in_virtual_time;

use crate::policy::breaker::{SECOND, SMALL, breaker, call, ms, open};

in_virtual_time!(seeds = 10; a_dropped_probe_frees_its_slot);

async fn a_dropped_probe_frees_its_slot<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, BreakerSettings { open_for: ms(20), ..SMALL });
    open(&breaker);
    rt.sleep(ms(20)).await;
    for _ in 0..100 {
        let probe = breaker.run(pending::<Result<(), ()>>());
        assert!(probe.now_or_never().is_none());
        drop(breaker.try_begin().expect("should be admitted"));
        // A future that was never polled holds no slot.
        drop(breaker.run(pending::<Result<(), ()>>()));
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
    }
    assert!(call(&breaker, true));
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn a_dropped_call_is_not_counted() {
    Sim::run(0, |rt| async move {
        for config in [SMALL, BreakerSettings { time_window: Some(SECOND), ..SMALL }] {
            let breaker = breaker(&rt, config);
            for _ in 0..100 {
                let call = breaker.run(pending::<Result<(), ()>>());
                assert!(timeout(&rt, ms(1), call).await.is_err());
                drop(breaker.try_begin().unwrap());
            }
            assert_eq!((breaker.stats().calls, breaker.state()), (0, BreakerState::Closed));
        }
    });
}

/// Otherwise a service that never answers would never open the breaker.
#[test]
fn a_call_that_was_slow_when_it_was_dropped_counts_as_slow() {
    Sim::run(0, |rt| async move {
        let breaker =
            breaker(&rt, BreakerSettings { slow_after: Some(ms(100)), slow_rate: 1.0, ..SMALL });
        for given_up_after in [99, 100, 150, 100, 100] {
            assert_eq!(breaker.state(), BreakerState::Closed);
            let call = breaker.run(pending::<Result<(), ()>>());
            assert!(timeout(&rt, ms(given_up_after), call).await.is_err());
        }
        assert_eq!(breaker.state(), BreakerState::Open);
        // The same for a probe.
        rt.sleep(SECOND).await;
        let probe = breaker.run(pending::<Result<(), ()>>());
        assert!(timeout(&rt, ms(100), probe).await.is_err());
        assert_eq!((breaker.state(), breaker.stats().opened), (BreakerState::Open, 2));
    });
}

#[test]
fn a_leaked_probe_is_replaced() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { probes: 3, ..SMALL });
        open(&breaker);
        rt.sleep(SECOND).await;
        for _ in 0..10 {
            for _ in 0..3 {
                mem::forget(breaker.try_begin().unwrap());
            }
            assert!(!call(&breaker, true));
            rt.sleep(ms(999)).await;
            assert!(!call(&breaker, true));
            rt.sleep(ms(1)).await;
        }
        assert!(call(&breaker, true) && call(&breaker, true));
        assert_eq!(breaker.state(), BreakerState::Closed);
    });
}

/// Another probe takes its slot, and its result still counts.
#[test]
fn a_hung_probe_is_replaced_and_may_still_finish() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { probes: 2, failure_rate: 1.0, ..SMALL });
        open(&breaker);
        rt.sleep(SECOND).await;
        let hanging = [(); 2].map(|()| breaker.try_begin().unwrap());
        assert!(breaker.try_begin().is_err());
        rt.sleep(SECOND).await;
        let [first, second] = [(); 2].map(|()| breaker.try_begin().unwrap());
        // The late probes don't release slots that others have taken since.
        hanging.into_iter().for_each(drop);
        assert!(breaker.try_begin().is_err());
        drop(second);
        let late = breaker.try_begin().unwrap();
        first.failure();
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
        late.failure();
        assert_eq!(breaker.state(), BreakerState::Open);

        rt.sleep(SECOND).await;
        let hanging = breaker.try_begin().unwrap();
        mem::forget(breaker.try_begin().unwrap());
        rt.sleep(SECOND).await;
        mem::forget(breaker.try_begin().unwrap());
        hanging.success();
        assert_eq!(breaker.state(), BreakerState::Closed);
    });
}

fn nothing_but_a_panic() -> Result<(), ()> {
    panic!("on purpose")
}

#[test]
fn a_call_that_panics_has_failed() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        let panics = || async {
            let call = breaker.run(async {
                rt.yield_now().await;
                nothing_but_a_panic()
            });
            assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
        };
        for _ in 0..4 {
            assert_eq!(breaker.state(), BreakerState::Closed);
            panics().await;
        }
        assert_eq!(breaker.state(), BreakerState::Open);
        rt.sleep(SECOND).await;
        panics().await;
        assert_eq!((breaker.state(), breaker.stats().opened), (BreakerState::Open, 2));
    });
}
