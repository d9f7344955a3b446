//! Executors that outlive their runtime.

use std::future::pending;
use std::sync::mpsc;

use mtaio::executor::Drain;
use mtaio::{JoinError, TaskExecutor};
use mtaio_test::{
    Dyn, Host, LONG, Sim, SmolOwn, TokioCurrentThread, TokioMultiThread, block_on, poll_once,
    watched,
};

#[allow(clippy::async_yields_async, reason = "it is awaited after the end")]
fn tasks_that_are_lost_count_as_cancelled<H: Host>() {
    watched("tasks_that_are_lost_count_as_cancelled", || {
        let mut shutdown = H::run(|rt| async move {
            let executor = TaskExecutor::new(&rt);
            executor.spawn(pending::<()>()).detach();
            let shutdown = async move { executor.shutdown(Drain::complete()).await };
            let mut shutdown: std::pin::Pin<Box<dyn Future<Output = _>>> = Box::pin(shutdown);
            assert!(poll_once(&mut shutdown).await.is_pending());
            shutdown
        });
        let report = block_on(&mut shutdown);
        assert_eq!((report.finished, report.cancelled, report.stuck.len()), (0, 1, 0));
    });
}

#[test]
fn lost_on_tokio() {
    tasks_that_are_lost_count_as_cancelled::<TokioCurrentThread>();
    tasks_that_are_lost_count_as_cancelled::<TokioMultiThread>();
}

#[test]
fn lost_on_smol() {
    tasks_that_are_lost_count_as_cancelled::<SmolOwn>();
}

#[test]
fn lost_in_a_simulation() {
    tasks_that_are_lost_count_as_cancelled::<Sim>();
    tasks_that_are_lost_count_as_cancelled::<Dyn<Sim>>();
}

/// No timer is left that would end the drain.
#[test]
fn a_job_that_outlives_its_runtime_is_reported_immediately() {
    watched("a_job_that_outlives_its_runtime_is_reported_immediately", || {
        let (release, blocked) = mpsc::channel::<()>();
        let (begin, begun) = mpsc::channel();
        let (executor, job) = mtaio_tokio::block_on(async |rt| {
            let executor = TaskExecutor::new(&rt);
            let runs = executor.clone();
            let job = async move {
                let job = move || {
                    begin.send(()).unwrap();
                    blocked.recv()
                };
                runs.run_blocking(job).await
            };
            let mut job = Box::pin(job);
            assert!(poll_once(&mut job).await.is_pending());
            begun.recv().unwrap();
            (executor, job)
        })
        .unwrap();
        // The threads of the runtime end in the background.
        while !matches!(block_on(executor.spawn(async {})), Err(JoinError::RuntimeGone)) {}
        let report = block_on(executor.shutdown(Drain::within(LONG * 1_000)));
        assert_eq!((report.finished, report.cancelled, report.stuck.len()), (0, 0, 1));
        drop((release, job));
    });
}
