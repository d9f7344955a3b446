//! `wait_out_outages`.

mod simulated;
mod sockets;

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use mtaio::limit::TryAcquireError;
use mtaio::pipeline::pipeline;
use mtaio::time::{Backoff, timeout};
use mtaio_jobs::{
    FileStore, GiveUp, Job, JobExt, JobKind, JobQueue, JobQueueBuilder, JobState, Jobs, MemoryDisk,
    MemoryStore, Priority, RetryAfter,
};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{TempDir, first_seeds};
use tracing::Level;

use self::simulated::{CALL_TIME, Connect, DAY, Fleet, OTHER, SECOND, VENDOR, waiting};
use crate::support::proxy::Proxy;
use crate::support::simulated::{Store, secs, start, state};

const HOUR: Duration = Duration::from_hours(1);

fn simulate(seed: u64, scenario: impl AsyncFnOnce(&Sim) -> Result<()>) {
    let explore = Explore::new().allow_leaks().max_time(3 * DAY);
    explore.run_seed(seed, async |sim| scenario(&sim).await.unwrap()).unwrap();
}

/// Runs a scenario with many seeds in memory, and once on a file.
fn with_seeds(seeds: u64, scenario: impl AsyncFn(&Sim, Connect<'_>) -> Result<()>) {
    let in_memory = first_seeds(seeds).map(|seed| (seed, Arc::new(MemoryStore::new()) as Store));
    let file: Store = Arc::new(FileStore::open_on(&MemoryDisk::new()).unwrap());
    for (seed, store) in in_memory.chain([(seeds, file)]) {
        simulate(seed, async |sim| scenario(sim, &|| Arc::clone(&store)).await);
    }
}

fn check_backlog(store: &Store, seed: u64, outage: Duration, jobs: usize) {
    simulate(seed, async |sim| {
        let connect = || Arc::clone(store);
        simulated::a_backlog_resumes_within_30_s_and_delays_no_other_group(
            sim, &connect, outage, jobs,
        )
        .await
    });
}

#[test]
fn a_backlog_resumes_within_30_s_after_an_hour() {
    for seed in first_seeds(2) {
        check_backlog(&(Arc::new(MemoryStore::new()) as Store), seed, HOUR, 20);
    }
}

#[test]
fn no_job_dies_in_an_outage_of_eight_hours() {
    for seed in first_seeds(2) {
        check_backlog(&(Arc::new(MemoryStore::new()) as Store), seed, 8 * HOUR, 3);
    }
}

/// The outage is short, because each retry commits to the file.
#[test]
fn a_backlog_in_a_file_resumes_within_30_s() {
    let file: Store = Arc::new(FileStore::open_on(&MemoryDisk::new()).unwrap());
    check_backlog(&file, 0, secs(120), 20);
}

#[test]
fn an_instance_that_can_reach_nothing_stalls_no_other() {
    with_seeds(4, async |sim, connect| {
        simulated::an_instance_that_can_reach_nothing_stalls_no_other(sim, connect).await
    });
}

#[test]
fn a_poison_job_dies_among_healthy_jobs() {
    with_seeds(10, async |sim, connect| {
        let fleet = Fleet::start(sim, connect, &waiting(), 2)?;
        fleet.queue.push(&true).id("poison").group(VENDOR).await?;
        let mut healthy = 0;
        while fleet.queue.status("poison").await?.state != JobState::Dead {
            fleet.push(VENDOR, 1).await?;
            healthy += 1;
            sim.sleep(secs(600)).await;
        }

        let job = fleet.queue.status("poison").await?;
        println!("it died after {:?} and {} calls", job.age, fleet.world().failed_calls);
        assert!(job.attempts == 20 && job.age < Some(12 * HOUR), "{job:?}");
        assert_eq!(fleet.world().done, healthy);
        Ok(())
    });
}

#[test]
fn a_large_backlog_spares_the_store_and_even_groups_of_a_lower_priority() {
    simulate(0, async |sim| {
        let store = Proxy::new(MemoryStore::new());
        store.state().take_delay = Duration::from_millis(2);
        let fleet = Fleet::start(sim, &|| Arc::new(store.clone()), &waiting(), 1)?;
        fleet.world().is_down = true;
        let queue = &fleet.queue;
        let urgent = |_| queue.push(&false).group(VENDOR).priority(Priority::High).delay(HOUR);
        queue.push_all((0..8_000).map(urgent)).await?;
        sim.sleep(HOUR + secs(20)).await;

        fleet.world().attempts = 0;
        store.state().takes = 0;
        for _ in 0..20 {
            fleet.push(OTHER, 1).await?;
            sim.sleep(SECOND + Duration::from_millis(10)).await;
        }
        let (attempts, takes) = (fleet.world().attempts, store.state().takes);
        assert!(attempts < 20 * 250 && takes < 20 * 40, "{attempts} attempts, {takes} takes");
        let ages = fleet.world().other_ages.clone();
        assert!(ages.len() == 20 && ages.iter().all(|age| *age < 3 * CALL_TIME), "{ages:?}");

        // With 16 concurrent calls, they take 50 s.
        let took = fleet.recover(8_000).await?;
        assert!(took < secs(100), "{took:?}");
        Ok(())
    });
}

/// Fails if it is true.
#[derive(serde::Serialize, serde::Deserialize)]
struct Call(bool);

impl JobKind for Call {
    const NAME: &str = "call";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.wait_out_outages(DAY)
    }
}

#[test]
fn a_pool_that_only_fails_hesitates_briefly_until_its_next_success() {
    async fn call(job: Job<Call>, starts: Arc<Mutex<Vec<u128>>>) -> Result<()> {
        if job.0 {
            return Err(RetryAfter::new(HOUR, "down").into());
        }
        starts.lock().unwrap().push(job.age().as_millis());
        Ok(())
    }

    simulate(0, async |sim| {
        let jobs = Jobs::builder(sim, MemoryStore::new()).register(call).build()?;
        let starts = Arc::<Mutex<Vec<u128>>>::default();
        let _workers = sim.spawn(jobs.workers(4, Arc::clone(&starts)).into_future());
        for (errors, delay) in [(2, 0), (3, 0), (0, 0), (3, 200), (0, 200)] {
            for _ in 0..errors {
                jobs.push(&Call(true)).group(VENDOR).await?;
            }
            sim.sleep(SECOND).await;
            jobs.push(&Call(false)).group(OTHER).delay(Duration::from_millis(delay)).await?;
            sim.sleep(SECOND).await;
        }
        assert_eq!(*starts.lock().unwrap(), [0, 50, 0, 250, 200]);
        Ok(())
    });
}

fn twice() -> JobQueueBuilder<u32> {
    let builder = JobQueue::builder("calls").backoff(Backoff::constant(SECOND));
    builder.wait_out_outages(HOUR).max_attempts(2)
}

#[test]
fn only_returned_errors_are_blamed_on_an_outage() {
    simulate(0, async |sim| {
        let builder = twice().timeout(SECOND).max_result_size(1);
        let queue = builder.build(sim, MemoryStore::new())?;
        queue.push_all([0, 1, 2, 3, 4, 5].iter().map(|n| queue.push(n).id(n))).await?;
        let _workers = start(sim, &queue, 6, async |job, _| match *job {
            0 => bail!("down"),
            1 => Err(TryAcquireError::Limited { retry_after: None }.into()),
            2 => Err(GiveUp::new("invalid").into()),
            3 => panic!("planted"),
            4 => pending().await,
            _ => Ok(job.set_result("too large")?),
        });
        sim.sleep(secs(60)).await;

        let mut dead: Vec<_> = queue.dead(0, 9).await?.into_iter().map(|job| job.id).collect();
        dead.sort();
        assert_eq!(dead, ["2", "3", "4", "5"]);
        let stats = queue.stats();
        assert!(stats.failed > 10 && stats.snoozed == 0, "{stats:?}");
        Ok(())
    });
}

#[test]
fn a_pipeline_waits_out_an_outage_but_not_a_panic() {
    simulate(0, async |sim| {
        let queue = twice().build(sim, MemoryStore::new())?;
        queue.push_all([0, 1].iter().map(|n| queue.push(n).id(n))).await?;
        let stage = async |job: Job<u32>| {
            assert_eq!(*job, 0, "planted");
            Err::<(), _>("down".to_owned())
        };
        let stages = pipeline::<String>().then(stage).build()?;
        for _ in 0..30 {
            // A panic may end the pipeline.
            let _ = timeout(sim, secs(2), stages.serve(sim, &queue).into_future()).await;
        }

        assert_ne!(state(&queue, "0").await, JobState::Dead);
        assert_eq!(state(&queue, "1").await, JobState::Dead);
        Ok(())
    });
}

#[test]
fn the_wait_ends_at_max_age_with_the_cause_and_is_logged_rarely() {
    let log = Recorder::new(|metadata| *metadata.level() == Level::WARN);
    let _guard = set_subscriber(log.clone());
    simulate(0, async |sim| {
        let queue = twice().wait_out_outages(secs(100)).build(sim, MemoryStore::new())?;
        queue.push_all([0; 20].iter().map(|n| queue.push(n).group("acme"))).await?;
        let _workers = start(sim, &queue, 4, async |job, _| {
            let rejection = TryAcquireError::Limited { retry_after: None };
            Err(if job.age() < secs(5) { anyhow!("status 503") } else { rejection.into() })
        });

        sim.sleep(secs(99)).await;
        assert_eq!(queue.counts().await?.dead, 0);
        sim.sleep(secs(17)).await;
        let dead = queue.dead(0, 100).await?;
        assert_eq!(dead.len(), 20);
        let error = &dead[0].error;
        assert!(error.starts_with("the job has reached its `max_age` of 100s: "), "{error}");
        assert!(error.ends_with("; the group's last failure: status 503"), "{error}");
        Ok(())
    });

    let lines: Vec<_> = log.events().iter().map(|event| event.line("")).collect();
    assert!((5..=12).contains(&lines.len()), "{lines:#?}");
    assert!(lines.iter().all(|line| line.contains("acme") && line.contains("503")), "{lines:#?}");
}

#[test]
fn a_longer_retry_after_is_honored_up_to_its_limit() {
    simulate(0, async |sim| {
        let queue = twice().max_retry_after(secs(300)).build(sim, MemoryStore::new())?;
        queue.push_all([100, 900].iter().map(|n| queue.push(n).id(n))).await?;
        let _workers =
            start(
                sim,
                &queue,
                2,
                async |job, _| Err(RetryAfter::new(SECOND * *job, "busy").into()),
            );
        sim.sleep(SECOND / 2).await;

        for (id, seconds) in [("100", 99), ("900", 299)] {
            let job = queue.status(id).await?;
            assert_eq!((job.attempts, job.due_in.unwrap().as_secs()), (0, seconds));
        }
        Ok(())
    });
}

/// Such suspects are postponed too, and run their last attempts one at a time.
#[test]
fn jobs_that_wait_on_their_last_attempt_are_not_suspected_of_a_crash() {
    simulate(0, async |sim| {
        let queue = twice().build(sim, MemoryStore::new())?;
        queue.push_all([0; 8].iter().map(|n| queue.push(n))).await?;
        let _workers = start(sim, &queue, 8, async |job, sim| {
            assert_ne!(job.attempt(), 1, "planted");
            sim.sleep(secs(if job.age() < secs(5) { 0 } else { 600 })).await;
            bail!("down")
        });

        sim.sleep(secs(60)).await;
        assert_eq!(queue.counts().await?.running, 8);
        Ok(())
    });
}

#[test]
fn an_undo_waits_until_max_age_and_then_uses_its_attempts() {
    simulate(0, async |sim| {
        let undo = async |_: Job<u32>| Err::<(), _>(anyhow!("down"));
        let builder = twice().wait_out_outages(secs(100)).on_cancel(undo);
        let queue = builder.build(sim, MemoryStore::new())?;
        queue.push(&0).id("order").await?;
        let _workers = start(sim, &queue, 1, async |job, _| {
            job.step("charge", async |_| anyhow::Ok(())).await?;
            bail!("down")
        });
        sim.sleep(secs(10)).await;
        queue.cancel("order").await?;

        sim.sleep(secs(89)).await;
        assert_ne!(state(&queue, "order").await, JobState::Dead);
        sim.sleep(secs(20)).await;
        let job = queue.status("order").await?;
        assert_eq!((job.state, job.attempts, job.is_cancelling), (JobState::Dead, 2, true));
        Ok(())
    });
}

async fn only_the_poison_job_dies_behind_a_socket<R: Runtime>(rt: R) {
    let folder = TempDir::new();
    let store = FileStore::open(folder.join("jobs.db")).unwrap();
    sockets::only_the_poison_job_dies(rt, store).await.unwrap();
}

mtaio_test::on_every_real_runtime!(only_the_poison_job_dies_behind_a_socket);
