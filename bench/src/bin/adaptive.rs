//! Compares concurrency limits in front of a real PostgreSQL with a small pool.
//!
//! It prints a table in Markdown. `bench/README.md` describes the method.

#![allow(clippy::disallowed_methods, reason = "it measures by the real clock")]

use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::try_join_all;
use mtaio::Runtime;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, LimiterExt};
use mtaio_bench::postgres_server::PostgresServer;
use mtaio_tokio::Tokio;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tower::{BoxError, ServiceExt, service_fn};
use tower_resilience_adaptive::{AdaptiveService, Aimd, ConcurrencyAlgorithm, Gradient2, Vegas};

type Outcome<T = ()> = Result<T, BoxError>;

const CONNECTIONS: u32 = 16;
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
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(compare())
}

/// Each limit has its own pool, and queries mostly sleep, so all limits can run concurrently.
async fn compare() -> Outcome {
    let server = PostgresServer::start(&["max_connections=200", "fsync=off"]).await?;
    server.execute(TABLE).await?;
    let rt = Tokio::current()?;
    let database = || Database::new(&rt, &server.url);
    let unlimited = database()?;
    let fixed = |limit| {
        let limiter = ConcurrencyLimiter::new(&rt, limit)?;
        Outcome::Ok(database()?.ours(format!("fixed at {limit}"), limiter))
    };
    let adaptive = AdaptiveConcurrency::new(&rt, Adaptation::new())?;

    let rows = try_join_all([
        measure("none", async || unlimited.query().await).boxed_local(),
        fixed(CONNECTIONS)?.boxed_local(),
        fixed(CONNECTIONS + 2)?.boxed_local(),
        database()?.ours("`AdaptiveConcurrency`".to_owned(), adaptive).boxed_local(),
        database()?.theirs("AIMD", Aimd::builder().build()?).boxed_local(),
        database()?.theirs("Vegas", Vegas::builder().build()?).boxed_local(),
        database()?.theirs("Gradient2", Gradient2::builder().build()?).boxed_local(),
    ])
    .await?;
    println!("| limit | queries per second | mean latency | p99 |\n| --- | --- | --- | --- |");
    println!("{}", rows.join("\n"));
    Ok(())
}

#[derive(Clone)]
struct Database {
    rt: Tokio,
    pool: PgPool,
}

impl Database {
    fn new(rt: &Tokio, url: &str) -> Outcome<Self> {
        let options = PgPoolOptions::new().max_connections(CONNECTIONS).test_before_acquire(false);
        Ok(Self { rt: rt.clone(), pool: options.connect_lazy(url)? })
    }

    /// Runs a random query, and returns its latency, including the wait for a connection.
    async fn query(&self) -> Outcome<Duration> {
        let sql = match self.rt.entropy() % 100 {
            0..75 => READ,
            75..95 => WRITE,
            _ => REPORT,
        };
        let id = (self.rt.entropy() % 10_000) as i32;

        let begun = Instant::now();
        sqlx::query(sql).bind(id).execute(&self.pool).await?;
        Ok(begun.elapsed())
    }

    async fn ours(self, name: String, limiter: impl Limiter) -> Outcome<String> {
        measure(&name, async || limiter.run(self.query()).await?).await
    }

    async fn theirs(
        self,
        name: &str,
        algorithm: impl ConcurrencyAlgorithm + 'static,
    ) -> Outcome<String> {
        let query = service_fn(|database: Self| async move { database.query().await });
        let service = AdaptiveService::new(query, algorithm.into());
        measure(&format!("tower-resilience, {name}"), async || {
            let result = service.clone().oneshot(self.clone()).await;
            result.map_err(|error| error.to_string().into())
        })
        .await
    }
}

/// Returns a row of the table.
async fn measure(name: &str, call: impl AsyncFn() -> Outcome<Duration>) -> Outcome<String> {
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
    Ok(format!("| {name} | {rate:.0} | {mean} ms | {p99} ms |"))
}
