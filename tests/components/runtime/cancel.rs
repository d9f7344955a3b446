//! Dropping and aborting tasks.

use std::assert_matches;
use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio_runtime::{AbortHandle, JoinError, Runtime, RuntimeExt};
use mtaio_test::{Gate, Held, eventually, on_every_type};

on_every_type!(
    dropping_a_finished_task_drops_its_value,
    aborting_twice_is_harmless,
    an_abort_handle_keeps_nothing_alive,
    a_task_that_ends_in_the_poll_that_aborts_it_returns_its_value,
);

async fn dropping_a_finished_task_drops_its_value<R: Runtime>(rt: R) {
    let (held, dropped) = Held::new();
    let task = rt.spawn(async move { held });
    eventually(&rt, "the task is finished", || task.is_finished()).await;
    assert!(!dropped(), "the handle should keep the value");
    drop(task);
    assert!(dropped());

    let gate = Gate::default();
    let (held, dropped) = Held::new();
    rt.spawn({
        let gate = gate.clone();
        async move {
            gate.passed().await;
            held
        }
    })
    .detach();
    gate.open();
    eventually(&rt, "the value of a detached task is dropped", dropped).await;
}

async fn aborting_twice_is_harmless<R: Runtime>(rt: R) {
    let task = rt.spawn(pending::<()>());
    let handle = task.abort_handle();
    task.abort();
    handle.abort();
    let error = task.await.expect_err("the task should fail");
    assert_matches!(error, JoinError::Cancelled);
    assert!(error.is_cancelled() && !error.is_panicked() && !error.is_runtime_gone());
    handle.abort();
    assert!(handle.is_finished());
}

async fn an_abort_handle_keeps_nothing_alive<R: Runtime>(rt: R) {
    let (held, dropped) = Held::new();
    let task = rt.spawn(async move {
        let _held = held;
        pending::<()>().await;
    });
    let handle = task.abort_handle();
    drop(task);
    eventually(&rt, "the future is dropped", dropped).await;
    eventually(&rt, "the abort handle reports the end of the task", || handle.is_finished()).await;

    let (held, dropped) = Held::new();
    let task = rt.spawn(async move { held });
    let handle = task.abort_handle();
    eventually(&rt, "the task is finished", || task.is_finished()).await;
    drop(task);
    assert!(dropped(), "an abort handle should not keep the value");
    assert!(handle.is_finished());
}

async fn a_task_that_ends_in_the_poll_that_aborts_it_returns_its_value<R: Runtime>(rt: R) {
    let slot = Arc::new(Mutex::new(None::<AbortHandle>));
    let gate = Gate::default();
    let task = rt.spawn({
        let (slot, gate) = (Arc::clone(&slot), gate.clone());
        async move {
            gate.passed().await;
            if let Some(me) = slot.lock().expect("the lock should not be poisoned").as_ref() {
                me.abort();
            }
            4
        }
    });
    *slot.lock().expect("the lock should not be poisoned") = Some(task.abort_handle());
    gate.open();
    assert_eq!(task.await.expect("the task should run to completion"), 4);
}
