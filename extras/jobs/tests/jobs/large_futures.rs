//! A 32 KiB future runs on a 1 MiB stack as a handler, a step or a hook.

use mtaio::GiveUp;
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};
use mtaio_jobs::testing::CrashTest;
use mtaio_jobs::{FailedJob, Job, JobError, JobExt, JobKind, JobQueue, Jobs, MemoryStore};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, assert_fits, large, runs};

#[derive(serde::Serialize, serde::Deserialize)]
struct Receipt;

impl JobKind for Receipt {
    const NAME: &str = "receipt";
}

fn call() -> impl Future<Output = anyhow::Result<()>> {
    large(Ok(()))
}

async fn queue_with_a_job(rt: &Tokio) -> JobQueue<u32> {
    let queue = JobQueue::builder("queue").build(rt, MemoryStore::new()).unwrap();
    queue.push(&1).await.unwrap();
    queue
}

async fn run_a_job(jobs: Jobs<()>) {
    jobs.push(&Receipt).await.unwrap();
    jobs.workers(1, ()).until_empty().await.into_result().unwrap();
}

async fn handler_of_a_queue(rt: Tokio) {
    let queue = queue_with_a_job(&rt).await;
    queue.run(1, |_: Job<u32>| call()).until_empty().await.into_result().unwrap();
}

async fn spawned_handler_of_a_queue(rt: Tokio) {
    let queue = queue_with_a_job(&rt).await;
    queue.run(1, |_: Job<u32>| call()).spawned().until_empty().await.into_result().unwrap();
}

async fn handler_of_a_kind(rt: Tokio) {
    let jobs = Jobs::builder(&rt, MemoryStore::new()).register(|_: Job<Receipt>, ()| call());
    run_a_job(jobs.build().unwrap()).await;
}

async fn step_with_a_policy(rt: Tokio) {
    let policy = Policy::builder(&rt).settings(&PolicySettings::default(), UnlessPermanent);
    let policy = policy.unwrap().build().unwrap();
    let send = async move |job: Job<Receipt>, ()| {
        let send = async |_| policy.run(|_| call()).await.map_err(|error| error.to_string());
        job.step("send", send).await
    };
    run_a_job(Jobs::builder(&rt, MemoryStore::new()).register(send).build().unwrap()).await;
}

async fn attempt_hook(rt: Tokio) {
    let jobs = Jobs::builder(&rt, MemoryStore::new()).register(|_: Job<Receipt>, ()| call());
    let jobs = jobs.around_attempt(async |attempt| large(attempt).await.run().await);
    run_a_job(jobs.build().unwrap()).await;
    assert_eq!(runs(), 2);
}

async fn dead_hook(rt: Tokio) {
    let fail = async |_: Job<Receipt>, ()| Err::<(), _>(GiveUp::new("rejected"));
    let jobs = Jobs::builder(&rt, MemoryStore::new()).register(fail);
    run_a_job(jobs.on_dead(|_: FailedJob<Receipt>, ()| call()).build().unwrap()).await;
}

async fn cancel(job: Job<Receipt>, (): ()) -> Result<(), JobError> {
    job.step("charge", async |_| anyhow::Ok(())).await?;
    Err(JobError::Cancelled)
}

async fn cancel_hook(rt: Tokio) {
    let jobs = Jobs::builder(&rt, MemoryStore::new()).register(cancel);
    run_a_job(jobs.on_cancel(|_: Job<Receipt>, ()| call()).build().unwrap()).await;
}

#[test]
fn a_crash_test_fits_on_a_small_stack() {
    assert_fits(|| {
        CrashTest::new(JobQueue::builder("queue"), 1_u32).seeds(0..1).check(|_, _| call());
    });
}

on_a_small_stack!(
    handler_of_a_queue,
    spawned_handler_of_a_queue,
    handler_of_a_kind,
    step_with_a_policy,
    attempt_hook,
    dead_hook,
    cancel_hook,
);
