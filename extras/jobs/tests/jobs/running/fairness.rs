//! Groups and priorities, as workers see them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::limit::Rate;
use mtaio::monitor::Registry;
use mtaio_jobs::{GiveUp, JobExt, JobQueue, JobState, MemoryStore, Priority};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Census, is_soak, ms};

use crate::support::simulated::{on_each_store, secs, start, state};
use crate::support::stores::{Notes, builder};

fn once(scenario: impl AsyncFnOnce(Sim) -> anyhow::Result<()>) {
    Explore::new().allow_leaks().run_seed(0, |sim| scenario(sim)).unwrap().unwrap();
}

#[test]
fn a_small_tenant_gets_the_next_free_worker_or_starts_immediately() {
    let backlog = if is_soak() { 100_000 } else { 2_000 };
    for (cap, starts_after) in [(32, 7), (31, 0)] {
        once(async |sim| {
            let builder = builder("tests");
            let builder = if cap < 32 { builder.max_running_per_group(cap) } else { builder };
            let queue = builder.build(&sim, MemoryStore::new())?;
            queue.push_all((0..backlog).map(|_| queue.push(&0).group("A"))).await?;
            let _workers = start(&sim, &queue, 32, async |job, sim| {
                job.set_result(&job.age().as_secs_f64().round())?;
                sim.sleep(secs(10)).await;
                Ok(())
            });
            sim.sleep(secs(23)).await;
            assert_eq!(queue.group("A").counts().await?.running, cap);
            queue.push(&0).id("b").group("B").await?;
            assert_eq!(queue.wait("b").await?.result()?, Some(f64::from(starts_after)));
            Ok(())
        });
    }
}

#[test]
fn ten_busy_tenants_hold_a_tenth_of_the_workers_each() {
    once(async |sim| {
        let queue = builder("tests").build(&sim, MemoryStore::new())?;
        let lengths: [u32; 10] = [100, 200, 300, 500, 1_000, 2_000, 3_000, 5_000, 7_000, 10_000];
        for length in &lengths {
            queue.push_all((0..160_000 / length).map(|_| queue.push(length).group(length))).await?;
        }
        let _workers = start(&sim, &queue, 32, async |job, sim| {
            sim.sleep(ms((*job).into())).await;
            Ok(())
        });
        let mut held = [0; 10];
        for _ in 0..100 {
            sim.sleep(ms(301)).await;
            for (held, length) in held.iter_mut().zip(lengths) {
                *held += queue.group(length).counts().await?.running;
            }
        }
        // A tenth of 32 workers, over 100 samples, is 320.
        assert!(held.iter().all(|held| (280..=400).contains(held)), "{held:?}");
        Ok(())
    });
}

#[test]
fn caps_hold_over_instances() {
    on_each_store(async |sim, store| {
        let builder = builder("tests").max_running(3).max_running_per_group(2);
        let queue: JobQueue<u32> = builder.clone().build(&sim, store.clone())?;
        queue.push_all([0, 0, 0, 0, 0, 0, 1, 1].iter().map(|n| queue.push(n).group(n))).await?;
        let (all, group) = (Census::default(), Census::default());
        let _workers = [queue.clone(), builder.build(&sim, store)?].map(|queue| {
            let (all, group) = (all.clone(), group.clone());
            start(&sim, &queue, 4, async move |job, sim| {
                let _alive = (all.enter(), (job.group() == Some("0")).then(|| group.enter()));
                sim.sleep(secs(1)).await;
                Ok(())
            })
        });
        sim.sleep(ms(4_500)).await;
        assert_eq!((all.most(), group.most(), queue.counts().await?.jobs()), (3, 2, 0));
        Ok(())
    });
}

#[test]
fn a_group_can_be_paused_throttled_and_cancelled() {
    on_each_store(async |sim, store| {
        let builder = builder("tests").rate_per_group(Rate::per_second(1)?).burst_per_group(2);
        let (queue, notes) = (builder.build(&sim, store)?, Notes::default());
        assert!(
            queue.group("paused").pause().await? && queue.group("429").pause_for(secs(5)).await?
        );
        let groups = ["rate", "rate", "rate", "rate", "429", "paused", "paused"];
        queue.push_all(groups.map(|group| queue.push(&0).group(group))).await?;
        assert_eq!(queue.busiest_groups(1).await?[0].name, "rate");
        assert_eq!(queue.blocked_groups(9).await?.len(), 2);
        let (registry, watched) = (Registry::new(), queue.clone());
        registry.watch("tests", move || watched.stats())?;
        let metrics = registry.gather().to_prometheus();
        assert!(metrics.contains("mtaio_jobs_blocked_groups{name=\"tests\"} 2"), "{metrics}");
        let ran = notes.clone();
        let _workers = start(&sim, &queue, 9, async move |job, _| {
            ran.add(format!("{} {}", job.group().unwrap(), job.age().as_secs_f64().round()));
            Ok(())
        });
        sim.sleep(secs(9)).await;
        assert_eq!(notes.all(), ["rate 0", "rate 0", "rate 1", "rate 2", "429 5"]);
        assert_eq!(queue.group("paused").cancel_all().await?, 2);
        assert!(queue.group("paused").resume().await?);
        assert_eq!(queue.counts().await?.jobs(), 0);
        assert!(queue.group("").pause().await.unwrap_err().to_string().contains("invalid `group`"));
        Ok(())
    });
}

#[test]
fn cancel_all_covers_many_pages_and_only_its_group() {
    once(async |sim| {
        let queue: JobQueue<u32> = builder("tests").build(&sim, MemoryStore::new())?;
        queue.push_all((0..2_400).map(|n| queue.push(&0).group(n % 8 == 0))).await?;
        assert_eq!(queue.group(false).cancel_all().await?, 2_100);
        assert_eq!(queue.counts().await?.jobs(), 300);
        Ok(())
    });
}

#[test]
fn a_full_group_rejects_only_its_own_pushes() {
    on_each_store(async |sim, store| {
        let builder = builder("tests").max_dead(1).max_dead_per_group(1).max_jobs_per_group(1);
        let queue: JobQueue<u32> = builder.build(&sim, store)?;
        queue.push(&0).group("dead").await?;
        queue
            .run(1, async |_| Err::<(), _>(GiveUp::new("no")))
            .until_empty()
            .await
            .into_result()?;
        queue.push(&0).group("full").await?;
        for group in ["dead", "full"] {
            assert!(queue.push(&0).group(group).await.unwrap_err().is_full());
        }
        assert!(queue.push(&0).group("other").await?.is_new);
        Ok(())
    });
}

#[test]
fn a_higher_priority_goes_first_but_starves_no_other() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").max_priority_wait(secs(5)).build(&sim, store)?;
        queue.push(&0).id("low").priority(Priority::Low).await?;
        queue.push_all((0..20).map(|_| queue.push(&0).priority(Priority::High))).await?;
        let urgent = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&urgent);
        let _workers = start(&sim, &queue, 1, async move |job, sim| {
            counted.fetch_add((job.priority() == Priority::High).into(), Ordering::Relaxed);
            sim.sleep(secs(1)).await;
            Ok(())
        });
        let began = sim.now();
        sim.sleep(ms(4_500)).await;
        assert_eq!(state(&queue, "low").await, JobState::Waiting);
        queue.wait("low").await?.into_result()?;
        assert!(sim.now() - began < secs(8) && urgent.load(Ordering::Relaxed) >= 5);
        Ok(())
    });
}

#[test]
fn a_worker_that_waited_for_a_slot_learns_when_the_next_job_is_due() {
    on_each_store(async |sim, store| {
        let queue = builder("tests").max_running(1).build(&sim, store)?;
        queue.push(&0).await?;
        queue.push(&1).id("later").delay(secs(2)).await?;
        let stop = mtaio::CancellationToken::new();
        let leaving = queue.run(1, async |_| {
            stop.cancel();
            sim.sleep(ms(500)).await;
            let staying = start(&sim, &queue, 1, async |_, _| Ok(()));
            sim.sleep(ms(500)).await;
            staying.detach();
            anyhow::Ok(())
        });
        assert_eq!(leaving.until(&stop).await.succeeded, 1);
        sim.sleep(secs(2)).await;
        assert_eq!(state(&queue, "later").await, JobState::Succeeded);
        Ok(())
    });
}
