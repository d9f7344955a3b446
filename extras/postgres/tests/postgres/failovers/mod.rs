//! Failovers between real servers, behind a proxy that stands for their host name.

mod pitfalls;
mod recipes;

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use mtaio::RuntimeExt;
use mtaio::time::{Backoff, timeout};
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::driver::{Connection, Param, Pool};
use mtaio_postgres::{PostgresJobs, Schema};
use mtaio_test::ms;
use mtaio_tokio::Tokio;

use crate::proxy::Proxy;
use crate::server::{Server, deadpool};

/// A time that even an overloaded machine does not need.
const PATIENCE: Duration = Duration::from_mins(2);
const SECOND: Duration = Duration::from_secs(1);
/// How long the recipes keep a connection to a read-only server.
const MIN_AGE: Duration = Duration::from_secs(5);
const POOL_SIZE: u32 = 4;

/// Starts a server with the store's schema and the shop's table.
fn start_server() -> Server {
    let server = Server::start();
    server.restore(&Schema::default().migration_sql());
    server.sql("create table orders (id bigint primary key, receipts int not null default 0)");
    server
}

/// Restarts a server as a standby, which only serves reads.
fn demote(server: &Server) {
    let folder = server.sql("show data_directory");
    server.sql(&format!("copy (select 1) to '{folder}/standby.signal'"));
    server.kill();
    server.restart();
    assert_eq!(server.sql("select pg_is_in_recovery()"), "t");
}

/// Leaves that many working connections in the pool.
async fn fill(pool: &impl Pool, size: u32) -> Result<()> {
    for connection in &mut try_join_all((0..size).map(|_| pool.acquire())).await? {
        connection.query("select null::bytea", &[]).await?;
    }
    Ok(())
}

async fn until(rt: &Tokio, mut is_so: impl AsyncFnMut() -> bool) -> Result<()> {
    let wait = async {
        while !is_so().await {
            rt.sleep(ms(100)).await;
        }
    };
    Ok(timeout(rt, PATIENCE, wait).await?)
}

/// A primary and its standby. The proxy leads to the primary.
struct Deployment {
    rt: Tokio,
    primary: Server,
    standby: Server,
    proxy: Proxy,
}

impl Deployment {
    async fn start() -> Result<Self> {
        let rt = Tokio::current()?;
        let primary = start_server();
        let standby = primary.start_standby();
        let proxy = Proxy::start(&rt, primary.port()).await?;
        Ok(Self { rt, primary, standby, proxy })
    }

    /// Promotes the standby once it has all commits. The proxy still leads to the former primary.
    async fn promote(&self) -> Result<()> {
        let position = self.primary.sql("select pg_current_wal_lsn()");
        let has_all = format!("select pg_last_wal_replay_lsn() >= '{position}'");
        until(&self.rt, async || self.standby.sql(&has_all) == "t").await?;
        self.standby.promote();
        Ok(())
    }

    /// Fails over as Aurora does: the former primary returns as a read-only server, and `pool`
    /// reconnects to it before the host name has moved.
    async fn switch(&self, pool: &impl Pool) -> Result<()> {
        self.promote().await?;
        demote(&self.primary);
        self.proxy.disconnect();
        until(&self.rt, async || fill(pool, POOL_SIZE).await.is_ok()).await?;
        self.proxy.redirect(self.standby.port());
        Ok(())
    }

    /// Moves the host name to the promoted standby, and silences the former primary.
    fn vanish(&self) {
        self.proxy.let_vanish(self.primary.port());
        self.proxy.redirect(self.standby.port());
    }
}

/// The guide's program: it pushes and finishes jobs in transactions on the handlers' own pool.
struct Shop<P> {
    store: PostgresJobs,
    receipts: JobQueue<i64>,
    pool: P,
}

impl<P: Pool> Shop<P> {
    fn open(rt: &Tokio, url: &str, pool: P) -> Result<Self> {
        let store = PostgresJobs::builder(deadpool(url, 2)).timeout(PATIENCE).build(rt)?;
        let receipts = JobQueue::builder("receipts").max_attempts(5).lease(PATIENCE);
        let receipts = receipts.backoff(Backoff::constant(ms(10))).build(rt, store.clone())?;
        Ok(Self { store, receipts, pool })
    }

    async fn place_order(&self, order: i64) -> Result<()> {
        self.in_transaction(async |tx| {
            tx.query("insert into orders (id) values ($1)", &[Param::Int(Some(order))]).await?;
            self.store.push_in(tx, self.receipts.push(&order)).await?;
            Ok(())
        })
        .await
    }

    /// Runs the jobs until each has succeeded or died.
    async fn send_receipts(&self) -> Result<()> {
        let send = async |job: Job<i64>| {
            self.in_transaction(async |tx| {
                let update = "update orders set receipts = receipts + 1 where id = $1";
                tx.query(update, &[Param::Int(Some(*job))]).await?;
                Ok(self.store.finish_in(tx, &self.receipts, &job).await?)
            })
            .await
        };
        self.receipts.run(2, send).until_empty().await.into_result()?;
        Ok(())
    }

    async fn in_transaction(
        &self,
        work: impl AsyncFnOnce(&mut P::Connection) -> Result<()>,
    ) -> Result<()> {
        let mut connection = self.pool.acquire().await?;
        connection.query("begin", &[]).await?;
        let result = work(&mut connection).await;
        connection.query(if result.is_ok() { "commit" } else { "rollback" }, &[]).await?;
        result
    }
}
