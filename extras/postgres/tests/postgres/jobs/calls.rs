//! How many statements the store sends, and what happens when they fail.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::limit::Rate;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, JobQueue, PushError};
use mtaio_postgres::PostgresJobs;
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_tokio::Tokio;
use parking_lot::Mutex;

use super::{PATIENCE, Setup, builder, ms, run_all, store, until};
use crate::server::{Server, deadpool, sqlx_pool, unique_schema};
use crate::versions::{later_release, latest_version};

/// A pool or a connection that logs its statements. It is also a driver that the crate doesn't know.
pub(super) struct Logged<T>(T, Log);

type Log = Arc<Mutex<Vec<String>>>;

impl Pool for Logged<deadpool_postgres::Pool> {
    type Connection = Logged<deadpool_postgres::Client>;

    async fn acquire(&self) -> Result<Self::Connection, DriverError> {
        Ok(Logged(self.0.acquire().await?, Arc::clone(&self.1)))
    }

    fn discard(connection: Self::Connection) {
        connection.1.lock().push("discard".to_owned());
        deadpool_postgres::Pool::discard(connection.0);
    }

    fn max_size(&self) -> usize {
        self.0.max_size()
    }
}

impl Connection for Logged<deadpool_postgres::Client> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        self.1.lock().push(sql.to_owned());
        Connection::query(&mut self.0, sql, params).await
    }
}

pub(super) fn logged(setup: &Setup<'_>) -> (Logged<deadpool_postgres::Pool>, Log) {
    let log = Log::default();
    (Logged(deadpool(&setup.server.url(), 4), Arc::clone(&log)), log)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_pushes_share_a_call_but_not_their_errors() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (pool, log) = logged(&setup);
    let store = store(&setup.rt, &setup.schema, pool);
    let queue = builder().max_jobs_per_group(1).build(&setup.rt, store)?;

    let values: Vec<u32> = (0..20).collect();
    let pushes = values.iter().map(|value| queue.push(value).group(value / 2).into_future());
    let results = join_all(pushes).await;
    for (value, result) in results.iter().enumerate() {
        assert_eq!(result.as_ref().is_err_and(PushError::is_full), value % 2 == 1, "{result:?}");
    }
    assert_eq!(log.lock().len(), 1);
    assert_eq!(setup.rows("job_body"), 10);
    assert_eq!(run_all(&queue).await?, Vec::from_iter((0..20).step_by(2)));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn idle_queues_share_one_poll_that_backs_off() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (rt, (pool, log)) = (&setup.rt, logged(&setup));
    let store = PostgresJobs::builder(pool).schema(setup.schema.clone()).timeout(PATIENCE);
    let store = store.poll_interval(ms(250)).build(rt)?;
    let done = Arc::new(Mutex::new(None));
    let start = |name: u32| {
        let queue = JobQueue::<u32>::builder(format!("queue {name}")).build(rt, store.clone());
        let (queue, done) = (queue.expect("valid settings"), Arc::clone(&done));
        rt.spawn(async move {
            let run = queue.run(1, async |job: Job<u32>| {
                *done.lock() = Some(*job);
                anyhow::Ok(())
            });
            drop(run.await);
        })
    };
    let _workers: Vec<_> = (0..8).map(start).collect();
    until(rt, "all queues were asked", async || setup.rows("queue_state") == 8).await;
    rt.sleep(ms(700)).await;

    let began = rt.now();
    log.lock().clear();
    rt.sleep(ms(1_000)).await;
    let polls = log.lock().iter().filter(|sql| sql.contains("poll")).count() as u128;
    let allowed = rt.now().saturating_duration_since(began).as_millis() / 250 + 1;
    assert!(polls <= allowed, "{polls} polls, expected {allowed} or fewer");

    // No write happened, and a poll finds a push from elsewhere.
    assert_eq!(setup.sql("select max(version) from mtaio.queue_state"), "1");
    setup.sql("select mtaio.push('queue 5', '5')");
    until(rt, "the job has run", async || *done.lock() == Some(5)).await;
    assert!(log.lock().iter().any(|sql| sql.contains("poll")));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_call_without_a_reply_times_out_and_gives_up_its_connection() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (pool, log) = logged(&setup);
    // Connect beforehand, however long that takes.
    drop(pool.acquire().await?);
    let store = PostgresJobs::builder(pool).schema(setup.schema.clone());
    let queue = builder().build(&setup.rt, store.timeout(ms(300)).build(&setup.rt)?)?;
    let mut tx = setup.pool.begin().await?;
    let lock = sqlx::AssertSqlSafe(setup.qualify("lock table mtaio.queue"));
    sqlx::query(lock).execute(&mut *tx).await?;

    let error = anyhow::Error::from(
        queue.push(&1).id("a").await.expect_err("a locked table should fail the push"),
    );
    assert!(format!("{error:#}").contains("no reply from PostgreSQL within 300ms"), "{error:#}");
    assert!(mtaio::error::is_timed_out(error.as_ref()));
    assert_eq!(log.lock().last().map(String::as_str), Some("discard"));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_server_that_is_down_is_reported_as_a_failure_to_connect() -> anyhow::Result<()> {
    let (rt, server) = (Tokio::current()?, Server::start());
    server.kill();

    // deadpool reports the driver's error.
    let queue = builder().build(&rt, store(&rt, &unique_schema(), deadpool(&server.url(), 1)))?;
    let error =
        mtaio::with_causes(&queue.counts().await.expect_err("should fail during the outage"));
    assert!(error.contains("Connection refused"), "{error}");

    // sqlx keeps retrying, and reports nothing.
    let store = PostgresJobs::builder(sqlx_pool(&server.url(), 1)).timeout(ms(300)).build(&rt)?;
    let queue = builder().build(&rt, store)?;
    let error =
        mtaio::with_causes(&queue.counts().await.expect_err("should fail during the outage"));
    let expected = "can't get a connection to PostgreSQL within 300ms: the server is down";
    assert!(error.contains(expected), "{error}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_missing_or_newer_schema_is_a_clear_error() -> anyhow::Result<()> {
    let (rt, server, schema) = (Tokio::current()?, Server::shared(), unique_schema());
    let (name, pool) = (schema.name(), deadpool(&server.url(), 2));
    let store = store(&rt, &schema, pool.clone());
    let queue = builder().build(&rt, store.clone())?;
    let missing = format!(
        "the job store rejected the call: the PostgreSQL schema `{name}` is missing or older than version {}: call `migrate`, or run the script from `Schema::migration_sql`",
        latest_version()
    );
    assert_eq!(
        queue.counts().await.expect_err("a missing schema should be an error").to_string(),
        missing
    );
    server.sql(&format!("create schema {name}"));
    let pushed = store.push_in(&mut pool.get().await?, queue.push(&1)).await;
    let error = anyhow::Error::from(pushed.expect_err("a missing schema should be an error"));
    assert_eq!(error.root_cause().to_string(), missing);

    store.migrate().await?;
    queue.push(&1).await?;
    let next = latest_version() + 1;
    server.sql(&later_release(&schema, next, next));
    let pushed = queue.push(&2).await;
    let is_newer = |error: &StoreError| match error {
        StoreError::Newer { found, supported } => (*found, *supported) == (next, latest_version()),
        _ => false,
    };
    assert_matches!(&pushed, Err(PushError::Store { source, .. }) if is_newer(source));
    let stopped = run_all(&queue).await.expect_err("the workers should stop");
    assert!(format!("{stopped:#}").contains("use a newer release"), "{stopped:#}");
    Ok(())
}

#[tokio::test]
async fn settings_out_of_range_are_rejected() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    // It never connects.
    let builder = || PostgresJobs::builder(deadpool("host=127.0.0.1", 1));
    for (builder, expected) in [
        (builder().poll_interval(ms(0)), "invalid `poll_interval`: 0ns, expected 10 ms to 10 s"),
        (
            builder().poll_interval(ms(10_001)),
            "invalid `poll_interval`: 10.001s, expected 10 ms to 10 s",
        ),
        (builder().timeout(ms(0)), "invalid `timeout`: 0ns, expected 10 ms to a day"),
        (
            builder().timeout(Duration::from_secs(86_401)),
            "invalid `timeout`: 86401s, expected 10 ms to a day",
        ),
    ] {
        assert_eq!(
            builder.build(&rt).expect_err("the setting should be rejected").to_string(),
            expected
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_group_with_a_rate_is_served_after_the_clock_has_gone_back() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().rate_per_group(Rate::new(100, ms(1_000))?));
    queue.push(&1).group("g").await?;
    setup.sql("update mtaio.job_group set not_before = mtaio.now_micros() + 3600000000");
    let run = timeout(&setup.rt, PATIENCE, run_all(&queue));
    assert_eq!(run.await??, [1]);
    Ok(())
}
