//! What the listener logs.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use mtaio::RuntimeExt;
use mtaio_postgres::PostgresJobs;
use mtaio_test::log::Recorder;
use tracing::Level;

use super::{Clock, Mutable, POLL_INTERVAL, Setup, Workers};
use crate::jobs::{PATIENCE, ms};
use crate::server::deadpool;

/// The levels of the events about one schema.
fn levels(log: &Recorder, setup: &Setup) -> Vec<Level> {
    let is_own = |schema: &str| schema.trim_matches('"') == setup.schema.name();
    let events = log.events().into_iter().filter(|event| event.field("schema").is_some_and(is_own));
    events.map(|event| event.level).collect()
}

/// Workers also stop waiting while their calls fail, as in a restart of the server.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_recovery_is_logged_even_if_no_worker_waited_in_between() -> anyhow::Result<()> {
    let setup = Setup::new();
    let log = Recorder::new(|metadata| metadata.target() == "mtaio::postgres");
    // A thread's own subscriber can miss events whose call site another test has reached first.
    tracing::subscriber::set_global_default(log.clone())?;
    let (clock, is_muted) = (Clock::new(&setup.rt), Arc::new(AtomicBool::new(true)));
    let listener = Mutable {
        pool: setup.pool.clone(),
        is_muted: Arc::clone(&is_muted),
        connections: Arc::default(),
    };
    let store = PostgresJobs::builder(deadpool(&setup.server.url(), 2)).listen_with(listener);
    let store = store.schema(setup.schema.clone()).timeout(PATIENCE * 100);
    let store = store.poll_interval(POLL_INTERVAL).build(&clock)?;
    let workers = Workers::run(&setup, store.clone(), clock.clone())?;
    workers.tick_until(ms(1_000), "it has warned", async || !levels(&log, &setup).is_empty()).await;
    drop(workers);
    for _ in 0..10 {
        setup.rt.sleep(ms(30)).await;
        clock.advance(POLL_INTERVAL);
    }

    is_muted.store(false, SeqCst);
    Workers::run(&setup, store, clock)?.go_idle().await;
    assert_eq!(levels(&log, &setup), [Level::WARN, Level::INFO]);
    Ok(())
}
