//! PostgreSQL's own internal errors have the code of a pooler's outage, but can be permanent for
//! one statement.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures_util::FutureExt;
use mtaio::cache::CacheNode;
use mtaio::time::timeout;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, unique_schema};

const PATIENCE: Duration = Duration::from_mins(2);

/// How many calls a store abandons before it counts those that are still running.
const ABANDONED: u32 = 4;

fn internal_error() -> DriverError {
    DriverError::server("XX000", "invalid memory alloc request size")
}

/// A pool, and each of its connections. The first statements hang, and `pg_stat_activity` fails.
#[derive(Clone, Default)]
struct BrokenStatistics {
    statements: Arc<AtomicU32>,
}

impl Pool for BrokenStatistics {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for BrokenStatistics {
    async fn query(&mut self, sql: &str, _: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
        if self.statements.fetch_add(1, Ordering::SeqCst) < ABANDONED {
            pending::<()>().await;
        }
        if sql.contains("pg_stat_activity") { Err(internal_error()) } else { Ok(None) }
    }
}

#[test]
fn calls_succeed_if_abandoned_calls_cannot_be_counted() {
    Sim::run(0, async |rt| {
        let pool = BrokenStatistics::default();
        let node = PostgresNode::new(&rt, pool.clone());
        for _ in 0..ABANDONED {
            assert!(node.ping().now_or_never().is_none());
        }

        node.ping().await.expect("the ping should succeed");
        assert_eq!(pool.statements.load(Ordering::SeqCst), ABANDONED + 2, "a count and a ping");
    });
}

/// What goes wrong when a worker stores progress.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// That statement always fails, and all others work.
    Permanent,
    /// That statement and the following ones fail, this many in total.
    Outage(u32),
}

/// A real pool or one of its connections, with a fault.
struct Faulty<T> {
    inner: T,
    fault: Fault,
    failures: Arc<AtomicU32>,
}

impl Pool for Faulty<deadpool_postgres::Pool> {
    type Connection = Faulty<deadpool_postgres::Client>;

    async fn acquire(&self) -> Result<Self::Connection, DriverError> {
        let inner = self.inner.acquire().await?;
        Ok(Faulty { inner, fault: self.fault, failures: Arc::clone(&self.failures) })
    }

    /// Keeps the connection, since the fault hasn't touched it.
    fn discard(_: Self::Connection) {}

    fn max_size(&self) -> usize {
        self.inner.max_size()
    }
}

impl Connection for Faulty<deadpool_postgres::Client> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let has_progress = params.iter().any(|param| {
            matches!(param, Param::Bytes(Some(request))
                if String::from_utf8_lossy(request).contains(r#""progress":500000"#))
        });
        let failures = self.failures.load(Ordering::SeqCst);
        let fails = match self.fault {
            Fault::Permanent => has_progress,
            Fault::Outage(length) => (has_progress || failures > 0) && failures < length,
        };

        if fails {
            self.failures.fetch_add(1, Ordering::SeqCst);
            return Err(internal_error());
        }
        Connection::query(&mut self.inner, sql, params).await
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn progress_outlasts_an_outage_but_does_not_hold_up_workers() -> Result<()> {
    let rt = Tokio::current()?;
    let server = Server::shared();
    let schema = unique_schema();
    server.sql(&schema.migration_sql());
    let connections = deadpool(&server.url(), 1);

    for (name, fault, progress) in [
        ("blip", Fault::Outage(1), Some(0.5)),
        ("outage", Fault::Outage(3), Some(0.5)),
        ("permanent", Fault::Permanent, None),
    ] {
        let failures = Arc::<AtomicU32>::default();
        let pool = Faulty { inner: connections.clone(), fault, failures: Arc::clone(&failures) };
        let store = PostgresJobs::builder(pool).schema(schema.clone());
        let store = store.timeout(PATIENCE).build(&rt)?;
        let queue = JobQueue::<u32>::builder(name).max_attempts(1).build(&rt, store)?;
        queue.push(&1).id("a").await?;

        let run = queue.run(1, async |job: Job<u32>| {
            job.set_progress(0.5);
            Err::<(), _>(anyhow!("it failed halfway"))
        });
        timeout(&rt, PATIENCE, async { run.until_idle().await }).await?.into_result()?;

        let status = queue.status("a").await?;
        assert_eq!((status.state, status.progress), (JobState::Dead, progress), "{fault:?}");
        assert!(failures.load(Ordering::SeqCst) > 0, "{fault:?}");
    }
    Ok(())
}
