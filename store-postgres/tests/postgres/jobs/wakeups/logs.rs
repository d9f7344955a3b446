//! What the listener logs.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use mtaio::RuntimeExt;
use mtaio_postgres::PostgresJobs;
use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::{Clock, Mutable, POLL_INTERVAL, Setup, Workers};
use crate::jobs::{PATIENCE, ms};
use crate::server::deadpool;

/// Records the levels of the events about one schema.
struct Recorder {
    schema: String,
    levels: Arc<Mutex<Vec<Level>>>,
}

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "mtaio::postgres"
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "schema" && format!("{value:?}").trim_matches('"') == self.schema {
                self.levels.lock().push(*event.metadata().level());
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Workers also stop waiting while their calls fail, as in a restart of the server.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_recovery_is_logged_even_if_no_worker_waited_in_between() -> anyhow::Result<()> {
    let (setup, levels) = (Setup::new(), Arc::<Mutex<Vec<Level>>>::default());
    let recorder = Recorder { schema: setup.schema.name().to_owned(), levels: Arc::clone(&levels) };
    // A thread's own subscriber can miss events whose call site another test has reached first.
    tracing::subscriber::set_global_default(recorder)?;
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
    workers.tick_until(ms(1_000), "it has warned", async || !levels.lock().is_empty()).await;
    drop(workers);
    for _ in 0..10 {
        setup.rt.sleep(ms(30)).await;
        clock.advance(POLL_INTERVAL);
    }

    is_muted.store(false, SeqCst);
    Workers::run(&setup, store, clock)?.go_idle().await;
    assert_eq!(*levels.lock(), [Level::WARN, Level::INFO]);
    Ok(())
}
