//! The job store on real servers.

mod bulk;
mod costs;
#[path = "../../../jobs/tests/jobs/outages/sockets.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod outages;

use std::assert_matches;
use std::time::Duration;

use mtaio::time::Backoff;
use mtaio::{CancellationToken, Retryable, RuntimeExt};
use mtaio_jobs::conformance::Suite;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, JobQueue, PushError};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, on_tokio_and_smol};

on_tokio_and_smol!(
    it_passes_the_suite_for_stores,
    a_full_server_still_finishes_jobs,
    a_full_server_rejects_only_new_jobs,
    a_server_that_evicts_jobs_is_refused,
    a_replica_is_left,
    a_restart_without_data_leaves_a_queue_that_works,
    lost_keys_are_reported,
    only_a_poison_job_dies_in_an_outage_of_its_vendor,
);

/// Syncs each write to disk before replying.
const DURABLE: [&str; 2] = ["--appendonly yes", "--appendfsync always"];

fn queue(on: &On, node: &RedisNode) -> JobQueue<String> {
    let builder = JobQueue::builder("jobs").lease(Duration::from_secs(15));
    builder
        .backoff(Backoff::constant(ms(10)))
        .build(&on.rt, RedisJobs::new(node))
        .expect("valid settings")
}

async fn push(queue: &JobQueue<String>, id: u32) -> Result<bool, StoreError> {
    match queue.push(&"x".repeat(10_000)).id(id).key(id % 3).await {
        Ok(receipt) => Ok(receipt.is_new),
        Err(PushError::Store { source, .. }) => Err(source),
        Err(other) => panic!("{other}"),
    }
}

/// Runs jobs until none is left, and returns their ids.
async fn run_all(on: &On, queue: &JobQueue<String>) -> Vec<String> {
    let (stop, ids) = (CancellationToken::new(), std::sync::Mutex::new(Vec::new()));
    let watch = async {
        on.until("jobs are left", async || {
            queue.counts().await.is_ok_and(|counts| counts.jobs() == 0)
        })
        .await;
        stop.cancel();
    };
    let run = queue.run(4, async |job: Job<String>| {
        ids.lock().expect("the lock should not be poisoned").push(job.id().to_owned());
        Ok::<(), String>(())
    });
    let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), watch).await;
    assert!(report.error.is_none(), "{report:?}");
    ids.into_inner().expect("the lock should not be poisoned")
}

async fn only_a_poison_job_dies_in_an_outage_of_its_vendor(on: On) {
    let server = Server::start_with(&DURABLE);
    let store = RedisJobs::new(&on.node(&server));
    let outage = outages::only_the_poison_job_dies(on.rt.clone(), store);
    outage.await.expect("the jobs should wait out the outage");
}

async fn it_passes_the_suite_for_stores(on: On) {
    let mut server = Server::start_with(&DURABLE);
    let node = on.node(&server);
    let open = async || {
        server.restart();
        on.until_reachable(&node).await;
        RedisJobs::new(&node)
    };
    Suite::new(&on.rt).steps(60).check(open).await;
}

async fn a_full_server_still_finishes_jobs(on: On) {
    let server = Server::start_with(&["--maxmemory 6mb", "--maxmemory-policy noeviction"]);
    let queue = queue(&on, &on.node(&server));
    let mut pushed = 0;
    let error = loop {
        match push(&queue, pushed).await {
            Ok(is_new) => assert!(is_new),
            Err(error) => break error,
        }
        pushed += 1;
    };
    assert!(matches!(error, StoreError::NoSpace { .. }) && error.is_retryable(), "{error}");
    assert!(pushed > 100, "{pushed} jobs of 10 kB");
    // The server is full while the first jobs are taken, renewed and finished.
    assert_eq!(run_all(&on, &queue).await.len(), pushed as usize);
    assert!(push(&queue, pushed).await.expect("the server should have space again"));
}

/// The server stays full, no matter how much is freed.
async fn a_full_server_rejects_only_new_jobs(on: On) {
    let server = Server::start_with(&["--maxmemory-policy noeviction"]);
    let queue =
        JobQueue::builder("jobs").max_attempts(1).build(&on.rt, RedisJobs::new(&on.node(&server)));
    let queue = queue.expect("valid settings");
    for id in 0..3 {
        push(&queue, id).await.expect("`push` should succeed");
    }
    server.say("CONFIG SET maxmemory 1");
    server.say("SCRIPT FLUSH");
    assert_matches!(push(&queue, 3).await, Err(StoreError::NoSpace { .. }));
    assert!(!push(&queue, 0).await.expect("a full server should allow this"));
    let stop = CancellationToken::new();
    let run = queue.run(3, async |job: Job<String>| {
        // Past the first renewal.
        on.rt.sleep(ms(5_200)).await;
        stop.cancel();
        match job.id() {
            "0" => Ok(()),
            "1" => Err("dead"),
            _ => std::future::pending().await,
        }
    });
    let report = run
        .until(&stop)
        .drain_within(ms(3_000))
        .await
        .into_result()
        .expect("the run should succeed");
    assert_eq!((report.succeeded, report.given_up, report.given_back), (1, 1, 1), "{report:?}");
    assert_eq!(queue.dead(0, 9).await.expect("`dead` should succeed").len(), 1);
    assert!(queue.retry("1").await.expect("`retry` should succeed"));
    assert!(queue.remove("2").await.expect("`remove` should succeed"));
    assert_eq!(queue.counts().await.expect("`counts` should succeed").waiting, 1);
    assert_eq!(queue.stats().store_errors, 0);
}

async fn a_server_that_evicts_jobs_is_refused(on: On) {
    let server = Server::start_with(&["--maxmemory 100mb", "--maxmemory-policy allkeys-lru"]);
    let queue = queue(&on, &on.node(&server));
    let error = push(&queue, 1).await.expect_err("a server that evicts jobs should be rejected");
    assert!(matches!(error, StoreError::Refused { .. }) && !error.is_retryable(), "{error}");
    assert!(error.to_string().contains("not `allkeys-lru`"), "{error}");
    server.say("CONFIG SET maxmemory-policy volatile-lru");
    assert!(push(&queue, 1).await.expect("`push` should succeed"));
}

async fn a_replica_is_left(on: On) {
    let (server, primary) = (Server::start(), Server::start());
    let queue = queue(&on, &on.node(&server));
    assert!(push(&queue, 1).await.expect("`push` should succeed"));
    server.say(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    let error = push(&queue, 2).await.expect_err("a replica should reject writes");
    assert!(matches!(error, StoreError::Unavailable { .. }) && error.is_retryable(), "{error}");
    assert!(mtaio::with_causes(&error).contains("READONLY"), "{error}");
    // A replica may lose its jobs, so it must not confirm the push.
    push(&queue, 1).await.expect_err("a replica should reject writes");
    server.say("REPLICAOF NO ONE");
    on.until("it stays", async || push(&queue, 2).await.is_ok()).await;
}

/// Attempts after the restart get higher fencing tokens than those before it.
async fn a_restart_without_data_leaves_a_queue_that_works(on: On) {
    let mut server = Server::start();
    let queue = queue(&on, &on.node(&server));
    let (stop, fences) = (CancellationToken::new(), std::sync::Mutex::new(Vec::new()));
    let run = queue.run(1, async |job: Job<String>| {
        fences.lock().expect("the lock should not be poisoned").push(job.fence());
        if job.id() == "2" {
            stop.cancel();
            return Ok(());
        }
        on.rt.sleep(Duration::from_mins(1)).await;
        Err("its job is lost, and it was not dropped")
    });
    let losing = async {
        push(&queue, 1).await.expect("`push` should succeed");
        on.until("it doesn't run", async || {
            !fences.lock().expect("the lock should not be poisoned").is_empty()
        })
        .await;
        server.restart();
        on.until("it stays away", async || push(&queue, 2).await.is_ok()).await;
    };
    let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), losing).await;
    assert_eq!((report.lost, report.succeeded), (1, 1), "{report:?}");
    let fences = fences.into_inner().expect("the lock should not be poisoned");
    assert!(fences[0] < fences[1], "{fences:?}");
}

async fn lost_keys_are_reported(on: On) {
    let server = Server::start();
    let queue = queue(&on, &on.node(&server));
    let run = async || queue.run(1, async |_: Job<String>| Ok::<(), String>(())).await;
    for lost in ["payloads", "ready", "jobs"] {
        assert!(push(&queue, 1).await.expect("`push` should succeed"));
        server.say(&format!("DEL mtaio:jobs:{{jobs}}:{lost}"));
        let report = run().await;
        let error = report.error.expect("the task should finish").to_string();
        assert!(error.contains("Has the server evicted or lost keys?"), "{lost}: {error}");
        server.say("FLUSHALL");
    }
    assert!(push(&queue, 1).await.expect("`push` should succeed"));
    server.say("HSET mtaio:jobs:{jobs} format 3");
    let error = run().await.error.expect("the task should finish").to_string();
    assert!(error.contains("format 3, expected 2 or less"), "{error}");
}
