//! After a run, everything has been dropped, even after a failure. The conformance suite covers what every
//! runtime guarantees after shutdown.

use std::assert_matches;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use mtaio_runtime::{JoinError, Runtime, RuntimeExt, TaskName};
use mtaio_sim::{Diagnosis, Explore};
use mtaio_test::Wakes;

use crate::guarantees::common::ms;

const LEAKY: Explore = Explore::new().allow_leaks();

/// Runs a closure when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn everything_that_tasks_and_timers_hold_is_dropped() {
    let held = Arc::new(());
    for end in ["done", "deadlock", "panic"] {
        let result = LEAKY.run_seed(1, |rt| {
            let held = &held;
            async move {
                for number in 0..10 {
                    let (rt, held) = (rt.clone(), Arc::clone(held));
                    rt.clone().spawn_detached(TaskName::new("holder"), async move {
                        let _held = held;
                        rt.sleep(if number % 2 == 0 { ms(number + 10) } else { ms(u64::MAX) })
                            .await;
                        pending::<()>().await;
                    });
                }
                rt.spawn_blocking(Box::new({
                    let held = Arc::clone(held);
                    move || drop(held)
                }));
                rt.sleep(ms(1)).await;
                match end {
                    "done" => {}
                    "deadlock" => pending().await,
                    _ => panic!("on purpose"),
                }
            }
        });
        assert_eq!(result.is_ok(), end == "done");
        assert_eq!(Arc::strong_count(&held), 1, "after {end}");
    }
}

#[test]
fn a_destructor_may_spawn_and_sleep_after_the_run() {
    let held = Arc::new(());
    let result = LEAKY.run_seed(1, async |rt| {
        let (late, held) = (rt.clone(), Arc::clone(&held));
        let guard = OnDrop(move || {
            let held = Arc::clone(&held);
            let task = late.spawn(async move { drop(held) });
            let mut cx = Context::from_waker(Waker::noop());
            assert_matches!(pin!(task).poll(&mut cx), Poll::Ready(Err(JoinError::RuntimeGone)));
            assert!(pin!(late.sleep(ms(1))).poll(&mut cx).is_pending());
        });
        rt.spawn_detached(TaskName::new("guarded"), async move {
            let _guard = guard;
            pending::<()>().await;
        });
        rt.sleep(ms(1)).await;
    });
    assert!(result.is_ok(), "{result:?}");
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn a_job_that_did_not_run_is_dropped() {
    let ran = Arc::new(AtomicUsize::new(0));
    for seed in 0..20 {
        let job = Arc::clone(&ran);
        let task = LEAKY.run_seed(seed, |rt| async move {
            let task = rt.unblock(move || job.fetch_add(1, Ordering::Relaxed));
            // The job may run now or not, depending on the seed.
            rt.yield_now().await;
            Some(task)
        });
        let task = task.unwrap().unwrap();
        let outcome = pin!(task).poll(&mut Context::from_waker(Waker::noop()));
        assert_matches!(outcome, Poll::Ready(Ok(_) | Err(JoinError::RuntimeGone)));
        assert_eq!(Arc::strong_count(&ran), 1);
    }
    let ran = ran.load(Ordering::Relaxed);
    assert!((1..20).contains(&ran), "{ran} of 20 jobs ran");
}

#[test]
fn a_panic_in_a_destructor_fails_the_run_but_the_rest_is_dropped() {
    let held = Arc::new(());
    let result = LEAKY.run_seed(1, |rt| {
        let held = &held;
        async move {
            for name in ["first", "second"] {
                let (bomb, held) = (OnDrop(|| panic!("on purpose: dropped")), Arc::clone(held));
                rt.spawn_detached(TaskName::new(name), async move {
                    let _both = (held, bomb);
                    pending::<()>().await;
                });
            }
            rt.sleep(ms(1)).await;
        }
    });
    let failure = result.unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Panicked);
    assert_eq!(failure.tasks(), [TaskName::new("first"), TaskName::new("second")]);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn a_panic_in_the_destructor_of_an_ended_future_fails_the_run_but_the_scenario_continues() {
    let mut went_on = false;
    let result = LEAKY.run_seed(1, |rt| {
        let went_on = &mut went_on;
        async move {
            let bomb = OnDrop(|| panic!("on purpose: dropped"));
            let ends = poll_fn(move |_| {
                let _held = &bomb;
                Poll::Ready(())
            });
            rt.spawn_detached(TaskName::new("bomb"), ends);
            rt.sleep(ms(1)).await;
            *went_on = true;
        }
    });
    assert_eq!(result.unwrap_err().tasks(), [TaskName::new("bomb")]);
    assert!(went_on);
}

#[test]
fn a_panic_in_the_scenario_s_destructor_is_a_failure() {
    let result = LEAKY.run_seed(1, |_rt| async {
        let _bomb = OnDrop(|| panic!("on purpose: dropped"));
        pending::<()>().await;
    });
    let failure = result.unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Panicked);
    assert_eq!(failure.panic_message(), Some("on purpose: dropped"));
}

#[test]
fn a_leaked_sleep_does_not_keep_its_waker_after_the_run() {
    let counter = Wakes::new();
    let waker = Waker::from(Arc::clone(&counter));
    let result = LEAKY.run_seed(1, |rt| async move {
        let mut sleep = Box::pin(rt.sleep(ms(1)));
        assert!(sleep.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        std::mem::forget(sleep);
    });
    assert!(result.is_ok());
    assert_eq!(Arc::strong_count(&counter), 1);
}
