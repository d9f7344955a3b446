//! Snoozes, timeouts, age limits, the hook for dead jobs, and jobs as tasks.

use std::future::pending;
use std::sync::{Arc, Barrier};

use anyhow::{Context, anyhow, bail};
use mtaio::limit::{AcquireError, TryAcquireError, WeightError};
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::policy::PolicyError;
use mtaio::time::Deadline;
use mtaio::{CancellationToken, RetryAfter};
use mtaio_jobs::{
    FailedJob, GiveUp, Job, JobExt, JobQueue, JobQueueBuilder, JobState, MemoryStore,
};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_test::{Census, eventually, ms, on_every_runtime};

use crate::support::simulated::{on_each_store, on_spy, secs, start, state};
use crate::support::stores::{Notes, builder};

#[test]
fn a_snooze_costs_no_attempt_and_keeps_the_key_until_the_job_is_too_old() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").max_attempts(1).max_age(secs(25)).build(&sim, store)?;
        queue.push(&0).id("snoozes").key("k").await?;
        queue.push(&1).id("next").key("k").await?;
        let _workers = start(&sim, &queue, 2, async |job, _| match (*job, job.age().as_secs()) {
            (1, _) => Ok(()),
            (_, 0) => Err(job.snooze(secs(10)).into()),
            (_, 10) => Err(job.snooze(secs(10))).context("no quota"),
            _ => Ok(job.step("s", async |_| Err::<(), _>(anyhow!(job.snooze(secs(10))))).await?),
        });
        sim.sleep(secs(29)).await;
        assert_eq!((queue.stats().snoozed, state(&queue, "next").await), (3, JobState::Waiting));
        let error = queue.wait("snoozes").await?.last_error.unwrap();
        assert!(error.starts_with("the job has reached its `max_age` of 25s: "), "{error}");
        assert_eq!(queue.wait("next").await?.state, JobState::Succeeded);
        Ok(())
    });
}

#[test]
fn a_job_that_is_too_old_still_gets_a_last_attempt() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").max_age(secs(5)).build(&sim, spy)?;
        queue.push(&0).id("a").delay(secs(6)).await?;
        let _workers = start(&sim, &queue, 1, async |job, _| bail!("{}", job.is_last_attempt()));
        let status = queue.wait("a").await?;
        assert!(status.attempts == 1 && status.last_error.unwrap().ends_with(": true"));
        Ok(())
    });
}

#[test]
fn only_rejections_are_snoozed_and_only_on_request() {
    fn error(number: u32) -> anyhow::Error {
        let limited = AcquireError::Limited { retry_after: Some(secs(50)) };
        match number {
            0 => limited.into(),
            1 => anyhow::Error::from(TryAcquireError::Limited { retry_after: None }).context("a"),
            2 => PolicyError::<std::io::Error>::Limited(limited).into(),
            3 => AcquireError::Weight(WeightError::new(9, 1)).into(),
            4 => RetryAfter::new(secs(1), "429").into(),
            _ => anyhow!("down"),
        }
    }
    on_spy(async |sim, spy| {
        let snoozing = builder("snoozing").snooze_when_rejected();
        for (builder, dead) in [(snoozing, 3), (builder("plain"), 6)] {
            let queue = builder.max_attempts(1).build(&sim, spy.clone())?;
            queue.push_all([0, 1, 2, 3, 4, 5].iter().map(|n| queue.push(n).id(n))).await?;
            let _workers = start(&sim, &queue, 1, async |job, _| Err(error(*job)));
            sim.sleep(secs(1)).await;
            assert_eq!(
                (queue.counts().await?.dead, state(&queue, "3").await),
                (dead, JobState::Dead)
            );
            assert_eq!(queue.status("0").await?.due_in > Some(secs(48)), dead == 3);
        }
        Ok(())
    });
}

#[test]
fn the_timeout_is_the_deadline_and_drops_a_hung_handler() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").max_attempts(1).timeout(secs(2)).build(&sim, store)?;
        queue.push(&2).id("queue").await?;
        queue.push(&5).id("own").timeout(secs(5)).await?;
        let _workers = start(&sim, &queue, 2, async |job, sim| {
            assert_eq!(Deadline::current().unwrap().remaining(&sim), secs((*job).into()));
            pending().await
        });
        for (id, timeout) in [("queue", "2s"), ("own", "5s")] {
            let error = queue.wait(id).await?.last_error;
            assert_eq!(error, Some(format!("the attempt timed out after {timeout}")));
        }
        Ok(())
    });
}

fn with_hook(builder: JobQueueBuilder<u32>, notes: &Notes) -> JobQueueBuilder<u32> {
    let notes = notes.clone();
    builder.on_dead(async move |job: FailedJob<u32>| {
        notes.add(format!("{} {:?}: {}", job.id, job.value, job.error));
        match job.id.as_str() {
            "hangs" => pending().await,
            "panics" => panic!("planted"),
            _ => Err("no pager"),
        }
    })
}

#[test]
fn the_hook_runs_before_a_job_dies_and_cannot_keep_it_alive() {
    on_each_store(async |sim, store| {
        let notes = Notes::default();
        let queue =
            with_hook(builder("tests").max_attempts(2), &notes).build(&sim, store.clone())?;
        let _workers = start(&sim, &queue, 1, async |job, _| bail!("{}", job.is_last_attempt()));
        for id in ["fails", "panics", "hangs"] {
            queue.push(&7).id(id).await?;
            sim.sleep(secs(1)).await;
        }
        assert_eq!(state(&queue, "hangs").await, JobState::Running);
        assert_eq!(queue.wait("hangs").await?.state, JobState::Dead);
        assert_eq!(
            notes.all(),
            ["fails", "panics", "hangs"].map(|id| format!("{id} Some(7): true"))
        );

        builder::<String>("tests").build(&sim, store)?.push(&"no number".into()).id("text").await?;
        assert_eq!(queue.wait("text").await?.state, JobState::Dead);
        assert!(notes.all()[3].starts_with("text None: can't decode the job"));
        assert_eq!(queue.counts().await?.dead, 4);
        Ok(())
    });
}

#[test]
fn the_hook_runs_after_a_crash_but_not_forever_if_it_crashes() {
    on_spy(async |sim, spy| {
        let (notes, mut host) = (Notes::default(), Net::new(&sim).host("worker"));
        let builder = with_hook(builder("tests").max_attempts(1).lease(secs(1)), &notes);
        let client = builder.clone().build(&sim, spy.clone())?;
        client.push(&7).id("hangs").await?;
        for _ in 0..6 {
            let queue = builder.clone().build(&host, spy.clone())?;
            host.spawn(async move { queue.run(1, |_| pending::<anyhow::Result<()>>()).await })
                .detach();
            sim.sleep(secs(3)).await;
            host = host.restart();
        }
        assert_eq!((notes.len(), state(&client, "hangs").await), (3, JobState::Dead));
        assert!(notes.all()[0].contains("Some(7): no attempt is left"));
        Ok(())
    });
}

#[test]
fn jobs_in_a_pipeline_have_the_same_features() {
    on_each_store(async |sim, store| {
        let notes = Notes::default();
        let builder = builder("tests").max_attempts(1).cancel_grace(secs(1));
        let queue = with_hook(builder, &notes).build(&sim, store)?;
        queue.push(&0).id("snoozes").await?;
        queue.push(&1).id("sleeps").await?;
        queue.push(&2).id("dies").await?;
        queue.push(&3).id("times out").timeout(secs(2)).await?;
        queue.push(&3).id("cancelled").await?;
        let stage = async |job: Job<u32>| {
            match *job {
                0 if job.age() < secs(3) => return Err(job.snooze(secs(3))).context("busy"),
                0 => {}
                1 => job.sleep("nap", secs(3)).await?,
                2 => bail!(GiveUp::new("no")),
                _ => pending().await,
            }
            Ok(job.set_result(&job.age().as_secs())?)
        };
        let pipeline =
            pipeline::<anyhow::Error>().map_async(Parallel::unordered(5), stage).build()?;
        let (rt, served) = (sim.clone(), queue.clone());
        let _serving = sim.spawn(async move { drop(pipeline.serve(&rt, &served).await) });
        sim.sleep(secs(1)).await;
        assert_eq!(state(&queue, "sleeps").await, JobState::Delayed);
        queue.cancel("cancelled").await?;
        sim.sleep(secs(3)).await;
        assert_eq!(
            (queue.result("snoozes").await?, queue.result("sleeps").await?),
            (Some(3), Some(3))
        );
        assert_eq!(state(&queue, "cancelled").await, JobState::Cancelled);
        assert!(notes.all()[0].starts_with("dies Some(2): "));
        assert_eq!(notes.all()[1..], ["times out Some(3): the attempt timed out after 2s"]);
        assert_eq!((queue.counts().await?.dead, queue.stats().lost), (2, 0));
        Ok(())
    });
}

async fn spawned_jobs_run_steps_and_stop_with_their_run<R: Runtime>(rt: R) {
    let queue: JobQueue<u32> = builder("tests").build(&rt, MemoryStore::new()).unwrap();
    queue.push_all([0, 1, 2].iter().map(|n| queue.push(n).id(n))).await.unwrap();
    let (stop, census) = (CancellationToken::new(), Census::default());
    let hung = census.clone();
    let run = queue.run(3, async move |job: Job<u32>| {
        let value = job.step("double", async |_| anyhow::Ok(*job * 2)).await?;
        job.sleep("nap", ms(2)).await?;
        if *job == 0 {
            let _alive = hung.enter();
            pending::<()>().await;
        }
        job.set_result(&value)
    });
    let watch = async {
        assert_eq!(queue.wait("2").await.unwrap().result().unwrap(), Some(4));
        queue.wait("1").await.unwrap().into_result().unwrap();
        eventually(&rt, "one hangs", || census.now() == 1).await;
        stop.cancel();
    };
    let run = run.spawned().until(&stop).drain_within(ms(5)).into_future();
    let (report, ()) = futures_util::future::join(run, watch).await;
    assert_eq!((report.succeeded, report.given_back, census.now()), (2, 1, 0));
}

on_every_runtime!(seeds = 20; spawned_jobs_run_steps_and_stop_with_their_run);

/// In one task, the first job would block the second forever.
#[test]
fn a_spawned_job_that_blocks_stalls_no_other() {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_time().build();
    runtime.unwrap().block_on(async {
        let rt = mtaio_tokio::Tokio::current().unwrap();
        let queue: JobQueue<u32> = builder("tests").build(&rt, MemoryStore::new()).unwrap();
        queue.push_all([0, 1].iter().map(|n| queue.push(n))).await.unwrap();
        let barrier = Arc::new(Barrier::new(2));
        let run = queue.run(2, async move |_| {
            barrier.wait();
            anyhow::Ok(())
        });
        assert_eq!(run.spawned().until_empty().await.succeeded, 2);
    });
}
