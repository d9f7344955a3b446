//! Tasks that block their thread, which a simulation can't run.

use std::time::Duration;

use mtaio::executor::Drain;
use mtaio::{Runtime, TaskExecutor};
use mtaio_test::{Gate, on_every_real_runtime, poll_once};

on_every_real_runtime!(a_blocked_thread_is_reported_as_stuck);

async fn a_blocked_thread_is_reported_as_stuck<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let (release, blocked) = std::sync::mpsc::channel::<()>();
    let started = Gate::default();
    let start = started.clone();
    let mut job = Box::pin(executor.run_blocking(move || {
        start.open();
        blocked.recv()
    }));
    assert!(poll_once(&mut job).await.is_pending());
    started.passed().await;

    let drain = Drain::now().grace(Duration::from_millis(5));
    let report = executor.shutdown(drain).await;
    assert_eq!((report.finished, report.cancelled), (0, 0));
    assert_eq!(report.stuck.len(), 1);
    assert!(report.stuck[0].to_string().starts_with(file!()), "{:?}", report.stuck);
    drop(release);
    job.await.expect("the task should finish").expect_err("the call should fail");
}
