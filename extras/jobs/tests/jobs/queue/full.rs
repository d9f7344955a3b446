//! A queue that has reached its limit of ids or results evicts what is closest to expiry.

use anyhow::Result;
use mtaio_jobs::{JobExt, JobQueue, JobQueueBuilder, JobState, MemoryStore, Overlap, RunReport};
use mtaio_runtime::{RuntimeExt, Task};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};

use crate::support::simulated::{secs, start};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const REMEDIES: &str =
    "raise that limit, or give the job a kind of its own, or an id if it has none";
/// The size of each result, as JSON.
const RESULT_SIZE: usize = 100;

/// A queue and its worker, which stores a result for each job.
struct Served {
    queue: JobQueue<u32>,
    _worker: Task<RunReport>,
}

impl Served {
    fn new(sim: &Sim, store: &MemoryStore, builder: JobQueueBuilder<u32>) -> Result<Self> {
        let queue = builder.max_result_size(RESULT_SIZE).build(sim, store.clone())?;
        let _worker =
            start(sim, &queue, 1, async |job, _| Ok(job.set_result(&"x".repeat(RESULT_SIZE - 2))?));
        Ok(Self { queue, _worker })
    }

    /// Pushes a job, and reads its result.
    async fn call(&self, id: Option<&str>) -> Result<()> {
        let receipt = match id {
            Some(id) => self.queue.push(&0).id(id).await?,
            None => self.queue.push(&0).await?,
        };
        let result = self.queue.wait(&receipt.id).await?.into_result()?.result::<String>()?;
        assert!(result.is_some());
        Ok(())
    }

    async fn fill(&self, prefix: &str, ids: u32) -> Result<()> {
        for id in 0..ids {
            self.call(Some(&format!("{prefix} {id}"))).await?;
        }
        Ok(())
    }

    /// Pushes one id five times, and returns how often it ran.
    async fn runs_of(&self, id: &str) -> Result<u32> {
        let mut runs = 0;
        for _ in 0..5 {
            runs += u32::from(self.queue.push(&0).id(id).await?.is_new);
            assert_ne!(self.queue.wait(id).await?.state, JobState::Dead);
        }
        Ok(runs)
    }
}

fn remembering(days: u64, max_ids: u64) -> JobQueueBuilder<u32> {
    JobQueue::builder("reports").remember(secs(days * DAY), max_ids)
}

fn keeping_results(name: &str, results: u64) -> JobQueueBuilder<u32> {
    JobQueue::builder(name).max_result_bytes(results * RESULT_SIZE as u64)
}

#[test]
fn a_result_that_a_schedule_leaves_no_room_for_names_the_limit_and_remedies_that_work() {
    Sim::run(0, async |sim| {
        let store = MemoryStore::new();
        let full = Served::new(&sim, &store, keeping_results("reports", 28))?;
        let schedule =
            full.queue.schedule("0 * * * *", "hourly", |_| 0).overlap(Overlap::Skip).start()?;
        sim.sleep(secs(30 * HOUR + 60)).await;

        let limit = "the result was evicted because the queue has reached `max_result_bytes`";
        assert_eq!(full.call(None).await.unwrap_err().to_string(), format!("{limit}: {REMEDIES}"));

        full.call(Some("given")).await?;
        Served::new(&sim, &store, keeping_results("on demand", 28))?.call(None).await?;

        // A run is kept for 49 hours, so this limit is never reached.
        drop((schedule, full));
        let raised = Served::new(&sim, &store, keeping_results("reports", 60))?;
        let _schedule =
            raised.queue.schedule("0 * * * *", "hourly", |_| 0).overlap(Overlap::Skip).start()?;
        raised.call(None).await?;
        sim.sleep(secs(36 * HOUR)).await;
        raised.call(None).await
    })
    .unwrap();
}

#[test]
fn a_job_that_is_forgotten_as_it_ends_names_the_limit_and_remedies_that_work() {
    Sim::run(0, async |sim| {
        let store = MemoryStore::new();
        let full = Served::new(&sim, &store, remembering(1, 50))?;
        full.fill("old", 50).await?;
        sim.sleep(secs(60)).await;

        let error = full.call(None).await.unwrap_err().to_string();
        assert!(error.ends_with(&format!("`max_ids` of `remember`: {REMEDIES}")), "{error}");
        assert!(!error.contains("has not succeeded"), "{error}");

        full.call(Some("given")).await?;
        let own_kind = JobQueue::builder("on demand").remember(secs(DAY), 50);
        Served::new(&sim, &store, own_kind)?.call(None).await?;
        drop(full);
        Served::new(&sim, &store, remembering(1, 60))?.call(None).await
    })
    .unwrap();
}

#[test]
fn a_shorter_window_deduplicates_only_if_the_limit_leaves_room_for_it() {
    let runs_with = |max_ids| {
        Sim::run(0, async |sim| {
            let store = MemoryStore::new();
            Served::new(&sim, &store, remembering(7, 50))?.fill("old", 50).await?;

            let lowered = Served::new(&sim, &store, remembering(1, max_ids))?;
            lowered.fill("new", max_ids as u32 - 50).await?;
            sim.sleep(secs(60)).await;
            lowered.runs_of("order").await
        })
        .unwrap()
    };
    assert_eq!(runs_with(50), 5);
    assert_eq!(runs_with(60), 1);
}

#[test]
fn a_queue_at_its_limit_of_ids_warns_once_an_hour() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |sim| {
        let store = MemoryStore::new();
        let forgetful = JobQueue::builder("forgetful").remember(secs(DAY), 0);
        assert_eq!(Served::new(&sim, &store, forgetful)?.runs_of("order").await?, 5);
        let served = Served::new(&sim, &store, remembering(1, 5))?;
        served.fill("first", 4).await?;
        sim.sleep(secs(60)).await;
        assert_eq!(log.events().len(), 0);

        served.fill("second", 20).await?;
        sim.sleep(secs(HOUR - 60)).await;
        assert_eq!(log.events().len(), 1);
        sim.sleep(secs(120)).await;
        anyhow::Ok(())
    })
    .unwrap();

    let lines: Vec<_> = log.events().iter().map(|event| event.line("")).collect();
    let ending = r#"raise `max_ids` of `remember` queue="reports" max_ids=5"#;
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines.iter().all(|line| line.ends_with(ending)), "{lines:?}");
}
