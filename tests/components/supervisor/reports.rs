//! Which shutdown of a supervisor reports which failure.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::error::Error;
use std::future::pending;
use std::io;
use std::sync::Arc;

use futures_util::future::join;
use mtaio::__private::delay_shutdown;
use mtaio::supervisor::{Supervisor, TaskFailed};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{Bomb, LONG, in_virtual_time, ms, on_every_runtime};

on_every_runtime!(
    seeds = 50;
    run_until_returns_the_failure_beside_a_shutdown,
    run_until_returns_a_failure_that_a_shutdown_has_returned,
    a_failed_last_flush_is_reported_once,
);

in_virtual_time!(
    seeds = 10;
    concurrent_shutdowns_both_return_the_failure,
    concurrent_shutdowns_both_wait_for_cleanups,
    a_destructor_that_panics_in_the_shutdown_is_reported,
);

const FAILURE: &str = "task `server` ended: it failed: port in use";

fn failing<R: Runtime>(rt: &R, stop: &CancellationToken) -> Supervisor {
    let tasks = Supervisor::new(rt, stop);
    tasks.try_spawn_once("server", async { Err(io::Error::other("port in use")) });
    tasks
}

fn has_the_original_error(failed: &TaskFailed) -> bool {
    failed.source().is_some_and(<dyn Error>::is::<io::Error>)
}

async fn run_until_returns_the_failure_beside_a_shutdown<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Arc::new(failing(&rt, &stop));
    let main = tasks.run_until(pending::<()>(), LONG);
    let other = rt.spawn({
        let tasks = Arc::clone(&tasks);
        async move {
            stop.cancelled().await;
            tasks.shutdown(LONG).await
        }
    });

    let failed = main.await.unwrap_err();
    assert_eq!(failed.to_string(), FAILURE);
    assert!(has_the_original_error(&failed));
    let _either = other.await.unwrap();
    tasks.shutdown(LONG).await.unwrap();
}

async fn run_until_returns_a_failure_that_a_shutdown_has_returned<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = failing(&rt, &stop);
    drop(tasks.run_until(pending::<()>(), LONG));
    stop.cancelled().await;

    assert!(has_the_original_error(&tasks.shutdown(LONG).await.unwrap_err()));
    assert_eq!(tasks.run_until(pending::<()>(), LONG).await.unwrap_err().to_string(), FAILURE);
    tasks.shutdown(LONG).await.unwrap();
}

async fn concurrent_shutdowns_both_return_the_failure<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    tasks.spawn("slow", pending);
    tasks.try_spawn_once("server", async { Err(io::Error::other("port in use")) });
    stop.cancelled().await;

    let (first, second) = join(tasks.shutdown(ms(10)), tasks.shutdown(LONG)).await;
    assert_eq!([first, second].map(|result| result.unwrap_err().to_string()), [FAILURE; 2]);
    tasks.shutdown(LONG).await.unwrap();
}

async fn concurrent_shutdowns_both_wait_for_cleanups<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let released = CancellationToken::new();
    let done = released.clone();
    tasks.spawn("leader", move || {
        delay_shutdown(&done);
        async {}
    });
    let release = async {
        rt.sleep(ms(500)).await;
        released.cancel();
    };

    let shutdown = async || {
        tasks.shutdown(LONG).await.unwrap();
        assert!(released.is_cancelled());
    };
    join(join(shutdown(), shutdown()), release).await;
}

async fn a_failed_last_flush_is_reported_once<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    for (name, result) in [("audit log", Err("disk full")), ("metrics", Ok(()))] {
        let stop = stop.clone();
        tasks.try_spawn_once(name, async move {
            stop.cancelled().await;
            result
        });
    }

    let report = tasks.run_until(async {}, LONG).report().await;
    let failures: Vec<_> = report.failed_during_shutdown.iter().map(ToString::to_string).collect();
    assert_eq!(failures, ["task `audit log` ended: it failed: disk full"]);
    assert_eq!(report.into_result().unwrap_err().to_string(), failures[0]);
    assert!(tasks.shutdown(LONG).report().await.failed_during_shutdown.is_empty());
}

async fn a_destructor_that_panics_in_the_shutdown_is_reported<R: Runtime>(rt: R) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.spawn("writer", async || {
        let _file = Bomb("flush failed");
        pending::<()>().await;
    });

    let report = tasks.shutdown(ms(10)).report().await;
    let failures: Vec<_> = report.failed_during_shutdown.iter().map(ToString::to_string).collect();
    assert_eq!(failures, ["task `writer` ended: it panicked: flush failed"]);
}
