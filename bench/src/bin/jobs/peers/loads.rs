//! The loads under which the queues are compared.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::time::{sleep, sleep_until};

use super::apalis::Apalis;
use super::graphile::Graphile;
use super::ours::Mtaio;
use super::plain::Plain;
use super::river::River;
use super::{Peer, Work};
use crate::load::WORKERS;
use crate::plain_load::payload;
use crate::postgres_server::PostgresServer;
use crate::table::{Row, Target, percentile};
use crate::{Options, Outcome};

/// The sides of a comparison with all peers.
const NAMES: [&str; 4] = [Mtaio::NAME, Graphile::NAME, Apalis::NAME, River::NAME];

/// A backlog of empty jobs, with the same number of jobs held by each queue.
pub(crate) async fn backlog(options: &Options, held: usize) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    // A round lasts about a second for the fastest queue.
    let load = Backlog { jobs: 1_000 * held.isqrt() as u64, instances: 1, held };
    let round = async |side| match side {
        0 => load.measure::<Mtaio>(&server).await,
        1 => load.measure::<Graphile>(&server).await,
        2 => load.measure::<Apalis>(&server).await,
        _ => load.measure::<River>(&server).await,
    };
    let sides = options.rounds(round).await?;
    let mut rows = compare("jobs run per second", &sides, |drained| drained.run);
    if held == 128 {
        let graphile = rows.remove(0);
        rows.insert(0, graphile.target(Target::AtLeast(1.1)));
    }
    rows.extend(compare("server CPU µs per job run", &sides, |drained| drained.server_micros));
    rows.extend(compare("jobs pushed per second, in bulk", &sides, |drained| drained.push));
    Ok(rows)
}

/// The cost of not fetching ahead: both queues run 32 jobs, but graphile_worker holds another 100.
pub(crate) async fn equal_workers(options: &Options) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    let load = |held| Backlog { jobs: 8_000, instances: 1, held };
    let round = async |side| match side {
        0 => load(32).measure::<Mtaio>(&server).await.map(|drained| drained.run),
        _ => load(128).measure::<Graphile>(&server).await.map(|drained| drained.run),
    };
    let [ours, graphile] = options.rounds(round).await?;
    let row = Row::new("jobs run per second", ours).against(Graphile::NAME, graphile);
    Ok(vec![row.target(Target::AtLeast(0.5))])
}

/// With one worker, every call finishes one job and takes one.
pub(crate) async fn one_worker(options: &Options) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    let load = Backlog { jobs: 500, instances: 1, held: 1 };
    let round = async |_| Ok(load.measure::<Mtaio>(&server).await?.server_micros);
    let [micros] = options.rounds(round).await?;
    Ok(vec![Row::new("server CPU µs per call", micros)])
}

pub(crate) async fn eight_instances(options: &Options) -> Outcome<Vec<Row>> {
    // Every flush of the log first waits for 5 ms, as on network storage.
    let server = PostgresServer::start(&["commit_delay=5000", "commit_siblings=0"]).await?;
    let load = Backlog { jobs: 8_000, instances: 8, held: WORKERS };
    let round = async |side| match side {
        0 => load.measure::<Mtaio>(&server).await.map(|drained| drained.run),
        _ => load.measure::<Plain>(&server).await.map(|drained| drained.run),
    };
    let [ours, plain] = options.rounds(round).await?;
    Ok(vec![Row::new("jobs run per second", ours).against(Plain::NAME, plain)])
}

/// 50 jobs per second of 100 ms each, which another instance pushes in its transactions.
pub(crate) async fn steady(options: &Options) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    server.execute("create table orders (id bigserial primary key, details text not null)").await?;
    let round = async |side| match side {
        0 => serve::<Mtaio>(&server).await,
        1 => serve::<Graphile>(&server).await,
        2 => serve::<Apalis>(&server).await,
        _ => serve::<River>(&server).await,
    };
    let sides = options.rounds(round).await?;
    let mut rows = compare("ms to pickup, median", &sides, |served| served.median_millis);
    rows.extend(compare("ms to pickup, 99th percentile", &sides, |served| served.p99_millis));
    rows.extend(compare("server CPU µs per job", &sides, |served| served.server_micros));
    Ok(rows)
}

/// Returns one row for each peer.
fn compare<T>(measured: &str, sides: &[Vec<T>; 4], figure: fn(&T) -> f64) -> Vec<Row> {
    let figures = |side: usize| sides[side].iter().map(figure).collect();
    let row = |peer: usize| Row::new(measured, figures(0)).against(NAMES[peer], figures(peer));
    (1..NAMES.len()).map(row).collect()
}

#[derive(Clone, Copy)]
struct Backlog {
    jobs: u64,
    instances: usize,
    held: usize,
}

struct Drained {
    /// Jobs per second.
    push: f64,
    run: f64,
    server_micros: f64,
}

impl Backlog {
    /// Times the run from the first job's start until all outcomes are stored.
    async fn measure<P: Peer>(self, server: &PostgresServer) -> Outcome<Drained> {
        let mut instances = Vec::new();
        for _ in 0..self.instances {
            instances.push(P::open(server.pool().await?).await?);
        }
        let (jobs, began) = (self.jobs as f64, Instant::now());
        instances[0].push((0..self.jobs).map(payload).collect()).await?;
        let push = jobs / began.elapsed().as_secs_f64();
        // The peers' query plans depend on statistics, which autovacuum would not have gathered yet.
        server.execute("vacuum (analyze)").await?;
        let (work, cpu) = (Work::new(self.jobs, Duration::ZERO), server.cpu_seconds()?);
        try_join_all(instances.iter().map(|instance| instance.run(self.held, &work))).await?;
        let ended = Instant::now();
        let server_micros = (server.cpu_seconds()? - cpu) * 1e6 / jobs;
        let began = work.starts()?.into_iter().min().ok_or("no job ran")?;
        check_finished(&instances[0]).await?;
        Ok(Drained { push, run: jobs / (ended - began).as_secs_f64(), server_micros })
    }
}

struct Served {
    median_millis: f64,
    p99_millis: f64,
    /// It includes the transactions that push.
    server_micros: f64,
}

/// Times each job from sending `COMMIT` until its handler starts.
async fn serve<P: Peer>(server: &PostgresServer) -> Outcome<Served> {
    const JOBS: u64 = 250;
    let pool = server.pool().await?;
    let (producer, consumer) = (P::open(pool.clone()).await?, P::open(server.pool().await?).await?);
    let work = Work::new(JOBS, Duration::from_millis(100));
    let produce = async {
        // The workers start up and become idle.
        sleep(Duration::from_millis(700)).await;
        let (began, cpu, mut commits) = (Instant::now(), server.cpu_seconds()?, Vec::new());
        for job in 0..JOBS {
            // Uneven gaps, so that the pushes can't fall into step with a poll.
            sleep_until((began + Duration::from_millis(20 * job + job * job % 19)).into()).await;
            let mut tx = pool.begin().await?;
            let order = sqlx::query("insert into orders (details) values ($1)");
            order.bind(payload(job)).execute(&mut *tx).await?;
            producer.push_in(&mut tx, payload(job)).await?;
            commits.push(Instant::now());
            tx.commit().await?;
        }
        Outcome::Ok((cpu, commits))
    };
    let ((), (cpu, commits)) = futures::try_join!(consumer.run(WORKERS, &work), produce)?;
    let server_micros = (server.cpu_seconds()? - cpu) * 1e6 / JOBS as f64;
    check_finished(&consumer).await?;
    let waits = work.starts()?.into_iter().zip(commits).map(|(start, commit)| start - commit);
    let millis: Vec<f64> = waits.map(|wait| wait.as_secs_f64() * 1e3).collect();
    Ok(Served {
        median_millis: percentile(millis.clone(), 50),
        p99_millis: percentile(millis, 99),
        server_micros,
    })
}

async fn check_finished<P: Peer>(peer: &P) -> Outcome {
    match peer.unfinished().await? {
        0 => Ok(()),
        left => Err(format!("{} has not stored {left} jobs as finished", P::NAME).into()),
    }
}
