//! Tasks that are awaited, but outlive a caller that leaves.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::future::pending;

use mtaio::TaskExecutor;
use mtaio_runtime::{JoinError, Runtime, RuntimeExt};
use mtaio_test::{
    Gate, Held, Host, TokioCurrentThread, WORKER, block_on, done_or_dropped, eventually,
    in_virtual_time, ms, on_every_runtime, poll_once, survives,
};

on_every_runtime!(
    seeds = 20;
    a_caller_that_stays_gets_the_result,
    the_task_finishes_after_its_caller_has_left,
    an_abort_handle_still_cancels_the_task,
);

in_virtual_time!(seeds = 20; an_executor_still_cancels_the_task_at_shutdown);

async fn a_caller_that_stays_gets_the_result<R: Runtime>(rt: R) {
    assert_eq!(rt.spawn(async { 7 }).detach_on_drop().await.unwrap(), 7);

    let broken = rt.spawn(async { panic!("on purpose") }).detach_on_drop();
    assert_matches!(broken.await, Err(JoinError::Panicked(_)));
}

async fn the_task_finishes_after_its_caller_has_left<R: Runtime>(rt: R) {
    for is_polled in [false, true] {
        let gate = Gate::default();
        let finished = Gate::default();
        let (result, is_dropped) = Held::new();
        let task = rt.spawn({
            let (gate, finished) = (gate.clone(), finished.clone());
            async move {
                gate.passed().await;
                finished.open();
                result
            }
        });

        let mut waiting = task.detach_on_drop();
        if is_polled {
            assert!(poll_once(&mut waiting).await.is_pending());
        }
        drop(waiting);
        gate.open();

        eventually(&rt, "the result is dropped", is_dropped).await;
        assert!(finished.is_open());
    }
}

async fn an_abort_handle_still_cancels_the_task<R: Runtime>(rt: R) {
    let task = rt.spawn(pending::<()>());
    let handle = task.abort_handle();
    let waiting = task.detach_on_drop();
    handle.abort();
    assert_matches!(waiting.await, Err(JoinError::Cancelled));
}

async fn an_executor_still_cancels_the_task_at_shutdown<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    drop(executor.spawn(pending::<()>()).detach_on_drop());
    assert_eq!(executor.shutdown(ms(2)).await.cut_off.len(), 1);
}

#[test]
fn the_wait_ends_when_the_runtime_is_gone() {
    let task = TokioCurrentThread::run(async |rt| rt.spawn(pending::<()>()));
    assert_matches!(block_on(task.detach_on_drop()), Err(JoinError::RuntimeGone));
}

#[test]
fn two_steps_are_never_separated_wherever_the_caller_is_dropped() {
    survives(async |rt| {
        let charged = Gate::default();
        let recorded = Gate::default();
        let steps = {
            let (rt, charged, recorded) = (rt.clone(), charged.clone(), recorded.clone());
            async move {
                charged.open();
                rt.sleep(ms(5)).await;
                recorded.open();
            }
        };
        let inner = rt.clone();
        let caller = rt.spawn_named(WORKER, async move {
            let steps = inner.spawn_isolated(steps).detach_on_drop();
            inner.yield_now().await;
            steps.await.unwrap();
        });

        done_or_dropped(caller.await);
        rt.sleep(ms(50)).await;
        assert_eq!(charged.is_open(), recorded.is_open());
    });
}
