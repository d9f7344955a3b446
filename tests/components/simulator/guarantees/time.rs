//! Virtual time and timers.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, SystemTime};

use mtaio_runtime::{Instant, Runtime, RuntimeExt, Sleep};
use mtaio_sim::{Diagnosis, Sim};
use mtaio_test::Wakes;

use crate::guarantees::common::{Log, ms, poll_once};

scenarios!(
    time_jumps_to_each_deadline_exactly,
    time_stands_still_while_a_task_can_run,
    timers_of_one_instant_fire_together,
    reset_keeps_the_waker,
    the_time_of_day_follows_virtual_time,
);

async fn time_jumps_to_each_deadline_exactly<R: Runtime>(rt: R) {
    assert_eq!(rt.now(), Instant::ZERO);
    rt.sleep(Duration::from_nanos(1)).await;
    assert_eq!(rt.now(), Instant::from_nanos(1));
    rt.sleep(Duration::from_hours(100 * 365 * 24)).await;
    assert_eq!(rt.now(), Instant::from_nanos(1) + Duration::from_hours(100 * 365 * 24));
}

async fn time_stands_still_while_a_task_can_run<R: Runtime>(rt: R) {
    let sleeper = rt.spawn({
        let rt = rt.clone();
        async move { rt.sleep(Duration::from_nanos(1)).await }
    });
    for _ in 0..1_000 {
        rt.yield_now().await;
        assert_eq!(rt.now(), Instant::ZERO);
    }
    sleeper.await.unwrap();
    assert_eq!(rt.now(), Instant::from_nanos(1));
}

async fn timers_of_one_instant_fire_together<R: Runtime>(rt: R) {
    let log = Log::default();
    let tasks: Vec<_> = (0..3)
        .map(|number| {
            let (rt, log) = (rt.clone(), log.clone());
            rt.clone().spawn(async move {
                rt.sleep(ms(1)).await;
                log.push(number);
                assert_eq!(rt.now(), Instant::ZERO + ms(1));
            })
        })
        .collect();
    rt.sleep(Duration::from_nanos(1_000_001)).await;
    assert_eq!(log.entries().len(), 3);
    for task in tasks {
        task.await.unwrap();
    }
}

async fn reset_keeps_the_waker<R: Runtime>(rt: R) {
    let counter = Wakes::new();
    let waker = Waker::from(Arc::clone(&counter));
    let mut sleep = pin!(rt.sleep(ms(1)));
    assert!(sleep.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    sleep.as_mut().reset(Instant::ZERO + ms(4));
    rt.sleep(ms(2)).await;
    assert_eq!(counter.count(), 0);
    rt.sleep(ms(3)).await;
    assert_eq!(counter.count(), 1);

    sleep.as_mut().reset(Instant::ZERO + ms(100));
    assert!(sleep.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    sleep.as_mut().reset(Instant::ZERO);
    assert_eq!(counter.count(), 2, "a sleep reset to the past should fire immediately");
}

async fn the_time_of_day_follows_virtual_time<R: Runtime>(rt: R) {
    let begin = SystemTime::UNIX_EPOCH + Duration::from_secs(1_735_689_600);
    assert_eq!(rt.wall_clock(), begin);
    rt.sleep(ms(1_500)).await;
    assert_eq!(rt.wall_clock(), begin + ms(1_500));
}

#[test]
fn a_million_dropped_sleeps_leave_nothing_behind() {
    let deadlock_after = |sleeps: u32| {
        Sim::try_run(1, |rt| async move {
            rt.sleep(ms(7)).await;
            for _ in 0..sleeps {
                assert!(poll_once(pin!(rt.sleep(ms(1)))).await.is_pending());
            }
            assert_eq!(
                rt.now(),
                Instant::ZERO + ms(7),
                "dropped sleeps should not advance the clock"
            );
            pending::<()>().await;
        })
        .unwrap_err()
    };
    let mut failures = Vec::new();
    let used = [1, 1_000_000].map(|sleeps| {
        allocation_counter::measure(|| failures.push(deadlock_after(sleeps))).bytes_max
    });
    // Enough for a few dropped sleeps, but not for a million.
    assert!(used[1] < 10_000, "one sleep and a million need {used:?} bytes");
    for failure in failures {
        assert_eq!(failure.diagnosis(), Diagnosis::Deadlock);
        assert_eq!(failure.at(), Instant::ZERO + ms(7));
        assert!(failure.timers().is_empty());
    }
}

#[test]
fn a_deadline_at_the_last_instant_is_never_reached() {
    let failure = Sim::try_run(1, |rt| async move {
        rt.sleep(ms(7)).await;
        rt.sleep(Duration::MAX).await;
    })
    .unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Deadlock);
    assert_eq!(failure.at(), Instant::ZERO + ms(7));
    assert_eq!(failure.timers().len(), 1);
}
