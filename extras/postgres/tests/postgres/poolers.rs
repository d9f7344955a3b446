//! A pooler reports its outage with an SQLSTATE code of its own choice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::{Retryable, Runtime, with_causes};
use mtaio_jobs::{Job, JobQueue, JobState};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, unique_schema};

/// Each code, and whether it means an outage. `XX001` is corrupted data.
const CODES: [(&str, bool); 3] = [("08006", true), ("XX000", true), ("XX001", false)];

/// A pool, and each of its connections. Every statement fails with this code.
#[derive(Clone)]
struct Failing {
    code: &'static str,
    discarded: Arc<AtomicU32>,
}

impl Failing {
    fn new(code: &'static str) -> Self {
        Self { code, discarded: Arc::default() }
    }
}

impl Pool for Failing {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(connection: Self) {
        connection.discarded.fetch_add(1, Ordering::SeqCst);
    }

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for Failing {
    async fn query(&mut self, _: &str, _: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
        Err(DriverError::server(self.code, "it failed"))
    }
}

#[test]
fn an_outage_is_retryable_and_closes_the_connection() {
    for (code, is_outage) in CODES {
        Sim::run(0, async |rt| {
            let pool = Failing::new(code);
            let store = PostgresJobs::new(&rt, pool.clone());
            let queue = JobQueue::<u32>::builder("jobs").build(&rt, store.clone());
            let queue = queue.expect("valid settings");

            let error = queue.push(&1).await.expect_err("the push should fail");
            assert_eq!(error.is_retryable(), is_outage, "{code}");
            assert!(with_causes(&error).contains(code), "{error:?}");

            let node = PostgresNode::new(&rt, pool.clone());
            let error = node.ping().await.expect_err("the ping should fail");
            assert_eq!(error.is_retryable(), is_outage, "{code}");
            let expected = if is_outage { 2 } else { 0 };
            assert_eq!(pool.discarded.load(Ordering::SeqCst), expected, "{code}");

            let pushed = store.push_in(&mut pool.clone(), queue.push(&1)).await;
            let error = pushed.expect_err("the push should fail");
            assert_eq!(error.is_retryable(), is_outage, "{code}");
        });
    }
}

#[test]
fn wait_keeps_trying_for_30_seconds_of_an_outage() {
    for (code, is_outage) in CODES {
        Sim::run(0, async |rt| {
            let store = PostgresJobs::new(&rt, Failing::new(code));
            let queue = JobQueue::<u32>::builder("jobs").build(&rt, store).expect("valid settings");

            let began = rt.now();
            let error = queue.wait("a").await.expect_err("the wait should fail");
            assert_eq!(rt.now() - began >= Duration::from_secs(30), is_outage, "{code}");
            assert!(with_causes(&error).contains(code), "{error:?}");
        });
    }
}

/// A real pool behind a pooler that rejects the next `failures` logins.
struct Recovering {
    pool: deadpool_postgres::Pool,
    failures: Arc<AtomicU32>,
}

impl Pool for Recovering {
    type Connection = deadpool_postgres::Client;

    async fn acquire(&self) -> Result<Self::Connection, DriverError> {
        if self.failures.load(Ordering::SeqCst) > 0 {
            self.failures.fetch_sub(1, Ordering::SeqCst);
            return Err(DriverError::server("XX000", "the database is restarting"));
        }
        self.pool.acquire().await
    }

    fn discard(connection: Self::Connection) {
        deadpool_postgres::Pool::discard(connection);
    }

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn wait_returns_the_outcome_after_an_internal_error() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let server = Server::shared();
    let schema = unique_schema();
    server.sql(&schema.migration_sql());
    let instance = |failures| {
        let pool = Recovering { pool: deadpool(&server.url(), 1), failures };
        let store = PostgresJobs::builder(pool).schema(schema.clone());
        let store = store.timeout(Duration::from_mins(2)).build(&rt)?;
        JobQueue::<u32>::builder("jobs").build(&rt, store)
    };

    let worker = instance(Arc::default())?;
    worker.push(&1).id("a").await?;
    worker.run(1, async |_: Job<u32>| anyhow::Ok(())).until_idle().await.into_result()?;

    let failures = Arc::new(AtomicU32::new(3));
    let observer = instance(Arc::clone(&failures))?;
    assert_eq!(observer.wait("a").await?.state, JobState::Succeeded);
    assert_eq!(failures.load(Ordering::SeqCst), 0);
    Ok(())
}
