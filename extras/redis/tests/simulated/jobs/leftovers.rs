//! Nothing sweeps a queue, so each call has to delete all that belongs to a job or an id that it removes.

use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::store::{
    Command, End, Ended, JobStore, NewJob, QueueInfo, Replace, Started, StoredStep, Update,
};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::{Explore, Sim};

use super::World;
use super::formats::{info, keys};
use super::plain::stored;
use super::process::{HOUR, ids, start};
use super::substitute::Substitute;

const SECOND: Duration = Duration::from_secs(1);
const IDS: [&str; 5] = ["a", "b", "c", "d", "e"];
const CALLS: u32 = 150;

fn pick<T: Clone>(sim: &Sim, choices: &[T]) -> T {
    choices[sim.entropy() as usize % choices.len()].clone()
}

/// Makes random calls on a queue with tight limits.
struct Caller<'a> {
    sim: &'a Sim,
    store: RedisJobs,
    queue: JobQueue<String>,
    info: QueueInfo,
    running: Vec<Started>,
    /// Without it, the queue stays in format 1.
    uses_format_2: bool,
}

impl Caller<'_> {
    async fn call(&mut self) {
        let id = pick(self.sim, &IDS);
        match self.sim.entropy() % 14 {
            0..=2 => self.push(id).await,
            3..=5 => {
                let taken = self.store.take(&self.info, Vec::new(), 2).await.unwrap();
                self.running.extend(taken.jobs);
            }
            6..=9 => self.end_attempt().await,
            10 => _ = self.queue.remove(id).await.unwrap(),
            11 => _ = self.queue.retry(id).await.unwrap(),
            12 => self.control(id).await,
            _ => self.sim.sleep(pick(self.sim, &[1, 3, 12]) * SECOND).await,
        }
    }

    async fn push(&self, id: &str) {
        let mut job = NewJob::new(id, id);
        job.key = pick(self.sim, &[None, None, Some("key".into())]);
        job.remember = pick(self.sim, &[0, 2, 20]) * SECOND;
        job.delay = pick(self.sim, &[0, 0, 2]) * SECOND;
        if self.uses_format_2 {
            job.replace = pick(self.sim, &[None, Some(Replace::default())]);
            job.group = pick(self.sim, &[None, Some("ada".into())]);
        }
        self.store.push(&self.info, job).await.unwrap();
    }

    async fn end_attempt(&mut self) {
        let Some(job) = self.running.pop() else { return };
        if self.uses_format_2 && pick(self.sim, &[false, true]) {
            let mut update = Update::new(start(&job));
            update.steps.push(StoredStep::new("charge", "7"));
            self.store.update(&self.info, vec![update]).await.unwrap();
        }

        let ends = [
            End::Finished,
            End::succeeded("result"),
            End::succeeded("result"),
            End::failed("busy", 2 * SECOND).with_history(b"failed".into()),
            End::sleeping(2 * SECOND).with_history(b"slept".into()),
            End::given_up("broken").with_history(b"died".into()),
            End::GivenBack,
        ];
        let ended = Ended::new(start(&job), pick(self.sim, &ends));
        self.store.take(&self.info, vec![ended], 0).await.unwrap();
    }

    async fn control(&self, id: &str) {
        let mut commands = vec![
            Command::Displace(ids(id)),
            Command::RunNow(ids(id), None),
            Command::Restart(ids(id)),
            Command::RemoveDead(ids(id)),
        ];
        if self.uses_format_2 {
            commands.extend([Command::Cancel(ids(id)), Command::Cancel(ids(id))]);
        }
        self.store.control(&self.info, pick(self.sim, &commands)).await.unwrap();
    }
}

/// Returns a mark or a history without its job, or an outcome or a result without its id.
fn find_orphan(world: &World) -> Option<String> {
    const QUEUE: &str = "mtaio:jobs:{jobs}";

    let stored = stored(world);
    let get = |part: &str, id: &str| stored.get(&(format!("{QUEUE}{part}"), id.to_owned()));
    let orphan = stored.iter().find(|((key, field), value)| {
        match (&key[QUEUE.len()..], field.split_at_checked(1)) {
            (":succeeded" | ":cancelled" | ":results", _) => get(":ended", field) != Some(value),
            (":details", Some(("r" | "o", id))) => get(":succeeded", id).is_none(),
            (":details" | ":index", Some(("m" | "h", id))) => get(":jobs", id).is_none(),
            _ => false,
        }
    });
    orphan.map(|orphan| format!("{orphan:?}"))
}

/// Makes random calls, and then removes all jobs. Returns the first thing that should have been deleted.
pub(super) async fn find_leftover(sim: &Sim, world: &World, store: RedisJobs) -> Option<String> {
    let builder = JobQueue::builder("jobs").lease(10 * SECOND).remember(20 * SECOND, 3);
    let builder = builder.max_result_size(8).max_result_bytes(8);
    let builder = builder.on_cancel(async |_: Job<String>| Ok::<(), String>(()));
    let queue = builder.build(sim, store.clone()).unwrap();
    let info = info(&queue);
    let uses_format_2 = pick(sim, &[false, true, true]);
    let mut caller = Caller { sim, store, queue, info, running: Vec::new(), uses_format_2 };

    for _ in 0..CALLS {
        caller.call().await;
        if let Some(orphan) = find_orphan(world) {
            return Some(orphan);
        }
    }

    for id in IDS {
        caller.queue.remove(id).await.unwrap();
    }
    // The leases of removed jobs expire, and then their ids do.
    for _ in 0..2 {
        sim.sleep(HOUR).await;
        caller.queue.counts().await.unwrap();
    }
    keys(world).into_iter().find(|key| key != "mtaio:jobs:{jobs}")
}

#[test]
fn random_calls_leave_nothing_behind() {
    Sim::explore(Explore::new().seeds(0..30), |sim| async move {
        let world = World::new(&sim);
        let store = RedisJobs::new(&world.client());
        assert_eq!(find_leftover(&sim, &world, store).await, None);
    });
}

#[test]
fn a_script_that_leaves_something_behind_is_noticed() {
    const FAULTS: &[(&str, &str)] = &[
        ("{ENDED, SUCCEEDED, CANCELLED}", "{ENDED, SUCCEEDED}"),
        ("for_all('HDEL', DETAILS, gone)\n  for_all('ZREM', RESULTS", "for_all('ZREM', RESULTS"),
        ("add(gone, field, Detail.HISTORY .. job.id)", "add(gone, field)"),
    ];

    for fault in FAULTS.chunks(1) {
        let is_noticed = (0..10).any(|seed| {
            Sim::run(seed, |sim| async move {
                let world = World::new(&sim);
                let store = RedisJobs::new(&Substitute::editing(world.client(), fault));
                find_leftover(&sim, &world, store).await.is_some()
            })
        });
        assert!(is_noticed, "{fault:?}");
    }
}
