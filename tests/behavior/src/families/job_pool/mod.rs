//! Several kinds of jobs that share a pool of workers, on a store with latency and failures.

mod store;

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join3};
use mtaio::monitor::Registry;
use mtaio::time::Backoff;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore, Priority, Workers};
use serde::{Deserialize, Serialize};

use self::store::RemoteStore;
use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

/// Longer than the 10 s after which an idle kind polls the store again.
const WORKING_TIME: Duration = ms(12_000);

const MAIL: usize = 0;
const SMS: usize = 1;
const PAYMENT: usize = 2;
const REPORT: usize = 3;

/// A job with its id.
#[derive(Serialize, Deserialize)]
struct Work<const KIND: usize>(u64);

impl<const KIND: usize> JobKind for Work<KIND> {
    const NAME: &str = ["mail", "sms", "payment", "report"][KIND];
    const PRIORITY: Priority = match KIND {
        PAYMENT => Priority::High,
        REPORT => Priority::Low,
        _ => Priority::Normal,
    };
}

#[derive(Clone, Copy)]
struct Load {
    /// How many jobs are waiting when the workers start.
    backlog: u64,
    /// How many of the kinds get jobs.
    kinds: usize,
    workers: usize,
    batches_calls: bool,
}

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let load = Load {
        backlog: w.number("backlog", "0 12 12 40"),
        kinds: w.number("kinds", "1 3 4 4"),
        workers: w.number("workers", "1 4 12"),
        batches_calls: w.flag("batch_calls"),
    };
    run_with(w, load).await
}

/// Kinds take turns only if at least three of them each have a backlog as large as the pool.
pub(crate) async fn backlog(w: World) -> Result<(), Error> {
    let load = Load {
        backlog: 240,
        kinds: w.number("kinds", "3 4"),
        workers: w.number("workers", "12 24"),
        batches_calls: w.choose("batch_calls", "no yes yes yes") == "yes",
    };
    run_with(w, load).await
}

async fn run_with(w: World, load: Load) -> Result<(), Error> {
    let store = MemoryStore::new();
    let jobs = instance(&w, &store)?;
    let other = instance(&w, &store)?;
    let registry = Registry::new();
    jobs.watch(&registry)?;

    for id in 0..load.backlog {
        push(&w, load, &jobs, id).await?;
    }

    let push_later = |id| push(&w, load, &other, load.backlog + id).boxed_local();
    let callers = caller::send(&w, w.number("pushes", "0 8 8"), ms(150), &push_later);
    join3(callers, work(&w, load, &jobs, &other), health::check(&w, &registry)).await;

    w.fields("mail", &jobs.queue::<Work<MAIL>>()?.counts().await?);
    w.fields("sms", &jobs.queue::<Work<SMS>>()?.counts().await?);
    w.fields("payment", &jobs.queue::<Work<PAYMENT>>()?.counts().await?);
    w.fields("report", &jobs.queue::<Work<REPORT>>()?.counts().await?);
    Ok(())
}

fn instance(w: &World, store: &MemoryStore) -> Result<Jobs<World>, Error> {
    let mut builder = Jobs::builder(w, RemoteStore::new(w, store))
        .defaults(|queue| queue.max_attempts(3).backoff(Backoff::exponential(ms(200))))
        .register(handle::<MAIL>)
        .register(handle::<SMS>)
        .register(handle::<PAYMENT>)
        .register(handle::<REPORT>);
    if let Some(timeout) = w.time("timeout", "none 2000") {
        builder = builder.defaults(|queue| queue.timeout(timeout));
    }
    if let Some(lease) = w.time("lease", "none 3000") {
        builder = builder.defaults(|queue| queue.lease(lease));
    }
    if let Some(limit) = w.optional("max_reports", "none none 2") {
        builder = builder.configure::<Work<REPORT>>(move |queue| queue.max_running(limit));
    }
    Ok(builder.build()?)
}

async fn push(w: &World, load: Load, jobs: &Jobs<World>, id: u64) -> Result<String, Error> {
    match id as usize % load.kinds {
        MAIL => push_kind::<MAIL>(w, jobs, id).await,
        SMS => push_kind::<SMS>(w, jobs, id).await,
        PAYMENT => push_kind::<PAYMENT>(w, jobs, id).await,
        _ => push_kind::<REPORT>(w, jobs, id).await,
    }
}

async fn push_kind<const KIND: usize>(
    w: &World,
    jobs: &Jobs<World>,
    id: u64,
) -> Result<String, Error> {
    let job = Work::<KIND>(id);
    let mut push = jobs.push(&job).id(id);
    if w.flag("keys") {
        push = push.key(w.pick(("key", id)) % 3);
    }
    if w.flag("delays") && id % 5 == 0 {
        push = push.delay(w.about(ms(800), ("delay", id)));
    }
    Ok(push.await?.id)
}

async fn work(w: &World, load: Load, jobs: &Jobs<World>, other: &Jobs<World>) {
    let pool = |jobs: &Jobs<World>| {
        let workers = jobs.workers(load.workers, w.clone());
        if load.batches_calls { workers.batch_calls() } else { workers }
    };
    let run = |workers| run_workers(w, workers, WORKING_TIME);

    let deploy = w.about(ms(100), "deploy");
    match w.choose("deploy", "none none stop drop") {
        "stop" => run_workers(w, pool(jobs), deploy).await,
        "drop" => _ = w.give_up_after(deploy, run(pool(jobs))).await,
        _ => {}
    }

    let (first, second) = match w.choose("pools", "one one two split") {
        "one" => return run(pool(jobs)).await,
        "two" => (pool(jobs), pool(other)),
        _ => (pool(jobs).except::<Work<REPORT>>(), pool(jobs).only::<Work<REPORT>>()),
    };
    join(run(first), run(second)).await;
}

async fn run_workers(w: &World, workers: Workers<World>, time: Duration) {
    let workers = match w.choose("until", "stopped stopped idle empty") {
        "idle" => workers.until_idle(),
        "empty" => workers.until_empty(),
        _ => workers,
    };

    let stop = CancellationToken::new();
    stop.cancel_on(w, w.sleep(time));
    let report = workers.until(&stop).drain_within(ms(w.number("drain", "5000 200"))).await;
    // If the workers have stopped by themselves, this ends the token's timer.
    stop.cancel();

    w.log("stopped", "");
    w.fields("run", &report);
}

/// Reports can be slow, fail or hang. The other kinds are quick, and must still get workers.
async fn handle<const KIND: usize>(job: Job<Work<KIND>>, w: World) -> Result<(), Error> {
    let kind = Work::<KIND>::NAME;
    let Work(id) = *job;
    w.log("attempt", format_args!("{kind} {id} {}", job.attempt()));

    if KIND == REPORT {
        w.call("report", id).await.map_err(Fault::marked)?;
    } else {
        w.sleep(w.about(ms(w.number("job_ms", "3 30 60")), ("job", id))).await;
    }
    w.succeed(kind);
    Ok(())
}
