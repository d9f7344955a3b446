//! Supervised tasks, whose restarts have jitter.

use std::future::pending;

use mtaio::supervisor::{Restart, Supervisor};
use mtaio::{CancellationToken, RuntimeExt};

use super::world::{Table, World, secs};

mistakes! {
    the_service_is_never_stopped: Livelock in "price refresh";
    a_task_panics_at_every_restart: Livelock after "the setting should exist" in "consumer";
    a_task_ignores_the_shutdown: Panicked after "the buffer should be flushed";
    a_test_expects_an_immediate_restart: Panicked after "the consumer should be connected";
}

async fn the_service_is_never_stopped(w: World) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&w.rt, &stop);
    tasks.try_spawn_every("price refresh", secs(1), async || anyhow::Ok(())).unwrap();

    w.rt.sleep(secs(5)).await;
    if w.is_fixed {
        stop.cancel();
    }
    tasks.run_until(pending::<()>(), secs(8)).await.unwrap();
}

fn patient_supervisor(w: &World, stop: &CancellationToken) -> Supervisor {
    Supervisor::new(&w.rt, stop).restart(Restart::new().unlimited_restarts()).unwrap()
}

async fn a_task_panics_at_every_restart(w: World) {
    let stop = CancellationToken::new();
    let is_ready = CancellationToken::new();
    let tasks = patient_supervisor(&w, &stop);
    let setting = w.is_fixed.then_some("orders");
    let consume = move |is_ready: CancellationToken, stop: CancellationToken| async move {
        let _topic = setting.expect("the setting should exist");
        is_ready.cancel();
        stop.cancelled().await;
    };
    let ready = is_ready.clone();
    tasks.spawn("consumer", move || consume(ready.clone(), stop.clone()));

    is_ready.cancelled().await;
    tasks.shutdown(secs(8)).await.unwrap();
}

async fn a_task_ignores_the_shutdown(w: World) {
    async fn write(w: World, stop: CancellationToken, rows: Table) {
        let next_flush = w.rt.sleep(secs(60));
        if w.is_fixed {
            stop.run_until_cancelled(next_flush).await;
        } else {
            next_flush.await;
        }
        w.query().await;
        rows.insert("buffered");
    }

    let stop = CancellationToken::new();
    let rows = Table::default();
    let tasks = Supervisor::new(&w.rt, &stop);
    tasks.spawn("writer", {
        let w = w.clone();
        let rows = rows.clone();
        move || write(w.clone(), stop.clone(), rows.clone())
    });

    w.rt.sleep(secs(1)).await;
    let _report = tasks.shutdown(secs(8)).await;
    assert_eq!(rows.len(), 1, "the buffer should be flushed");
}

async fn a_test_expects_an_immediate_restart(w: World) {
    async fn consume(w: World, stop: CancellationToken, log: Table) -> anyhow::Result<()> {
        anyhow::ensure!(w.elapsed() >= secs(10), "the broker is down");
        log.insert("connected");
        stop.cancelled().await;
        Ok(())
    }

    let stop = CancellationToken::new();
    let log = Table::default();
    let tasks = patient_supervisor(&w, &stop);
    tasks.try_spawn("consumer", {
        let w = w.clone();
        let log = log.clone();
        move || consume(w.clone(), stop.clone(), log.clone())
    });

    w.rt.sleep(if w.is_fixed { secs(41) } else { secs(11) }).await;
    assert!(log.contains("connected"), "the consumer should be connected");
    tasks.shutdown(secs(8)).await.unwrap();
}
