//! The loads under which the queues are compared.

use std::time::Instant;

use futures::future::try_join_all;
use mtaio_bench::plain_load::payload;
use mtaio_bench::postgres_server::PostgresServer;

use super::apalis::Apalis;
use super::graphile::Graphile;
use super::ours::Mtaio;
use super::plain::Plain;
use super::river::River;
use super::{Peer, Work};
use crate::load::WORKERS;
use crate::table::Row;
use crate::{Options, Outcome};

/// The sides of a comparison with all peers.
const NAMES: [&str; 4] = [Mtaio::NAME, Graphile::NAME, Apalis::NAME, River::NAME];

/// A backlog of empty jobs, with the same number of jobs held by each queue.
pub(crate) async fn backlog(options: &Options, held: usize, jobs: u64) -> Outcome<Vec<Row>> {
    let server = PostgresServer::start(&[]).await?;
    let load = Backlog { jobs, instances: 1, held };
    let round = async |side| match side {
        0 => load.measure::<Mtaio>(&server).await,
        1 => load.measure::<Graphile>(&server).await,
        2 => load.measure::<Apalis>(&server).await,
        _ => load.measure::<River>(&server).await,
    };
    let sides = options.rounds(round).await?;
    let mut rows = compare("jobs run per second", &sides, |drained| drained.run);
    rows.extend(compare("server CPU µs per job run", &sides, |drained| drained.server_micros));
    // The batch is the whole backlog, whatever the workers hold, so report only the largest.
    if jobs >= 10_000 {
        rows.extend(compare("jobs pushed per second, in bulk", &sides, |drained| drained.push));
    }
    Ok(rows)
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
        let (work, cpu) = (Work::new(self.jobs), server.cpu_seconds()?);
        try_join_all(instances.iter().map(|instance| instance.run(self.held, &work))).await?;
        let ended = Instant::now();
        let server_micros = (server.cpu_seconds()? - cpu) * 1e6 / jobs;
        let began = work.starts()?.into_iter().min().ok_or("no job ran")?;
        check_finished(&instances[0]).await?;
        Ok(Drained { push, run: jobs / (ended - began).as_secs_f64(), server_micros })
    }
}

async fn check_finished<P: Peer>(peer: &P) -> Outcome {
    match peer.unfinished().await? {
        0 => Ok(()),
        left => Err(format!("{} has not stored {left} jobs as finished", P::NAME).into()),
    }
}
