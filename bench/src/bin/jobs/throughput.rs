//! The ways to push and run jobs, compared with each other.

use std::hint::black_box;
use std::path::Path;
use std::process::Command;
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mtaio::pipeline::Parallel;
use mtaio_jobs::{Job, MemoryStore};
use mtaio_tokio::Tokio;

use crate::load::{self, Countdown, Shape, WORKERS, cpu_micros, fill, per_second};
use crate::plain_load::{payload, push_and_run};
use crate::store::{Kind, Queue, Store, queue, start_redis};
use crate::system::TempFolder;
use crate::table::{Row, Target};
use crate::{Options, Outcome};

pub(crate) async fn plain(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let store = Store::start(kind).await?;
    let work = async || push_and_run(&store.queue, kind.jobs()).await.map(|()| kind.jobs());
    let [costs] = options.rounds(async |_| store.measure(work()).await).await?;
    Ok(vec![Row::new("jobs per second", per_second(&costs))])
}

/// Runs the plain workload with the two programs that `bench/build_baseline` has put into `folder`.
pub(crate) async fn baseline(options: &Options, kind: Kind, folder: &Path) -> Outcome<Vec<Row>> {
    let jobs = 2 * kind.jobs();
    let round = async |side: usize| {
        let server = (kind == Kind::Redis).then(start_redis).transpose()?;
        let data = TempFolder::new()?;
        let mut command = Command::new(folder.join(["new", "old"][side]));
        match &server {
            Some(server) => command.arg(server.url()),
            None => command.arg(data.0.join("jobs")),
        };
        let output = command.arg(jobs.to_string()).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(jobs as f64 / String::from_utf8(output.stdout)?.trim().parse::<f64>()?)
    };
    let [new, old] = options.rounds(round).await?;
    let row = Row::new("jobs per second", new).against("the older commit", old);
    Ok(vec![row.target(Target::AtLeast(0.9))])
}

pub(crate) async fn push_all(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    const JOBS: u64 = 10_000;
    /// Individual pushes stop early, since 10,000 disk flushes can take a minute.
    const MAX_TIME: Duration = Duration::from_millis(300);
    let store = Store::start(kind).await?;
    let individually = async || {
        let (payload, began, mut pushed) = (payload(0), Instant::now(), 0);
        while pushed < JOBS && began.elapsed() < MAX_TIME {
            store.queue.push(&payload).await?;
            pushed += 1;
        }
        Ok(pushed)
    };
    let round = async |side| match side {
        0 => store.measure(fill(&store.queue, JOBS, Shape::Plain)).await,
        _ => store.measure(individually()).await,
    };
    let [all, single] = options.rounds(round).await?;
    let row = Row::new("pushes per second", per_second(&all));
    Ok(vec![row.against("one after another", per_second(&single)).target(Target::AtLeast(20.0))])
}

pub(crate) async fn pipeline(options: &Options, kind: Kind) -> Outcome<Vec<Row>> {
    let (store, jobs) = (Store::start(kind).await?, kind.jobs());
    let round = async |side| {
        fill(&store.queue, jobs, Shape::Plain).await?;
        match side {
            0 => store.measure(serve(&store.queue, jobs)).await,
            _ => store.measure(load::run(slice::from_ref(&store.queue), WORKERS, jobs)).await,
        }
    };
    let [served, run] = options.rounds(round).await?;
    let row = Row::new("CPU µs per job", cpu_micros(&served)).against("`run`", cpu_micros(&run));
    Ok(vec![row.target(Target::AtMost(2.0))])
}

async fn serve(queue: &Queue, jobs: u64) -> Outcome<u64> {
    let countdown = Arc::new(Countdown::new(jobs));
    let (rt, done) = (Tokio::current()?, countdown.done.clone());
    let stages = mtaio::pipeline::pipeline::<std::io::Error>()
        .map_async(Parallel::unordered(WORKERS), async move |_: Job<String>| {
            countdown.tick();
            std::io::Result::Ok(())
        })
        .build()?;
    let report = stages.serve(&rt, queue).until(&done).await;
    if report.finished == jobs { Ok(jobs) } else { Err(format!("{report:?}").into()) }
}

pub(crate) async fn spawned(options: &Options) -> Outcome<Vec<Row>> {
    let round = async |side: usize| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads([2, 1][side]).enable_all().build()?;
        let rate = runtime.spawn(run_cpu_bound_jobs()).await;
        runtime.shutdown_background();
        rate?
    };
    let [two, one] = options.rounds(round).await?;
    let row = Row::new("CPU-bound jobs per second, 2 threads", two).against("1 thread", one);
    Ok(vec![row.target(Target::AtLeast(1.7))])
}

/// Runs jobs that compute for about a millisecond each, and returns their rate.
async fn run_cpu_bound_jobs() -> Outcome<f64> {
    const JOBS: u64 = 400;
    let queue = queue(MemoryStore::new())?;
    for job in 0..JOBS {
        queue.push(&payload(job)).await?;
    }
    let countdown = Arc::new(Countdown::new(JOBS));
    let (began, done) = (Instant::now(), countdown.done.clone());
    let run = queue.run(WORKERS, async move |_: Job<String>| {
        black_box((0..500_000_u64).fold(1_u64, |hash, i| black_box(hash.wrapping_mul(31) ^ i)));
        countdown.tick();
        Outcome::Ok(())
    });
    let jobs = run.spawned().until(&done).await.into_result()?.succeeded;
    Ok(jobs as f64 / began.elapsed().as_secs_f64())
}
