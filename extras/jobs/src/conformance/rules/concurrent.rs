//! Calls that overlap. Each caller is a task of its own, so they run in parallel if the runtime has several threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use mtaio_runtime::RuntimeExt;

use super::queue::{Queue, ended, job, replacing, start, strings};
use crate::store::{
    Command, End, Ended, JobState, NewJob, Started, StoreError, StoredStep, Update,
};
use crate::sync::lock;

rules![
    concurrent_pushes_store_an_id_once,
    concurrent_pushes_keep_the_limit,
    concurrent_workers_share_no_job_key_or_slot,
    a_release_and_a_take_are_one_step,
    concurrent_retries_and_removals_count_once,
    concurrent_commands_and_updates_lose_nothing,
];

const CALLERS: usize = 5;
const ROUNDS: usize = 4;

/// Runs `call` in one task per caller, and returns the results.
async fn together<T, F>(queue: &Queue, call: impl Fn(Queue, usize) -> F) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let spawn = |caller| queue.info.rt.spawn(call(queue.clone(), caller));
    let tasks: Vec<_> = (0..CALLERS).map(spawn).collect();
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.unwrap_or_else(|error| panic!("a caller failed: {error}")));
    }
    results
}

async fn concurrent_pushes_store_an_id_once(queue: Queue) {
    let new = together(&queue, |queue, _| async move {
        let mut new = 0;
        for round in 0..ROUNDS {
            new += usize::from(queue.try_push(job(&round.to_string())).await.is_new);
        }
        new
    });
    queue.expect("the pushes that were new", new.await.iter().sum(), ROUNDS);
    queue.expect_counts([ROUNDS as u64, 0, 0, 0]).await;
}

async fn concurrent_pushes_keep_the_limit(queue: Queue) {
    const LIMIT: u64 = CALLERS as u64 + 2;
    let queue = queue.with(|info| info.max_jobs = LIMIT);
    let stored = together(&queue, |queue, caller| async move {
        let mut stored = 0;
        for round in 0..ROUNDS {
            match queue.store.push(&queue.info, job(&format!("{caller}-{round}"))).await {
                Err(StoreError::Full { .. }) => break,
                result => stored += u64::from(queue.ok(result).is_new),
            }
        }
        stored
    });
    queue.expect("the pushes that were accepted", stored.await.iter().sum(), LIMIT);
    let jobs = queue.try_take(Vec::new(), 100).await.jobs;
    queue.expect("the jobs that were stored", jobs.len() as u64, LIMIT);
}

/// The attempts that workers have received and not reported yet. The store must consider them running.
#[derive(Default)]
struct Attempts {
    running: Vec<Started>,
    ids: BTreeSet<String>,
    fences: BTreeSet<u64>,
    /// The last job of each key. The ids of a key are pushed in ascending order.
    last: BTreeMap<String, String>,
}

impl Attempts {
    fn begin(&mut self, queue: &Queue, job: &Started) {
        let expect = |what: &str, holds| queue.expect(&format!("{}: {what}", job.id), holds, true);
        expect("whether it is taken once", self.ids.insert(job.id.clone()));
        expect("whether its fencing token is unique", self.fences.insert(job.fence));
        if let Some(key) = &job.key {
            expect(
                "whether its key is free",
                self.running.iter().all(|other| other.key != job.key),
            );
            let previous = self.last.insert(key.clone(), job.id.clone());
            expect("whether it is in order", previous.is_none_or(|previous| previous < job.id));
        }
        let limits = &queue.info.group_limits;
        let in_group = self.running.iter().filter(|other| other.group == job.group).count();
        let is_below =
            |running: usize, cap: Option<u64>| cap.is_none_or(|cap| cap > running as u64);
        expect("whether the queue has a slot", is_below(self.running.len(), limits.max_running));
        expect("whether its group has a slot", is_below(in_group, limits.max_running_per_group));
        self.running.push(job.clone());
    }
}

/// Finishes a worker's jobs, and takes up to `limit` more.
async fn work(
    queue: &Queue,
    attempts: &Mutex<Attempts>,
    held: Vec<Started>,
    limit: usize,
) -> Vec<Started> {
    lock(attempts).running.retain(|job| !held.contains(job));
    let finished: Vec<Ended> = held.iter().map(|job| ended(job, End::Finished)).collect();
    let jobs = queue.try_take(finished, limit).await.jobs;
    jobs.iter().for_each(|job| lock(attempts).begin(queue, job));
    jobs
}

async fn concurrent_workers_share_no_job_key_or_slot(queue: Queue) {
    share_jobs(queue.clone(), &[None]).await;
    let capped = queue.sibling(" capped").with_limits(|limits| {
        (limits.max_running, limits.max_running_per_group) = (Some(5), Some(2));
    });
    share_jobs(capped, &[None, Some("a"), Some("b")]).await;
}

/// Each caller pushes jobs with a key of its own, and takes any jobs.
async fn share_jobs(queue: Queue, groups: &'static [Option<&'static str>]) {
    const BACKLOG: usize = 2 * CALLERS;
    let group = move |number: usize| groups[number % groups.len()].map(str::to_owned);
    let backlog = (0..BACKLOG).map(|id| NewJob { group: group(id), ..job(&id.to_string()) });
    queue.push_all(backlog.collect()).await;
    let attempts = Arc::new(Mutex::new(Attempts::default()));
    let held = together(&queue, |queue, caller| {
        let attempts = Arc::clone(&attempts);
        async move {
            let mut held = Vec::new();
            for round in 0..ROUNDS {
                let (key, id) = (Some(caller.to_string()), format!("{caller}-{round}"));
                queue.push(NewJob { key, group: group(caller + round), ..job(&id) }).await;
                held = work(&queue, &attempts, held, 2).await;
            }
            held
        }
    });
    let mut held = work(&queue, &attempts, held.await.concat(), 100).await;
    while !held.is_empty() {
        held = work(&queue, &attempts, held, 100).await;
    }
    queue.expect("the jobs that ran", lock(&attempts).ids.len(), BACKLOG + CALLERS * ROUNDS);
    queue.expect_counts([0; 4]).await;
}

/// One caller keeps releasing the only job and taking it again in the same call, so the others never see it.
async fn a_release_and_a_take_are_one_step(queue: Queue) {
    let first = queue.begin(job("a")).await;
    together(&queue, |queue, caller| {
        let mut held = first.clone();
        async move {
            for _ in 0..ROUNDS {
                if caller == 0 {
                    let released = vec![ended(&held, End::GivenBack)];
                    held = queue.expect_take(released, 1, &["a"]).await.remove(0);
                } else {
                    queue.take_all([]).await;
                }
            }
        }
    })
    .await;
}

async fn concurrent_retries_and_removals_count_once(queue: Queue) {
    const IDS: [&str; 3] = ["a", "b", "c"];
    queue.push_all(IDS.map(job).into()).await;
    let failed = queue.take(IDS).await.map(|job| ended(&job, End::given_up("no")));
    together(&queue, |queue, _| {
        let failed = failed.to_vec();
        async move { queue.try_take(failed, 0).await }
    })
    .await;
    queue.expect_counts([0, 0, 0, 3]).await;
    let requeued = together(&queue, |queue, _| async move { queue.retry(&IDS).await }).await;
    queue.expect("the requeued jobs", requeued.iter().sum(), IDS.len());
    queue.expect_counts([3, 0, 0, 0]).await;
    let removed = together(&queue, |queue, _| async move { queue.remove(&IDS).await }).await;
    queue.expect("the removed jobs", removed.iter().sum(), IDS.len());
    queue.expect_counts([0; 4]).await;
}

async fn concurrent_commands_and_updates_lose_nothing(queue: Queue) {
    let running = start(&queue.begin(job("running")).await);
    let changed = together(&queue, |queue, caller| {
        let mut update = Update::new(running.clone());
        update.steps.push(StoredStep::new(caller.to_string(), []));
        async move {
            queue.push(replacing(job("replaced"), &caller.to_string())).await;
            let cancel = Command::Cancel(strings(&["running"]));
            let cancelled = queue.ok(queue.store.control(&queue.info, cancel).await);
            queue.ok(queue.store.update(&queue.info, vec![update]).await);
            cancelled + queue.ok(queue.store.control(&queue.info, Command::Pause).await)
        }
    });
    queue.expect("the cancellations and pauses that count", changed.await.iter().sum(), 2);
    queue.expect_counts([1, 1, 0, 0]).await;
    let record = queue.record("running").await;
    let found = (record.state, record.is_cancelling, record.steps.len());
    let expected = (JobState::Running, true, CALLERS);
    queue.expect("(state, is_cancelling, steps)", found, expected);
}
