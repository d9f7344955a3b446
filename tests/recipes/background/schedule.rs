//! A task that runs every minute, and on demand.

use tokio::time::sleep;

use crate::support::callers::with_deadline;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/supervisor_fixed_rate.rs", sync_stock);

const WAREHOUSE: Service = Service("warehouse");

async fn sync_stock() -> anyhow::Result<()> {
    WAREHOUSE.call(0).await
}

#[tokio::test(start_paused = true)]
async fn a_request_gets_the_result_of_its_run() {
    finish(main()).await.unwrap();
    WAREHOUSE.start_incident(Fault::Fail);
    finish(main()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_schedule_and_requests_work_again_after_each_outage() {
    let (_tasks, sync) = start().await;
    for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
        WAREHOUSE.start_incident(fault);
        finish(sync.run_now()).await.unwrap_err();
        sleep(30 * MINUTE).await;

        WAREHOUSE.recover();
        finish(sync.run_now()).await.unwrap();
        sleep(SECOND).await;
        let runs = WAREHOUSE.succeeded().len();
        sleep(10 * MINUTE).await;
        assert_eq!(WAREHOUSE.succeeded().len(), runs + 10, "after {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_during_a_slow_run_share_the_next_even_if_one_leaves() {
    WAREHOUSE.start_incident(Fault::Delay(20 * SECOND));
    let (_tasks, sync) = start().await;
    let leaving = tokio::time::timeout(SECOND, sync.run_now());
    let (left, first, second) = futures::join!(leaving, sync.run_now(), sync.run_now());

    assert!(left.is_err() && first.is_ok() && second.is_ok());
    assert_eq!(WAREHOUSE.succeeded().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_the_current_run_and_starts_no_other() {
    WAREHOUSE.start_incident(Fault::Delay(10 * SECOND));
    let (tasks, sync) = start().await;
    tasks.shutdown(20 * SECOND).await.unwrap();

    finish(sync.run_now()).await.unwrap_err();
    assert_eq!(WAREHOUSE.succeeded().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_requests_deadline_does_not_cut_its_run_short() {
    let (_tasks, sync) = start().await;
    WAREHOUSE.start_incident(Fault::Delay(10 * SECOND));
    with_deadline(SECOND, sync.run_now()).await;

    sleep(10 * SECOND).await;
    assert_eq!(WAREHOUSE.succeeded().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_timed_out_can_commit_after_the_next_run() {
    WAREHOUSE.inject(Fault::CommitAfter(5 * MINUTE + 30 * SECOND), 1..=1);
    let (_tasks, sync) = start().await;
    finish(sync.run_now()).await.unwrap();
    let runs = WAREHOUSE.called().len();
    assert_eq!(WAREHOUSE.succeeded().len(), runs - 1);

    sleep(40 * SECOND).await;
    assert_eq!(WAREHOUSE.succeeded().len(), WAREHOUSE.called().len(), "the page warns of this");
}

/// Returns once the first run has begun.
async fn start() -> (Supervisor, Trigger) {
    let rt = Tokio::current().unwrap();
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let sync = schedule_sync(rt, &tasks).unwrap();
    sleep(SECOND).await;
    (tasks, sync)
}
