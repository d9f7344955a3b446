//! A queue on the memory store, with callers that wait for their jobs, an operator and a deploy.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join4;
use mtaio::limit::Rate;
use mtaio::monitor::Registry;
use mtaio::time::Backoff;
use mtaio::{CancellationToken, GiveUp, RetryAfter, RuntimeExt};
use mtaio_jobs::{
    FailedJob, Job, JobExt, JobQueue, JobQueueBuilder, JobStatus, MemoryStore, Priority, Push,
};

use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

const WORKING_TIME: Duration = ms(12_000);

type Queue = JobQueue<u64>;
type Builder = JobQueueBuilder<u64>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let store = MemoryStore::with_sync_time(ms(w.number("sync_ms", "0 0 10")));
    let queue = builder(&w)?.build(&w, store.clone())?;
    let client = if w.flag("remote") { builder(&w)?.build(&w, store)? } else { queue.clone() };
    let registry = Registry::new();
    let watched = queue.clone();
    registry.watch("mails", move || watched.stats())?;

    let jobs = w.number("jobs", "3 6 10");
    let gap = ms(w.number("gap_ms", "20 300"));
    let submit = |id| submit(&w, &client, id).boxed_local();
    let callers = caller::send(&w, jobs, gap, &submit);
    let (operated, ..) =
        join4(operate(&w, &client), callers, work(&w, &queue), health::check(&w, &registry)).await;

    for status in client.statuses(0..jobs).await? {
        w.log("status", describe(&status));
    }
    w.fields("counts", &client.counts().await?);
    w.fields("queue", &queue.stats());
    operated
}

fn builder(w: &World) -> Result<Builder, Error> {
    let mut builder = Queue::builder("mails").max_attempts(w.number("attempts", "3 3 1"));
    if !w.flag("default_backoff") {
        builder = builder.backoff(Backoff::exponential(ms(200)));
    }
    if let Some(timeout) = w.time("timeout", "none 2000") {
        builder = builder.timeout(timeout);
    }
    if let Some(lease) = w.time("lease", "none none 3000") {
        builder = builder.lease(lease);
    }
    Ok(with_hooks(w, with_retention(w, with_cap(w, builder)?)))
}

fn with_cap(w: &World, builder: Builder) -> Result<Builder, Error> {
    Ok(match w.choose("cap", "none none none jobs dead running per_group rate") {
        "jobs" => builder.max_jobs(3),
        "dead" => builder.max_dead(1),
        "running" => builder.max_running(2),
        "per_group" => builder.max_running_per_group(1),
        "rate" => builder.rate_per_group(Rate::per_second(2)?),
        _ => builder,
    })
}

fn with_retention(w: &World, builder: Builder) -> Builder {
    match w.choose("retention", "default default max_age expire remember remove_dead") {
        "max_age" => builder.max_age(ms(1_000)),
        "expire" => builder.expire_after(ms(1_000)),
        "remember" => builder.remember(ms(1_000), 2),
        "remove_dead" => builder.remove_dead_after(ms(2_000)),
        _ => builder,
    }
}

fn with_hooks(w: &World, builder: Builder) -> Builder {
    if !w.flag("hooks") {
        return builder;
    }

    let alerts = w.clone();
    let refunds = w.clone();
    builder
        .on_dead(async move |job: FailedJob<u64>| {
            alerts.log("on_dead", format_args!("{} {}", job.id, job.error));
            Ok::<_, Fault>(())
        })
        .on_cancel(async move |job: Job<u64>| refunds.call("undo", *job).await.map(drop))
}

async fn submit(w: &World, queue: &Queue, id: u64) -> Result<String, Error> {
    let receipt = with_options(w, queue.push(&id), id).await?;
    w.fields("receipt", &receipt);
    if w.choose("wait", "no yes") == "no" {
        return Ok(receipt.id);
    }

    let status = queue.wait(&receipt.id).await?.into_result()?;
    Ok(describe(&status))
}

fn with_options<'a>(w: &World, push: Push<'a, u64>, id: u64) -> Push<'a, u64> {
    let mut push = match w.choose("ids", "unique unique duplicate replace") {
        "unique" => push.id(id),
        "duplicate" => push.id(id % 3),
        _ => push.id(id % 3).replace(),
    };
    if w.flag("keys") {
        push = push.key(w.pick(("key", id)) % 2);
    }
    if w.flag("groups") {
        push = push.group(w.pick(("group", id)) % 2);
    }
    if w.flag("priorities") {
        let priorities = [Priority::Low, Priority::Normal, Priority::High];
        push = push.priority(priorities[w.pick(("priority", id)) as usize % priorities.len()]);
    }
    if w.flag("delays") {
        push = push.delay(w.about(ms(800), ("delay", id)));
    }
    push
}

fn describe(status: &JobStatus) -> String {
    let JobStatus { id, state, attempts, progress, last_error, result_json, .. } = status;
    format!("{id} {state:?} {attempts} {progress:?} {last_error:?} {result_json:?}")
}

async fn work(w: &World, queue: &Queue) {
    let deploy = w.about(ms(800), "deploy");
    match w.choose("deploy", "none none stop drop") {
        "stop" => run_workers(w, queue, deploy).await,
        "drop" => {
            w.give_up_after(deploy, run_workers(w, queue, WORKING_TIME)).await;
        }
        _ => {}
    }
    run_workers(w, queue, WORKING_TIME).await;
}

async fn run_workers(w: &World, queue: &Queue, time: Duration) {
    let stop = CancellationToken::new();
    stop.cancel_on(w, w.sleep(time));

    let world = w.clone();
    let run = queue
        .run(w.number("workers", "1 2 4"), move |job| handle(world, job).boxed())
        .until(&stop)
        .drain_within(ms(w.number("drain", "5000 200")));
    let report = if w.flag("spawned") { run.spawned().await } else { run.await };

    w.log("stopped", "");
    w.fields("report", &report);
}

async fn handle(w: World, job: Job<u64>) -> Result<(), Error> {
    let id = *job;
    w.log("attempt", format_args!("{id} {} last: {}", job.attempt(), job.is_last_attempt()));
    job.set_progress(0.5);
    if w.flag("steps") {
        job.step("reserve", |_| w.call("step", id)).await?;
        job.sleep("settle", w.about(ms(500), ("settle", id))).await?;
    }

    match w.call("handler", id).await {
        Ok(value) => job.set_result(&value)?,
        Err(Fault::Busy) if w.flag("snooze") => return Err(job.snooze(ms(1_500)).into()),
        Err(Fault::Busy) => return Err(RetryAfter::new(ms(800), Fault::Busy).into()),
        Err(Fault::Permanent) => return Err(GiveUp::new(Fault::Permanent).into()),
        Err(Fault::Outage) => return Err(Fault::Outage.into()),
    }
    w.succeed("job");
    Ok(())
}

async fn operate(w: &World, queue: &Queue) -> Result<(), Error> {
    w.sleep(w.about(ms(700), "operator")).await;
    let has_changed = match w.choose("operator", "none cancel cancel remove run_now retry pause") {
        "cancel" => queue.cancel("1").await?,
        "remove" => queue.remove("1").await?,
        "run_now" => queue.run_now("1").await?,
        "retry" => {
            w.sleep(ms(3_000)).await;
            queue.retry_all().await? > 0
        }
        "pause" => {
            queue.pause().await?;
            w.sleep(ms(2_000)).await;
            queue.resume().await?
        }
        _ => return Ok(()),
    };
    w.log("operator", has_changed);
    Ok(())
}
