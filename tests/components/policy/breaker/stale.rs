//! A call counts only in the state in which it began.

use mtaio::policy::{BreakerSettings, BreakerState, CircuitBreaker};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::policy::breaker::{SECOND, SMALL, breaker, call, open};

const MINUTE: std::time::Duration = std::time::Duration::from_mins(1);

/// Settings with both kinds of windows.
const BOTH: [BreakerSettings; 2] = [SMALL, BreakerSettings { time_window: Some(MINUTE), ..SMALL }];

/// Opens the breaker, and closes it by a probe.
async fn around<R: Runtime>(rt: &R, breaker: &CircuitBreaker) {
    open(breaker);
    rt.sleep(SECOND).await;
    assert!(call(breaker, true));
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn a_call_from_before_it_opened_is_ignored() {
    Sim::run(0, |rt| async move {
        for config in BOTH {
            let breaker = breaker(&rt, config);
            let old: Vec<_> = (0..30).map(|_| breaker.try_begin().unwrap()).collect();
            let mut old = old.into_iter();
            let mut fail = || old.by_ref().take(5).for_each(|call| call.failure());

            open(&breaker);
            fail();
            rt.sleep(SECOND).await;
            let probe = breaker.try_begin().unwrap();
            // Not as the result of a probe,
            fail();
            assert_eq!(breaker.state(), BreakerState::HalfOpen);
            probe.success();
            // and not in the next window.
            fail();
            assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
            assert!(call(&breaker, true));
            fail();
            let stats = breaker.stats();
            assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::Closed, 1, 0));
            around(&rt, &breaker).await;
            fail();
            breaker.reset();
            fail();
            assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
        }
    });
}

#[test]
fn a_success_from_before_does_not_close_it() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, SMALL);
        let old = breaker.try_begin().unwrap();
        open(&breaker);
        rt.sleep(SECOND).await;
        let probe = breaker.try_begin().unwrap();
        old.success();
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
        probe.failure();
        assert_eq!(breaker.state(), BreakerState::Open);
    });
}

#[test]
fn a_probe_from_an_earlier_period_is_ignored() {
    Sim::run(0, |rt| async move {
        let breaker = breaker(&rt, BreakerSettings { probes: 3, ..SMALL });
        open(&breaker);
        rt.sleep(SECOND).await;
        let [late, other] = [(); 2].map(|()| breaker.try_begin().unwrap());
        let dropped = breaker.try_begin().unwrap();
        breaker.reset();
        open(&breaker);
        rt.sleep(SECOND).await;
        let places = [(); 3].map(|()| breaker.try_begin().unwrap());
        late.success();
        other.success();
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
        // It doesn't release a slot either.
        drop(dropped);
        assert!(breaker.try_begin().is_err());
        for place in places.into_iter().take(2) {
            place.success();
        }
        assert_eq!(breaker.state(), BreakerState::Closed);
    });
}

#[test]
fn the_state_can_be_changed_manually() {
    Sim::run(0, |rt| async move {
        for config in BOTH {
            let breaker = breaker(&rt, config);
            let old = breaker.try_begin().unwrap();
            breaker.force_open();
            let refused = breaker.try_begin().map(drop).expect_err("the breaker should be open");
            assert!(refused.is_forced() && refused.retry_after().is_none());
            assert_eq!(refused.to_string(), "the breaker is open by hand");
            rt.sleep(MINUTE).await;
            assert!(!call(&breaker, true));
            assert_eq!(breaker.state(), BreakerState::ForcedOpen);

            breaker.force_closed();
            old.failure();
            for _ in 0..100 {
                assert!(call(&breaker, false));
            }
            assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::ForcedClosed, 0));
            let forced = breaker.try_begin().unwrap();
            breaker.reset();
            forced.failure();
            assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
            around(&rt, &breaker).await;
        }
    });
}
