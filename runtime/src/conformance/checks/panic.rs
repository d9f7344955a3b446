//! A panic ends its own task, is reported, and affects nothing else.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use crate::conformance::check::{Outcome, Reason, checks, ensure};
use crate::conformance::helpers::{Gate, Held, eventually};
use crate::{JoinError, Runtime, RuntimeExt, TaskName};

checks! { "panic";
    is_told: "a task that panics returns the panic with its message";
    drops_the_future: "a future that panicked has been dropped when its task returns";
    in_a_destructor_is_told: "a cancelled task whose destructor panics returns that panic";
    harms_no_other_task: "a panic does not affect other tasks";
    of_a_bare_future [ContainedPanics]:
        "a panic in a future given to `spawn_detached` drops that future and affects nothing else";
}

/// The message of the panic that the task must have ended with.
fn message_of<T>(result: Result<T, JoinError>) -> Outcome<String> {
    match result {
        Err(JoinError::Panicked(panic)) => Ok(panic.message().to_owned()),
        Err(other) => Err(Reason::new(format_args!("expected a panic, got: {other}"))),
        Ok(_) => Err(Reason::new("a task that panicked returned a value")),
    }
}

async fn is_told<R: Runtime>(rt: R) -> Outcome {
    let number = 7;
    let task = rt.spawn(async move { panic!("number {number}") });
    let message = message_of::<()>(task.await)?;
    ensure!(message == "number 7", "wrong panic message: {message:?}");
    Ok(())
}

/// Owns a value that is not dropped when a panic unwinds out of `poll`.
struct Owner(#[allow(dead_code, reason = "only its destructor matters")] Held);

impl Future for Owner {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        panic!("in a poll");
    }
}

async fn drops_the_future<R: Runtime>(rt: R) -> Outcome {
    let (held, dropped) = Held::slow();
    let message = message_of(rt.spawn(Owner(held)).await)?;
    ensure!(dropped(), "the task returned before its future was dropped");
    ensure!(message == "in a poll", "wrong panic message: {message:?}");
    Ok(())
}

/// Panics when it is dropped.
struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        panic!("in a destructor");
    }
}

async fn in_a_destructor_is_told<R: Runtime>(rt: R) -> Outcome {
    let started = Gate::default();
    let polled = rt.spawn({
        let started = started.clone();
        async move {
            let _bomb = Bomb;
            started.open();
            pending::<()>().await;
        }
    });
    started.passed().await;
    let unpolled = rt.spawn({
        let bomb = Bomb;
        async move {
            let _bomb = bomb;
            pending::<()>().await;
        }
    });
    for task in [polled, unpolled] {
        task.abort();
        let message = message_of(task.await)?;
        ensure!(message == "in a destructor", "wrong panic message: {message:?}");
    }
    Ok(())
}

async fn harms_no_other_task<R: Runtime>(rt: R) -> Outcome {
    for round in 0..5 {
        let failing: Vec<_> =
            (0..4).map(|number| rt.spawn(async move { panic!("{round}-{number}") })).collect();
        let fine = rt.spawn(async move { round });
        for (number, task) in failing.into_iter().enumerate() {
            let message = message_of::<()>(task.await)?;
            ensure!(message == format!("{round}-{number}"), "wrong panic message: {message:?}");
        }
        let value = fine.await?;
        ensure!(value == round, "another task returned {value}, expected {round}");
    }
    Ok(())
}

async fn of_a_bare_future<R: Runtime>(rt: R) -> Outcome {
    for _ in 0..5 {
        let (held, dropped) = Held::new();
        rt.spawn_detached(TaskName::new("panics"), Owner(held));
        eventually(&rt, "the future that panicked is dropped", dropped).await?;
    }
    let ran = Arc::new(AtomicBool::new(false));
    rt.spawn_detached(TaskName::new("runs"), {
        let (rt, ran) = (rt.clone(), Arc::clone(&ran));
        async move {
            rt.yield_now().await;
            ran.store(true, Ordering::SeqCst);
        }
    });
    eventually(&rt, "another detached future runs", move || ran.load(Ordering::SeqCst)).await
}
