//! Timeouts in virtual time, exact to the nanosecond.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use mtaio::time::timeout;
use mtaio::{DynRuntime, Instant, Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Sim};
use mtaio_test::{Gate, poll_once};

use crate::time::{HOUR, ms};

/// The smallest possible duration.
const TICK: Duration = Duration::from_nanos(1);

#[test]
fn it_elapses_at_its_deadline_and_not_a_nanosecond_later() {
    Sim::run(0, |rt| async move {
        for limit in [Duration::ZERO, TICK, ms(1), ms(1) + TICK, HOUR, HOUR * 24 * 365 * 100] {
            let made = timeout(&rt, limit, pending::<()>());
            rt.sleep(HOUR).await;
            let polled = rt.now();
            made.await.unwrap_err();
            assert_eq!(rt.now() - polled, limit);
        }
    });
}

#[test]
fn polls_in_between_don_t_move_the_deadline() {
    Sim::run(0, |rt| async move {
        let mut late = pin!(timeout(&rt, ms(10), pending::<()>()));
        for _ in 0..9 {
            assert!(poll_once(&mut late).await.is_pending());
            rt.sleep(ms(1)).await;
        }
        late.await.unwrap_err();
        assert_eq!(rt.now(), Instant::ZERO + ms(10));
    });
}

#[test]
fn a_future_that_is_ready_at_the_deadline_is_in_time() {
    Sim::explore(Explore::new(), |rt| async move {
        let bounded = async |limit: Duration, needed: Duration| {
            let start = rt.now();
            let in_time = timeout(&rt, limit, rt.sleep(needed)).await.is_ok();
            assert_eq!(rt.now() - start, limit.min(needed));
            in_time
        };
        assert!(bounded(ms(5), ms(5) - TICK).await);
        assert!(bounded(ms(5), ms(5)).await);
        assert!(!bounded(ms(5), ms(5) + TICK).await);
        for _ in 0..20 {
            let any = || Duration::from_nanos(rt.entropy() % 8);
            let (limit, needed) = (any(), any());
            assert_eq!(
                bounded(limit, needed).await,
                needed <= limit,
                "needed {needed:?}, limit {limit:?}"
            );
        }
    });
}

#[test]
fn of_two_equal_timeouts_the_inner_one_is_reported() {
    Sim::run(0, |rt| async move {
        let both = timeout(&rt, ms(5), timeout(&rt, ms(5), pending::<()>())).await;
        both.expect("the inner timeout should fire first").unwrap_err();
        assert_eq!(rt.now(), Instant::ZERO + ms(5));
    });
}

#[test]
fn a_race_at_the_deadline_ends_at_the_same_time_either_way() {
    // Whether a task that acts exactly at the deadline is seen depends on which is polled first.
    let mut seen = [0, 0];
    for seed in 0..100 {
        let in_time = Sim::run(seed, |rt| async move {
            let gate = Gate::default();
            let (opening, sleeper) = (gate.clone(), rt.clone());
            let opener = rt.spawn(async move {
                sleeper.sleep(ms(5)).await;
                opening.open();
            });
            let in_time = timeout(&rt, ms(5), gate.passed()).await.is_ok();
            assert_eq!(rt.now(), Instant::ZERO + ms(5));
            if !in_time {
                assert!(!gate.is_open(), "a ready future should win over the timeout");
            }
            assert!(opener.await.is_ok());
            in_time
        });
        seen[usize::from(in_time)] += 1;
    }
    assert!(seen[0] > 0 && seen[1] > 0, "{seen:?}");
}

#[test]
fn a_huge_limit_never_elapses() {
    for limit in [Some(Duration::MAX), Some(Duration::from_nanos(u64::MAX)), None] {
        let waited = Sim::try_run(0, |rt| async move {
            let rt = DynRuntime::new(&rt);
            timeout(&rt, limit, pending::<()>()).await
        });
        let failure = waited.unwrap_err();
        assert_eq!(failure.diagnosis(), Diagnosis::Deadlock);
        assert_eq!(failure.at(), Instant::ZERO);
    }
}

/// The other scenarios rely on this: a timer that a timeout leaks is detected.
#[test]
fn a_timer_left_behind_would_be_a_leak() {
    let left = Sim::try_run(0, |rt| async move {
        let mut late = Box::pin(timeout(&rt, HOUR, pending::<()>()).into_owned());
        assert!(poll_once(&mut late).await.is_pending());
        std::mem::forget(late);
    });
    let failure = left.unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Leak);
}
