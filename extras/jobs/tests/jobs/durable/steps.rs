//! Durable steps, sleeps and the cursor.

use std::assert_matches;

use anyhow::{bail, ensure};
use futures_util::FutureExt;
use futures_util::future::{select, try_join, try_join_all};
use mtaio::pipeline::Source;
use mtaio::time::Backoff;
use mtaio_jobs::{GiveUp, Job, JobError, JobExt, JobQueue, JobState, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Census, is_soak, ms};

use crate::support::simulated::{on_each_store, on_spy, secs, start, state};
use crate::support::stores::{Notes, builder};

/// A step that records its name when it runs.
async fn noted(job: &Job<u32>, notes: &Notes, name: &str) -> Result<String, JobError> {
    job.step(name, async |_| {
        notes.add(name);
        anyhow::Ok(name.to_uppercase())
    })
    .await
}

#[test]
fn a_dead_job_resumes_after_its_steps_or_starts_over() {
    on_each_store(async |sim, store| {
        let (queue, notes) = (builder("tests").build(&sim, store)?, Notes::default());
        queue.push(&0).id("a").await?;
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 1, async move |job, _| {
            // As a later release might, the second attempt changes the order.
            for name in if job.last_error().is_some() { ["b", "a"] } else { ["a", "b"] } {
                ensure!(noted(&job, &ran, name).await? == name.to_uppercase());
            }
            job.checkpoint(&(job.cursor::<u32>()?.unwrap_or(0) + 1)).await?;
            Ok(job.step("fails", async |_| Err::<(), _>(GiveUp::new("no"))).await?)
        });
        let status = queue.wait("a").await?;
        assert_eq!(status.last_error.as_deref(), Some("the step \"fails\" failed: no"));
        let steps: Vec<_> =
            status.steps.iter().map(|s| (&*s.name, s.value_json.as_deref())).collect();
        assert_eq!(steps, [("a", Some("\"A\"")), ("b", Some("\"B\""))]);
        assert!(queue.retry("a").await?);
        assert_eq!((queue.wait("a").await?.cursor_json.as_deref(), notes.len()), (Some("2"), 2));
        assert!(queue.restart("a").await?);
        assert_eq!((queue.wait("a").await?.cursor_json.as_deref(), notes.len()), (Some("1"), 4));
        Ok(())
    });
}

#[test]
fn mistakes_with_steps_are_errors() {
    on_spy(async |sim, spy| {
        let builder = builder("tests").max_attempts(2).max_steps(2).max_step_bytes(40);
        let (queue, notes) = (builder.build(&sim, spy)?, Notes::default());
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 1, async move |job, _| {
            if *job == 5 && job.last_error().is_some() {
                job.step("a", async |_| anyhow::Ok(1)).await?;
            }
            noted(&job, &ran, "a").await?;
            match *job {
                0 => drop(noted(&job, &ran, "a").await?),
                1 => drop(try_join(noted(&job, &ran, "b"), noted(&job, &ran, "c")).await?),
                2 => job.checkpoint(&"x".repeat(33)).await?,
                3 => job.sleep("", secs(1)).await?,
                4 => drop(job.step("nan", async |_| anyhow::Ok(f64::NAN)).await?),
                _ => bail!("once"),
            }
            Ok(())
        });
        for (value, expected) in (0..).zip([
            "the step name \"a\" was used twice in one attempt",
            "the job already has 2 steps",
            "can't store the cursor: it takes at least 36 bytes, expected 35 or fewer",
            "invalid `step name`: 0 bytes, expected 1 to 200 bytes",
            "can't encode the step \"nan\": JSON has no number NaN",
            "can't decode the step \"a\": invalid type: string",
        ]) {
            let id = queue.push(&value).await?.id;
            let error = queue.wait(&id).await?.last_error.unwrap();
            assert!(error.starts_with(expected), "{error}");
        }
        assert_eq!(notes.all().iter().filter(|name| *name == "a").count(), 6);
        assert!(!notes.all().contains(&"c".to_owned()));
        Ok(())
    });
}

#[test]
fn only_a_new_step_or_cursor_resets_attempts_and_backoff() {
    on_each_store(async |sim, store| {
        let builder = builder("tests").max_attempts(2).backoff(Backoff::exponential(secs(1)));
        let (queue, notes) = (builder.build(&sim, store)?, Notes::default());
        queue.push(&0).id("a").await?;
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 1, async move |job, _| {
            let (age, was_last) = (job.age().as_secs(), job.is_last_attempt());
            job.step(&age.min(1).to_string(), async |_| anyhow::Ok(())).await?;
            job.checkpoint(&(age >= 2)).await?;
            job.set_progress(age as f64 / 10.0);
            ran.add(format!("{age} {was_last} {}", job.is_last_attempt()));
            bail!("again")
        });
        assert_eq!(queue.wait("a").await?.state, JobState::Dead);
        assert_eq!(notes.all(), ["0 false false", "1 true false", "2 true false", "3 true true"]);
        Ok(())
    });
}

#[test]
fn a_sleep_frees_the_worker_and_keeps_the_key_after_running_steps_have_finished() {
    on_each_store(async |sim, store| {
        let (queue, notes) =
            (builder("tests").max_attempts(1).build(&sim, store)?, Notes::default());
        queue.push(&0).id("sleeps").key("k").await?;
        queue.push(&1).id("same key").key("k").await?;
        queue.push(&1).id("other").await?;
        let (ran, began) = (notes.clone(), sim.wall_clock());
        let _workers = start(&sim, &queue, 1, async move |job, sim| {
            if *job == 0 {
                let steps = async {
                    job.step("slow", |_| sim.sleep(secs(2)).map(anyhow::Ok)).await?;
                    noted(&job, &ran, "second").await
                };
                try_join(job.sleep("nap", secs(60)), steps).await?;
            }
            ran.add(format!("{} at {}", job.id(), job.age().as_secs()));
            Ok(())
        });
        sim.sleep(secs(30)).await;
        let status = queue.status("sleeps").await?;
        assert_eq!((status.state, status.steps.len()), (JobState::Delayed, 3));
        assert_eq!(
            status.steps[0].wakes_at.unwrap().duration_since(began)?.as_secs_f32().round(),
            60.0
        );
        queue.wait("same key").await?.into_result()?;
        assert_eq!(notes.all(), ["second", "other at 2", "sleeps at 60", "same key at 60"]);
        Ok(())
    });
}

#[test]
fn a_dropped_sleep_does_not_suspend_the_job() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").build(&sim, spy)?;
        queue.push(&0).id("a").await?;
        let _workers = start(&sim, &queue, 1, async |job, sim| {
            let step = job.step("slow", |_| sim.sleep(secs(1)).map(anyhow::Ok));
            drop(select(job.sleep("nap", secs(600)), step).await);
            sim.sleep(secs(1)).await;
            Ok(())
        });
        sim.sleep(secs(3)).await;
        assert_eq!((state(&queue, "a").await, queue.stats().snoozed), (JobState::Succeeded, 0));
        Ok(())
    });
}

#[test]
fn a_sleep_inside_a_step_ends_at_its_wake_time() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").build(&sim, spy)?;
        queue.push(&0).await?;
        let run =
            queue.run(1, async |job: Job<u32>| job.step("a", |_| job.sleep("b", secs(9))).await);
        assert_eq!(
            (run.until_empty().await.succeeded, sim.now().as_nanos() / 1_000_000_000),
            (1, 9)
        );
        Ok(())
    });
}

#[test]
fn a_step_costs_one_write_and_concurrent_steps_share_it() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").build(&sim, spy.clone())?;
        queue.push_all([0; 4].iter().map(|value| queue.push(value))).await?;
        let run = queue.run(4, async |job: Job<u32>| {
            try_join_all(["a", "b", "c"].map(|name| job.step(name, async |_| anyhow::Ok(0))))
                .await?;
            job.step("d", async |_| anyhow::Ok(0)).await.map(drop)
        });
        assert_eq!(run.until_empty().await.succeeded, 4);
        let writes = spy.step_writes();
        assert!(writes.iter().sum::<usize>() == 16 && writes.len() <= 4, "{writes:?}");
        Ok(())
    });
}

#[test]
fn an_attempt_that_lost_its_job_cannot_store_a_step_or_carry_on() {
    on_each_store(async |sim, store| {
        let (queue, notes) = (builder("tests").build(&sim, store)?, Notes::default());
        queue.push(&0).id("a").await?;
        let (ran, same) = (notes.clone(), queue.clone());
        let workers = start(&sim, &queue, 1, async move |job, _| {
            let _ignored = job.step("remove", |_| same.remove("a")).await;
            ran.add("carried on");
            Ok(())
        });
        sim.sleep(ms(10)).await;
        assert_eq!((notes.len(), queue.stats().lost), (0, 1));
        drop(workers);
        sim.sleep(ms(10)).await;

        queue.push(&0).id("b").await?;
        let (stale, receipt) = queue.take().await?.unwrap();
        drop(receipt);
        let (current, _receipt) = queue.take().await?.unwrap();
        assert_matches!(stale.checkpoint(&1).await, Err(JobError::AttemptOver));
        assert!(stale.is_cancelled() && !current.is_cancelled());
        assert_eq!(queue.status("b").await?.cursor_json, None);
        Ok(())
    });
}

#[test]
fn a_write_is_retried_for_a_while_without_running_the_step_again() {
    on_spy(async |sim, spy| {
        let queue = builder("tests").max_attempts(1).build(&sim, spy.clone())?;
        let notes = Notes::default();
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 1, async move |job, _| {
            Ok(noted(&job, &ran, "a").await.map(drop)?)
        });
        for (id, outage, expected) in
            [("short", 10, JobState::Succeeded), ("long", 40, JobState::Dead)]
        {
            spy.calls().is_full = true;
            queue.push(&0).id(id).await?;
            sim.sleep(secs(outage)).await;
            spy.calls().is_full = false;
            assert_eq!(queue.wait(id).await?.state, expected);
        }
        assert!(queue.status("long").await?.last_error.unwrap().starts_with("no space left"));
        assert_eq!(notes.len(), 2);
        Ok(())
    });
}

/// The first value follows from docs/internals/formats.md, and must never change.
#[test]
fn the_idempotency_key_of_a_step_is_stable_and_unique() {
    let keys = Sim::run(0, |sim| async move {
        let (store, keys) = (MemoryStore::new(), Notes::default());
        for (name, id, step) in
            [("q", "a", "s"), ("q", "b", "s"), ("r", "a", "s"), ("q", "a", "s"), ("s", "\n", "\0é")]
        {
            let builder = JobQueue::builder(name).remember(secs(0), 0).max_attempts(2);
            let queue = builder.build(&sim, store.clone()).unwrap();
            queue.push(&0).id(id).await.unwrap();
            let run = queue.run(1, async |job: Job<u32>| {
                job.step(step, async |step| {
                    keys.add(step.idempotency_key());
                    if job.attempt() == 1 { Err("once") } else { Ok(()) }
                })
                .await
            });
            assert_eq!(run.until_empty().await.succeeded, 1);
        }
        keys.all()
    });
    assert_eq!(keys[0], "4736eb79-44ef-533d-b562-e0cad2d1f9bf");
    assert!(keys.chunks(2).all(|pair| pair[0] == pair[1] && pair[0].len() == 36));
    assert_eq!(keys.iter().collect::<std::collections::BTreeSet<_>>().len(), 5);
}

#[test]
fn sleeping_jobs_hold_no_worker_and_no_handler() {
    let jobs = if is_soak() { 100_000 } else { 1_000 };
    Sim::run(0, |sim| async move {
        let queue: JobQueue<u32> = builder("tests").build(&sim, MemoryStore::new()).unwrap();
        queue.push_all((0..jobs).map(|_| queue.push(&0))).await.unwrap();
        let census = Census::default();
        let work = async |job: Job<u32>| {
            let _alive = census.enter();
            job.sleep("nap", secs(600)).await
        };
        assert_eq!(queue.run(32, work).until_idle().await.snoozed, jobs);
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.delayed, counts.running, census.now()), (jobs, 0, 0));
        assert_eq!(queue.run(32, work).until_empty().await.succeeded, jobs);
        assert!(census.most() <= 32);
    });
}
