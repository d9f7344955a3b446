//! A server that holds an old snapshot, and what calls cost it.

use mtaio_bench::Outcome;
use mtaio_bench::postgres_server::PostgresServer;
use sqlx::PgConnection;

/// How many calls make the store old enough to delete expired rows, before anything is measured.
const WARM_UP: u64 = 1_600;

/// How many calls each figure is the mean of.
const SAMPLE: u64 = 800;

/// The numbers of calls under the snapshot after which a sample is measured.
const AGES: [u64; 2] = [6_000, 60_000];

/// How many jobs a backlog needs for all takes, with room for a batch that overshoots.
pub(crate) const BACKLOG: u64 = WARM_UP + AGES[1] + 4 * SAMPLE;

/// Autovacuum can remove nothing under the snapshot, and its futile runs would count as CPU time.
const SETTINGS: [&str; 3] =
    ["shared_preload_libraries=pg_stat_statements", "autovacuum=off", "fsync=off"];

const PAGES: &str =
    "select coalesce(sum(shared_blks_hit + shared_blks_read), 0)::float8 from pg_stat_statements";

/// What one call costs the server.
pub(crate) struct Cost {
    /// The pages that it reads, from memory or from disk.
    pub(crate) pages: f64,
    pub(crate) cpu_seconds: f64,
}

/// Why calls are made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// They only leave old rows behind, so they may be batched.
    Aging,
    Measuring,
}

pub(crate) async fn start() -> Outcome<PostgresServer> {
    let server = PostgresServer::start(&SETTINGS).await?;
    server.execute("create extension pg_stat_statements").await?;
    Ok(server)
}

/// Returns the cost without a snapshot, and then at each of [`AGES`].
///
/// `call` makes at least the given number of calls, and returns how many it has made.
pub(crate) async fn measure(
    server: &PostgresServer,
    mut call: impl AsyncFnMut(u64, Purpose) -> Outcome<u64>,
) -> Outcome<Vec<Cost>> {
    let mut observer = server.connect().await?;
    call(WARM_UP, Purpose::Aging).await?;
    server.execute("vacuum analyze").await?;
    let (cost, _) = sample(server, &mut observer, &mut call).await?;
    let mut costs = vec![cost];

    let mut backup = server.connect().await?;
    sqlx::raw_sql("begin isolation level repeatable read; select 1").execute(&mut backup).await?;
    let mut age = 0;
    for goal in AGES {
        age += call(goal - age, Purpose::Aging).await?;
        let (cost, calls) = sample(server, &mut observer, &mut call).await?;
        age += calls;
        costs.push(cost);
    }
    Ok(costs)
}

/// Returns the mean cost of a sample, and its number of calls.
async fn sample(
    server: &PostgresServer,
    observer: &mut PgConnection,
    call: &mut impl AsyncFnMut(u64, Purpose) -> Outcome<u64>,
) -> Outcome<(Cost, u64)> {
    sqlx::raw_sql("select pg_stat_statements_reset()").execute(&mut *observer).await?;
    let cpu_before = server.cpu_seconds()?;

    let calls = call(SAMPLE, Purpose::Measuring).await?;

    let cpu_seconds = (server.cpu_seconds()? - cpu_before) / calls as f64;
    let pages: f64 = sqlx::query_scalar(PAGES).fetch_one(observer).await?;
    Ok((Cost { pages: pages / calls as f64, cpu_seconds }, calls))
}
