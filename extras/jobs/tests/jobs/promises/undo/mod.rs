//! The promises of `on_cancel`.
//!
//! A seed generates a handler. It and the guide's order each get one job for every await, which is
//! cancelled there. On most seeds, processes crash meanwhile, and each new one adds steps.

mod handlers;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use mtaio::queue::Queue;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobKind, JobQueue, JobQueueBuilder, JobState, Jobs};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::{Host, Net};
use serde::{Deserialize, Serialize};

use self::handlers::{Line, RELEASES, generate};
use super::Connect;
use super::generator::{Dice, ms, secs};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Case {
    is_order: bool,
    /// The poll of the main handler at which the job is cancelled.
    cancel_at: Option<u32>,
}

impl JobKind for Case {
    const NAME: &str = "case";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.lease(secs(3)).cancel_grace(ms(100)).backoff(Backoff::constant(ms(500)))
    }
}

impl Case {
    fn id(self) -> String {
        format!("{self:?}")
    }
}

/// What happened to one job.
#[derive(Debug, Default)]
struct Log {
    polls: u32,
    /// The release that last ran the main handler.
    release: u64,
    /// What the providers have done.
    effects: BTreeSet<String>,
    /// The main handler's steps that have returned a value.
    stored: BTreeSet<String>,
    /// Whether a step was refused, or a handler has otherwise learned of the cancellation.
    is_notified: bool,
    is_undone: bool,
    violations: Vec<String>,
}

#[derive(Clone)]
struct Process {
    host: Host,
    release: u64,
    script: Arc<[Line]>,
    logs: Arc<Mutex<BTreeMap<Case, Log>>>,
    to_cancel: Arc<Queue<Case>>,
}

impl Process {
    fn log<V>(&self, case: Case, change: impl FnOnce(&mut Log) -> V) -> V {
        change(self.logs.lock().unwrap().entry(case).or_default())
    }

    fn start(&self, connect: &Connect) {
        let jobs = Jobs::builder(&self.host, connect(&self.host));
        let jobs = jobs.register(count_polls).on_cancel(handlers::undo).build().unwrap();
        self.host.spawn(jobs.workers(200, self.clone()).into_future()).detach();
    }

    fn crash_and_deploy(&mut self, release: u64, connect: &Connect) {
        self.host = self.host.restart();
        self.release = release;
        self.start(connect);
    }
}

async fn count_polls(job: Job<Case>, process: Process) -> anyhow::Result<()> {
    let mut handler = pin!(handlers::main(&job, &process));
    poll_fn(|cx| {
        let poll = process.log(*job, |log| {
            log.polls += 1;
            log.polls
        });
        if job.cancel_at == Some(poll) {
            process.to_cancel.try_put(*job).unwrap();
        }
        handler.as_mut().poll(cx)
    })
    .await
}

pub(super) async fn scenario(mut dice: Dice, net: &Net, connect: &Connect) {
    let operator = net.host("operator");
    // Like an admin service, it doesn't know about `on_cancel`.
    let queue = JobQueue::builder(Case::NAME).build(&operator, connect(&operator)).unwrap();
    let mut process = Process {
        host: net.host("worker"),
        release: RELEASES,
        script: generate(&mut dice).into(),
        logs: Arc::default(),
        to_cancel: Arc::new(Queue::unbounded()),
    };
    process.start(connect);
    let _cancelling = operator.spawn(keep_cancelling(queue.clone(), process.to_cancel.clone()));

    let mut cases = Vec::new();
    for is_order in [false, true] {
        let case = Case { is_order, cancel_at: None };
        queue.push(&case).id(case.id()).await.unwrap();
        process.check(case, final_state(&queue, case).await, false);
        let polls = process.log(case, |log| log.polls);
        cases.extend((1..=polls).map(|poll| Case { is_order, cancel_at: Some(poll) }));
    }

    // The delays make a crash find the jobs at different points.
    for case in &cases {
        queue.push(case).id(case.id()).delay(dice.time(secs(3))).await.unwrap();
    }
    let has_crashes = dice.percent(70);
    if has_crashes {
        for release in 0..=RELEASES {
            process.crash_and_deploy(release, connect);
            operator.sleep(dice.time(secs(8))).await;
        }
    }

    for case in cases {
        process.check(case, final_state(&queue, case).await, has_crashes);
    }
    let logs = process.logs.lock().unwrap();
    assert!(logs.values().any(|log| log.is_undone), "expected at least one job to be undone");
}

async fn keep_cancelling(queue: JobQueue<Case>, cases: Arc<Queue<Case>>) {
    while let Ok(case) = cases.get().await {
        queue.cancel(&case.id()).await.unwrap();
    }
}

/// Waits for a job to end, and cancels it if it dies.
async fn final_state(queue: &JobQueue<Case>, case: Case) -> JobState {
    if queue.wait(&case.id()).await.unwrap().state == JobState::Dead {
        queue.cancel(&case.id()).await.unwrap();
    }
    queue.wait(&case.id()).await.unwrap().state
}

impl Process {
    fn check(&self, case: Case, state: JobState, has_crashes: bool) {
        let log = &self.logs.lock().unwrap()[&case];
        let require = |holds: bool, promise: &str| {
            assert!(holds, "{promise}, but {case:?} is {state:?}: {log:#?}\n{:?}", self.script);
        };
        let has = |effect: &str| log.effects.contains(effect);
        let has_succeeded = state == JobState::Succeeded;

        require(log.violations.is_empty(), "the handlers should see no violation");
        if has_succeeded {
            require(!log.is_notified, "a job that saw its cancellation should not succeed");
        } else {
            require(state == JobState::Cancelled, "the job should succeed or be cancelled");
            require(log.is_undone || log.stored.is_empty(), "a job with steps should be undone");
        }

        let mut steps = self.script.iter().flat_map(|line| line.steps(log.release));
        if case.is_order {
            let is_paid = has("charge") && !has("refund");
            require(is_paid == has("ship"), "an order should be paid if and only if it ships");
            require(has("ship") || !has_succeeded, "a successful order should ship");
        } else if has_succeeded {
            require(steps.all(|step| log.stored.contains(&step)), "all steps should have run");
        } else {
            // Only a crash may cut off a step.
            let done = if has_crashes { &log.stored } else { &log.effects };
            let is_undone = |step: String| !done.contains(&step) || has(&format!("undo {step}"));
            require(steps.all(is_undone), "every step should be undone");
        }
    }
}
