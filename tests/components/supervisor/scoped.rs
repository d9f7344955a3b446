//! A supervisor as a task of a scope, behind a server that fills its workers' queue.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::queue::Queue;
use mtaio::supervisor::{Restart, Supervisor};
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time!(
    seeds = 50;
    a_worker_is_restarted_and_finishes_its_queue_after_the_server,
    a_panic_during_the_drain_fails_the_service,
    a_backlog_that_outlasts_the_deadline_names_its_worker,
    a_task_that_drains_until_the_deadline_can_report_its_loss,
    giving_up_stops_the_service,
    without_a_deadline_the_tasks_get_30_seconds,
);

const POISON: u32 = 0;
const BUDGET: Duration = ms(10_000);

/// Accepts `early` orders at the start and `late` ones in the shutdown. Each takes a second.
async fn serve(rt: &impl Runtime, early: &[u32], late: &[u32]) -> (Result<(), String>, Vec<u32>) {
    let orders = Arc::new(Queue::bounded(100).unwrap());
    let fulfilled = Arc::new(Mutex::new(Vec::new()));
    let scope = ResourceScope::new(rt);
    scope.add_task("workers", |stop| {
        let tasks = Supervisor::new(rt, &stop);
        let shared = (rt.clone(), Arc::clone(&orders), Arc::clone(&fulfilled));
        tasks.spawn("worker", move || {
            let (rt, orders, fulfilled) = shared.clone();
            work(rt, orders, fulfilled, stop.clone())
        });
        tasks
    });

    for &order in early {
        orders.try_put(order).unwrap();
    }
    let late = late.to_vec();
    let clock = rt.clone();
    scope.add_task("server", async move |stop| {
        stop.cancelled().await;
        clock.sleep(ms(2_000)).await;
        late.into_iter().try_for_each(|order| orders.try_put(order).map(drop).or(Err("refused")))
    });

    scope.serve_until(rt.sleep(ms(60_000)), BUDGET).await;
    let result = scope.close().await.map_err(|errors| errors.to_string());
    (result, fulfilled.lock().unwrap().clone())
}

async fn work(
    rt: impl Runtime,
    orders: Arc<Queue<u32>>,
    fulfilled: Arc<Mutex<Vec<u32>>>,
    stop: CancellationToken,
) {
    let close = async {
        stop.cancelled().await;
        orders.close();
    };
    let work = async {
        while let Ok(order) = orders.get().await {
            rt.sleep(ms(1_000)).await;
            assert_ne!(order, POISON);
            fulfilled.lock().unwrap().push(order);
        }
    };
    futures::join!(close, work);
}

async fn a_worker_is_restarted_and_finishes_its_queue_after_the_server<R: Runtime>(rt: R) {
    let (result, fulfilled) = serve(&rt, &[POISON, 1, POISON, 2], &[3, 4]).await;
    assert_eq!((result, fulfilled), (Ok(()), vec![1, 2, 3, 4]));
}

async fn a_panic_during_the_drain_fails_the_service<R: Runtime>(rt: R) {
    let (result, fulfilled) = serve(&rt, &[], &[1, POISON, 2]).await;
    let error = result.unwrap_err();
    assert!(error.starts_with("`workers` did not close: task `worker` ended: it panic"), "{error}");
    assert_eq!(fulfilled, [1]);
}

async fn a_backlog_that_outlasts_the_deadline_names_its_worker<R: Runtime>(rt: R) {
    let (result, fulfilled) = serve(&rt, &[], &[1; 20]).await;
    let error = result.unwrap_err();
    assert!(error.ends_with("the shutdown timed out while waiting for `worker`"), "{error}");
    assert_eq!(fulfilled.len(), 7);
}

async fn a_task_that_drains_until_the_deadline_can_report_its_loss<R: Runtime>(rt: R) {
    let supervise = |stop: CancellationToken| {
        let tasks = Supervisor::new(&rt, &stop);
        let rt = rt.clone();
        tasks.try_spawn_once("uploads", async move {
            stop.cancelled().await;
            rt.sleep_until(stop.deadline().unwrap() + ms(100)).await;
            Err("3 uploads are lost")
        });
        tasks
    };

    let scope = ResourceScope::new(&rt);
    scope.add_task("tasks", supervise);
    scope.serve_until(async {}, BUDGET).await;
    let error = scope.close().await.unwrap_err();
    assert!(error.to_string().ends_with("3 uploads are lost"), "{error}");
}

async fn giving_up_stops_the_service<R: Runtime>(rt: R) {
    let scope = ResourceScope::new(&rt);
    scope.add_task("feeds", |stop| {
        let feeds = Supervisor::new(&rt, &stop).restart(Restart::never()).unwrap();
        feeds.spawn("prices", move || stop.cancelled());
        feeds.try_spawn("news", async || Err("wrong password"));
        feeds
    });
    scope.serve_until(pending(), BUDGET).await;

    let error = scope.close().await.unwrap_err().to_string();
    let cause = "task `news` ended: it failed: wrong password";
    assert_eq!(error, format!("`feeds` ended before it was told to stop: {cause}"));
}

async fn without_a_deadline_the_tasks_get_30_seconds<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    tasks.spawn("deaf", pending::<()>);
    stop.cancel_on(&rt, rt.sleep(ms(60_000)));

    let began = rt.now();
    assert_eq!(tasks.await.unwrap_err().name().to_string(), "deaf");
    assert_eq!((rt.now() - began).as_secs(), 90);
}
