//! `PostgresJobs`.

mod admin;
mod answers;
mod attempts;
mod backups;
mod bulk;
mod calls;
mod conformance;
mod crashes;
mod deploys;
mod distance;
mod drivers;
mod expiry;
mod finish_in;
mod fleet;
mod handovers;
mod inbox;
mod invalidation;
mod kinds;
mod limits;
mod matrix;
mod older_versions;
mod operations;
mod outages;
#[cfg(feature = "tracing")]
mod passwords;
mod push_all_in;
mod push_in;
mod pushes_in_migrations;
mod recipes;
mod replacements;
mod replication;
mod rows_read;
mod schedules;
mod shortcuts;
mod simulated;
mod sql;
mod stress;
mod unmigrated;
mod waiting;
mod wakeups;
mod wrong_clocks;

use std::time::Duration;

use mtaio::time::Backoff;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::{Job, JobQueue, JobQueueBuilder};
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresJobs, PostgresJobsBuilder, Schema};
use mtaio_tokio::Tokio;
use parking_lot::Mutex;
use sqlx::PgPool;

use crate::server::{Server, deadpool, sqlx_pool, unique_schema};
use crate::versions::Migration;

/// A time that even an overloaded machine does not need.
const PATIENCE: Duration = Duration::from_mins(2);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// How many times longer than usual the tests run.
fn soak() -> u32 {
    std::env::var("MTAIO_SOAK").map_or(1, |factor| factor.parse().expect("expected a number"))
}

/// A migrated schema with a store on tokio, and the application's own pool.
struct Setup<'a> {
    rt: Tokio,
    server: &'a Server,
    schema: Schema,
    store: PostgresJobs,
    pool: PgPool,
}

impl<'a> Setup<'a> {
    fn new() -> Self {
        Self::on(Server::shared())
    }

    fn on(server: &'a Server) -> Self {
        let schema = unique_schema();
        server.sql(&schema.migration_sql());
        Self::of(server, schema)
    }

    fn migrated_by(migration: Migration) -> Self {
        let schema = unique_schema();
        Server::shared().sql(&migration(&schema));
        Self::of(Server::shared(), schema)
    }

    /// Uses a schema that exists already.
    fn of(server: &'a Server, schema: Schema) -> Self {
        let rt = Tokio::current().expect("should run on tokio");
        let store = store(&rt, &schema, deadpool(&server.url(), 4));
        Self { rt, server, schema, store, pool: sqlx_pool(&server.url(), 8) }
    }

    fn queue(&self) -> JobQueue<u32> {
        self.build(builder())
    }

    fn build(&self, builder: JobQueueBuilder<u32>) -> JobQueue<u32> {
        builder.build(&self.rt, self.store.clone()).expect("valid settings")
    }

    /// Replaces `mtaio.` by the test's schema.
    fn qualify(&self, statements: &str) -> String {
        statements.replace("mtaio.", &format!("{}.", self.schema.name()))
    }

    fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.qualify(statements))
    }

    /// Pushes an empty job as a client of version 1 does for a schedule, and returns the reply.
    fn push_raw(&self, queue: &str, id: &str, max_jobs: u32) -> String {
        let reply = self.sql(&format!(
            "call mtaio.call(1, convert_to(json_build_object(
               'op', 'push', 'is_write', true, 'queue', '{queue}', 'ids', array['{id}'],
               'settings', json_build_object('max_jobs', {max_jobs}),
               'jobs', array[json_build_object(
                 'id', '{id}', 'group_name', '', 'priority', 2, 'size', 0, 'remember', 0, 'replaces', false,
                 'delay', 0, 'payload', '', 'attributes', '', 'caller', 0)])::text, 'UTF8'), null)"
        ));
        self.sql(&format!("select convert_from('{reply}', 'UTF8')::jsonb->'value'"))
    }

    fn rows(&self, table: &str) -> u32 {
        self.sql(&format!("select count(*) from mtaio.{table}")).parse().expect("expected a number")
    }
}

/// Its workers listen if the pool can, so tests with sqlx or diesel-async have wakeups, and those with deadpool only poll.
fn store(rt: &impl Runtime, schema: &Schema, pool: impl Pool) -> PostgresJobs {
    build_store(rt, schema, PostgresJobs::builder(pool).listen())
}

fn build_store(
    rt: &impl Runtime,
    schema: &Schema,
    builder: PostgresJobsBuilder<impl Pool>,
) -> PostgresJobs {
    let builder = builder.schema(schema.clone());
    builder.timeout(PATIENCE).poll_interval(ms(50)).build(rt).expect("valid settings")
}

fn builder() -> JobQueueBuilder<u32> {
    JobQueue::builder("jobs").lease(PATIENCE).backoff(Backoff::constant(ms(5)))
}

/// Runs the jobs that are due with one worker, and returns their values.
async fn run_all(queue: &JobQueue<u32>) -> anyhow::Result<Vec<u32>> {
    let values = Mutex::new(Vec::new());
    let run = queue.run(1, async |job: Job<u32>| {
        values.lock().push(*job);
        anyhow::Ok(())
    });
    run.until_idle().await.into_result()?;
    Ok(values.into_inner())
}

async fn until(rt: &impl Runtime, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = rt.now().saturating_add(PATIENCE);
    while !condition().await {
        assert!(rt.now() < deadline, "timed out waiting until {what}");
        rt.sleep(ms(25)).await;
    }
}
