//! Running one future.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::executor::RunError;
use mtaio::{Runtime, TaskExecutor};
use mtaio_test::{Held, eventually, on_every_runtime, poll_once};

on_every_runtime!(
    run_returns_the_futures_value,
    run_does_nothing_before_it_is_polled,
    a_panic_is_an_error_and_affects_no_other_task,
    run_with_a_timeout_cancels_the_work,
    waiting_for_a_turn_counts_against_the_timeout,
    dropping_run_cancels_the_work,
    run_blocking_returns_its_value_and_contains_panics
);

async fn run_returns_the_futures_value<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    assert_eq!(executor.run(async { 42 }).await.expect("the task should finish"), 42);
    let limit = Duration::from_mins(1);
    assert_eq!(
        executor.run(async { 43 }).timeout(limit).await.expect("the task should finish"),
        43
    );
}

async fn run_does_nothing_before_it_is_polled<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let mut run = executor.run(async {});
    assert_eq!(executor.stats().started, 0);
    let _ = poll_once(&mut Box::pin(&mut run)).await;
    assert_eq!(executor.stats().started, 1);
}

async fn a_panic_is_an_error_and_affects_no_other_task<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    for _ in 0..3 {
        let panicked = executor.run(async { panic!("on purpose") }).await;
        match panicked {
            Err(RunError::Panicked(panic)) => assert_eq!(panic.message(), "on purpose"),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(executor.run(async { 1 }).await.expect("the permit should be released"), 1);
}

async fn run_with_a_timeout_cancels_the_work<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let (held, dropped) = Held::new();
    let limit = Duration::from_millis(5);
    let work = async move {
        let _held = held;
        pending::<()>().await;
    };
    match executor.run(work).timeout(limit).await {
        Err(RunError::Elapsed(elapsed)) => assert_eq!(elapsed.limit(), limit),
        other => panic!("{other:?}"),
    }
    eventually(&rt, "the work is dropped", dropped).await;
    eventually(&rt, "no task is left", || executor.stats().live == 0).await;
}

async fn waiting_for_a_turn_counts_against_the_timeout<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    // The task counts as live before it has its permit, so it sets a flag when it runs.
    let is_running = Arc::new(AtomicBool::new(false));
    let runs = Arc::clone(&is_running);
    let first = executor.spawn(async move {
        runs.store(true, Ordering::SeqCst);
        pending::<()>().await;
    });
    eventually(&rt, "the first runs", || is_running.load(Ordering::SeqCst)).await;
    let second = executor.run(async {}).timeout(Duration::from_millis(5)).await;
    assert_matches!(second, Err(RunError::Elapsed(_)));
    drop(first);
    executor.run(async {}).await.expect("the cancelled caller should leave the queue");
}

async fn dropping_run_cancels_the_work<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let (held, dropped) = Held::new();
    let mut run = Box::pin(executor.run(async move {
        let _held = held;
        pending::<()>().await;
    }));
    assert!(poll_once(&mut run).await.is_pending());
    drop(run);
    eventually(&rt, "the work is dropped", dropped).await;
}

async fn run_blocking_returns_its_value_and_contains_panics<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    assert_eq!(executor.run_blocking(|| 6 * 7).await.expect("the task should finish"), 42);
    let panicked = executor.run_blocking(|| panic!("on purpose")).await;
    assert_matches!(panicked, Err(RunError::Panicked(_)));
    assert_eq!(executor.run_blocking(|| 1).await.expect("the permit should be released"), 1);
    eventually(&rt, "no job is left", || executor.stats().live == 0).await;
}
