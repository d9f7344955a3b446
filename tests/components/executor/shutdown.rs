//! How the tasks of an executor end.

use std::assert_matches;
use std::future::pending;
use std::time::Duration;

use mtaio::executor::{Drain, GatherError, RunError};
use mtaio::{Ambient, JoinError, Runtime, RuntimeExt, TaskExecutor, TaskName};
use mtaio_test::{Census, Gate, Held, LONG, eventually, on_every_runtime, poll_once};

on_every_runtime!(
    cancel_all_ends_running_and_waiting_tasks,
    a_detached_task_is_still_shut_down,
    dropping_the_last_clone_ends_everything,
    shutdown_lets_tasks_finish,
    shutdown_takes_no_more_work,
    shutdown_refuses_a_run_that_waits_for_a_permit,
    shutdown_can_be_dropped_and_called_again,
    shutdown_of_an_idle_executor_is_quick,
    the_report_counts_each_task_by_how_it_ended,
);

mtaio_test::in_virtual_time!(
    shutdown_cancels_after_its_patience,
    a_report_is_an_error_unless_all_work_was_done,
    a_deadline_of_the_caller_does_not_shorten_the_drain,
);

async fn cancel_all_ends_running_and_waiting_tasks<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let tasks: Vec<_> = (0..3).map(|_| executor.spawn(pending::<()>())).collect();
    assert_eq!(executor.cancel_all(), 3);
    for task in tasks {
        assert_matches!(task.await, Err(JoinError::Cancelled));
    }
    assert_eq!(executor.run(async { 1 }).await.expect("the executor should accept work"), 1);
    let gather = executor.map(0..3_u32, async |_| {
        pending::<()>().await;
        Ok::<_, String>(())
    });
    let mut gather = gather.into_future();
    assert!(poll_once(&mut gather).await.is_pending());
    executor.cancel_all();
    let error = gather.await.expect_err("should be cancelled");
    assert_matches!(error, GatherError::Unfinished { index: 0, error: RunError::Cancelled });
}

async fn a_detached_task_is_still_shut_down<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let (held, dropped) = Held::new();
    executor
        .spawn(async move {
            let _held = held;
            pending::<()>().await;
        })
        .detach();
    assert_eq!(executor.stats().live, 1);
    let report = executor.shutdown(Drain::now()).await;
    assert_eq!((report.finished, report.cancelled), (0, 1));
    assert!(dropped(), "nothing should run after the shutdown");
}

async fn dropping_the_last_clone_ends_everything<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let clone = executor.clone();
    let task = executor.spawn(pending::<()>());
    drop(executor);
    rt.yield_now().await;
    assert!(!task.is_finished(), "a clone should keep the executor running");
    drop(clone);
    assert_matches!(task.await, Err(JoinError::Cancelled));
}

async fn shutdown_lets_tasks_finish<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let census = Census::default();
    // The report omits a task that ends before the shutdown begins.
    let gate = Gate::default();
    for _ in 0..5 {
        let (rt, census, gate) = (rt.clone(), census.clone(), gate.clone());
        executor
            .spawn(async move {
                let _alive = census.enter();
                gate.passed().await;
                rt.sleep(Duration::from_millis(3)).await;
            })
            .detach();
    }
    let mut shutdown = Box::pin(executor.shutdown(Drain::complete()));
    assert!(poll_once(&mut shutdown).await.is_pending());
    gate.open();
    let report = shutdown.await;
    assert_eq!((report.finished, report.cancelled), (5, 0));
    assert!(report.stuck.is_empty());
    assert_eq!(census.now(), 0);
}

async fn shutdown_cancels_after_its_patience<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let start = rt.now();
    let (sleeper, patience) = (rt.clone(), Duration::from_millis(50));
    executor.spawn(async move { sleeper.sleep(Duration::from_millis(1)).await }).detach();
    executor.spawn_named("endless", pending::<()>()).detach();
    let report = executor.shutdown(patience).await;
    assert_eq!((report.finished, report.cancelled), (1, 1));
    assert_eq!(report.cut_off, [TaskName::from("endless")]);
    assert!(rt.now() - start >= patience);
    assert_eq!(executor.stats().live, 0);
}

async fn a_report_is_an_error_unless_all_work_was_done<R: Runtime>(rt: R) {
    let second = Duration::from_secs(1);
    let executor = TaskExecutor::new(&rt);
    executor.spawn(rt.sleep(second)).detach();
    executor.shutdown(LONG).await.into_result().expect("the task should finish");

    let executor = TaskExecutor::new(&rt);
    executor.spawn_background("upload", async { Err::<(), _>("disk full") });
    rt.sleep(second).await;
    let error = executor.shutdown(LONG).await.into_result().expect_err("a task has failed");
    assert_eq!(error.to_string(), "not all tasks succeeded: 1 failed (`upload`)");

    let executor = TaskExecutor::new(&rt);
    (0..2).for_each(|_| executor.spawn_named("export", pending::<()>()).detach());
    let error = executor.shutdown(second).await.into_result().expect_err("tasks were cut off");
    assert_eq!(error.report().cancelled, 2);
    let text = mtaio::Error::from(error).to_string();
    assert_eq!(text, "not all tasks succeeded: 2 cut off (such as `export`)");
}

async fn shutdown_takes_no_more_work<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    drop(executor.shutdown(Drain::complete()).await);
    let ran = executor.run(async {}).await;
    assert_matches!(ran, Err(RunError::Closed));
    assert_matches!(executor.spawn(async {}).await, Err(JoinError::Cancelled));
    let in_thread = executor.run_blocking(|| ()).await;
    assert_matches!(in_thread, Err(RunError::Closed));
    let gathered = executor.map(0..3_u32, async |n| Ok::<_, String>(n)).await;
    let error = gathered.expect_err("the executor should reject new work");
    assert_matches!(error, GatherError::Unfinished { index: 0, error: RunError::Closed });
    // Inline work is not affected, and every permit was released.
    assert_eq!(executor.inline().run(async { 1 }).await.expect("the task should finish"), 1);
}

async fn shutdown_refuses_a_run_that_waits_for_a_permit<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let gate = Gate::default();
    let passing = gate.clone();
    let mut first = Box::pin(executor.run(async move { passing.passed().await }));
    assert!(poll_once(&mut first).await.is_pending());
    let mut second = Box::pin(executor.run(async {}));
    assert!(poll_once(&mut second).await.is_pending());
    let mut shutdown = Box::pin(executor.shutdown(Drain::complete()));
    assert!(poll_once(&mut shutdown).await.is_pending());
    gate.open();
    first.await.expect("the task should run to completion");
    let refused = second.await;
    assert_matches!(refused, Err(RunError::Closed));
    let report = shutdown.await;
    assert_eq!((report.finished, report.cancelled), (1, 0));
}

async fn shutdown_can_be_dropped_and_called_again<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let gate = Gate::default();
    let passing = gate.clone();
    let task = executor.spawn(async move { passing.passed().await });
    let mut shutdown = Box::pin(executor.shutdown(Drain::complete()));
    assert!(poll_once(&mut shutdown).await.is_pending());
    drop(shutdown);
    assert!(!task.is_finished());
    gate.open();
    let report = executor.shutdown(Drain::complete()).await;
    assert_eq!(report.cancelled, 0);
    task.await.expect("the task should run to completion");
}

async fn shutdown_of_an_idle_executor_is_quick<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    executor.run(async {}).await.expect("the task should finish");
    let mut shutdown = Box::pin(executor.shutdown(Drain::within(Duration::from_hours(1))));
    eventually(&rt, "no task is left", || executor.stats().live == 0).await;
    assert!(poll_once(&mut shutdown).await.is_ready());
}

async fn a_deadline_of_the_caller_does_not_shorten_the_drain<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let sleeper = rt.clone();
    executor.spawn(async move { sleeper.sleep(Duration::from_millis(20)).await }).detach();
    let has_passed = Ambient::current().with_deadline(rt.now());
    let report = has_passed.attach(executor.shutdown(Drain::within(LONG))).await;
    assert_eq!((report.finished, report.cancelled), (1, 0));
    assert!(report.stuck.is_empty());
}

async fn the_report_counts_each_task_by_how_it_ended<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let gate = Gate::default();
    for panics in [false, true] {
        let gate = gate.clone();
        let task = async move {
            gate.passed().await;
            assert!(!panics, "on purpose");
        };
        executor.spawn(task).detach();
    }
    let (aborted, dropped) = (executor.spawn(pending::<()>()), executor.spawn(pending::<()>()));
    let mut shutdown = Box::pin(executor.shutdown(Drain::complete()));
    assert!(poll_once(&mut shutdown).await.is_pending());
    aborted.abort();
    drop(dropped);
    gate.open();
    let report = shutdown.await;
    assert_eq!((report.finished, report.cancelled), (2, 2));
    assert!(report.stuck.is_empty());
}
