//! PostgreSQL ends a session whose transaction idles or runs for too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Result;
use mtaio::error::is_timed_out;
use mtaio::{Retryable, RuntimeExt};
use mtaio_jobs::JobQueue;
use mtaio_postgres::PostgresJobs;
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;

use crate::server::{Server, sqlx_pool, unique_schema};

/// A pool, and each of its connections. Every statement fails with this SQLSTATE code.
#[derive(Clone)]
struct Failing {
    sqlstate: &'static str,
    discarded: Arc<AtomicU32>,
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
        Err(DriverError::server(self.sqlstate, "terminating connection"))
    }
}

#[test]
fn a_push_that_a_timeout_ends_is_retryable_on_a_new_connection() {
    // The last code is that of an aborted transaction, which is in the same class.
    for (sqlstate, is_timeout) in [("25P03", true), ("25P04", true), ("25P02", false)] {
        Sim::run(0, async |rt| {
            let pool = Failing { sqlstate, discarded: Arc::default() };
            let store = PostgresJobs::builder(pool.clone()).build(&rt).expect("valid settings");
            let queue = JobQueue::<u32>::builder("mails").build(&rt, store);
            let queue = queue.expect("valid settings");

            let error = queue.push(&1).await.expect_err("the push should fail");
            let is_discarded = pool.discarded.load(Ordering::SeqCst) > 0;
            let found = [error.is_retryable(), is_discarded, is_timed_out(&error)];
            assert_eq!(found, [is_timeout; 3], "{sqlstate}");
        });
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_in_a_transaction_that_has_timed_out_is_retryable() -> Result<()> {
    let rt = Tokio::current()?;
    let server = Server::shared();
    let schema = unique_schema();
    server.sql(&schema.migration_sql());
    let pool = sqlx_pool(&server.url(), 2);
    let store = PostgresJobs::builder(pool.clone()).schema(schema);
    let store = store.timeout(Duration::from_mins(2)).build(&rt)?;
    let queue = JobQueue::<u32>::builder("mails").build(&rt, store.clone())?;

    let mut tx = pool.begin().await?;
    // The server ends the session right after this statement.
    let expire = "select pg_backend_pid()
                  from set_config('idle_in_transaction_session_timeout', '1', true)";
    let pid: i32 = sqlx::Row::try_get(&sqlx::raw_sql(expire).fetch_all(&mut *tx).await?[0], 0)?;
    while server.sql(&format!("select count(*) from pg_stat_activity where pid = {pid}")) != "0" {
        rt.sleep(Duration::from_millis(10)).await;
    }

    let error = store.push_in(&mut tx, queue.push(&1)).await.expect_err("the session has ended");
    assert!(error.is_retryable(), "{error:?}");
    Ok(())
}
