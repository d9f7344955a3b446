//! Compares concurrency limits in front of a real PostgreSQL with a small pool.
//!
//! `cargo run -p mtaio-growth --features postgres --bin adaptive_postgres` prints a table in
//! Markdown. `docs/reference/benchmarks.md` describes the method.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

#[allow(dead_code, clippy::expect_used, reason = "shared with the tests of mtaio-postgres")]
#[path = "../../../../store-postgres/tests/postgres/server/cluster.rs"]
mod cluster;

use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use futures_util::future::try_join_all;
use mtaio::Runtime;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, LimiterExt};
use mtaio_tokio::Tokio;
use tower::{BoxError, ServiceExt, service_fn};
use tower_resilience_adaptive::{AdaptiveService, Aimd, ConcurrencyAlgorithm, Gradient2, Vegas};

type Outcome<T = ()> = Result<T, BoxError>;

const CONNECTIONS: usize = 16;
const CALLERS: usize = 100;
const WARMUP: Duration = Duration::from_secs(15);
const MEASURED: Duration = Duration::from_secs(45);

const TABLE: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
    INSERT INTO accounts SELECT id, 0 FROM generate_series(0, 9999) id;
    ANALYZE accounts";

// The sleeps stand in for storage, so that the pool is the bottleneck rather than a shared CPU.
const READ: &str = "SELECT balance, pg_sleep(0.01 + 0.02 * random()) FROM accounts WHERE id = $1";
const WRITE: &str = "UPDATE accounts SET balance = balance + 1 WHERE id = $1
    RETURNING pg_sleep(0.02 + 0.04 * random())";
const REPORT: &str = "SELECT sum(balance), pg_sleep(0.1 + 0.2 * random()) FROM accounts
    WHERE id BETWEEN $1 AND $1 + 500";

fn main() -> Outcome {
    let server = cluster::Server::start();
    server.sql(TABLE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(compare(&server.url()))
}

async fn compare(url: &str) -> Outcome {
    let rt = Tokio::current()?;
    let pool = Pool::builder(Manager::new(url.parse()?, NoTls)).max_size(CONNECTIONS).build()?;
    let database = Database { rt: rt.clone(), pool };

    println!("| limit | queries per second | mean latency | p99 |\n| --- | --- | --- | --- |");
    measure("none", async || database.query().await).await?;
    for limit in [CONNECTIONS, CONNECTIONS + 2] {
        let fixed = ConcurrencyLimiter::new(&rt, limit as u32)?;
        database.ours(&format!("fixed at {limit}"), fixed).await?;
    }
    let adaptive = AdaptiveConcurrency::new(&rt, Adaptation::new())?;
    database.ours("`AdaptiveConcurrency`", adaptive).await?;
    database.theirs("tower-resilience, AIMD", Aimd::builder().build()?).await?;
    database.theirs("tower-resilience, Vegas", Vegas::builder().build()?).await?;
    database.theirs("tower-resilience, Gradient2", Gradient2::builder().build()?).await
}

#[derive(Clone)]
struct Database {
    rt: Tokio,
    pool: Pool,
}

impl Database {
    /// Runs a random query, and returns its latency, including the wait for a connection.
    async fn query(&self) -> Outcome<Duration> {
        let sql = match self.rt.entropy() % 100 {
            0..75 => READ,
            75..95 => WRITE,
            _ => REPORT,
        };
        let id = (self.rt.entropy() % 10_000) as i32;

        let begun = Instant::now();
        let client = self.pool.get().await?;
        client.execute(&client.prepare_cached(sql).await?, &[&id]).await?;
        Ok(begun.elapsed())
    }

    async fn ours(&self, name: &str, limiter: impl Limiter) -> Outcome {
        measure(name, async || limiter.run(self.query()).await?).await
    }

    async fn theirs(&self, name: &str, algorithm: impl ConcurrencyAlgorithm + 'static) -> Outcome {
        let query = service_fn(|database: Self| async move { database.query().await });
        let service = AdaptiveService::new(query, algorithm.into());
        measure(name, async || {
            let result = service.clone().oneshot(self.clone()).await;
            result.map_err(|error| error.to_string().into())
        })
        .await
    }
}

async fn measure(name: &str, call: impl AsyncFn() -> Outcome<Duration>) -> Outcome {
    let start = Instant::now() + WARMUP;
    let measured = start..start + MEASURED;
    let caller = async || -> Outcome<Vec<Duration>> {
        let mut latencies = Vec::new();
        while Instant::now() < measured.end {
            let latency = call().await?;
            if measured.contains(&Instant::now()) {
                latencies.push(latency);
            }
        }
        Ok(latencies)
    };
    let mut latencies = try_join_all((0..CALLERS).map(|_| caller())).await?.concat();

    latencies.sort();
    let count = latencies.len();
    let p99 = latencies.get(count * 99 / 100).ok_or("no query finished")?.as_millis();
    let mean = (latencies.iter().sum::<Duration>() / count as u32).as_millis();
    let rate = count as f64 / MEASURED.as_secs_f64();
    println!("| {name} | {rate:.0} | {mean} ms | {p99} ms |");
    Ok(())
}
