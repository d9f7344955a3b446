//! The steps of "Job operations": "Redis is full", "A Redis queue is damaged" and "Deleting a queue".

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Mutex;

use mtaio::lease::Once;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, JobQueue, JobState};
use mtaio_redis::lease::RedisLeases;

use super::{Deployment, HOUR, Node, push_backlog};
use crate::common::hosts::PATIENCE;

const PAGE: &str = include_str!("../../../../../docs/jobs/jobs_operations.md");
const DAMAGED: &str = "A Redis queue is damaged";
const DELETING: &str = "Deleting a queue";
const PAYLOAD: &str = "ada@example.com";

pub(crate) async fn jobs_that_need_room_finish_after_the_steps(it: Deployment<'_, impl Node>) {
    let mails = it.queue("mails");
    let receipts = it.queue("receipts");
    let limiter = || it.rate_limiter("tenants", 10).for_key("acme").expect("valid key");
    let once = Once::builder(&RedisLeases::new(&it.node), "mails").timeout(PATIENCE);
    let once = once.build(&it.on.rt).expect("valid settings");
    let run = async || {
        let run = mails.run(1, async |job: Job<String>| match job.id() {
            "push" => receipts.push(&String::new()).await.map(drop).map_err(|e| e.to_string()),
            "claim" => once.claim("monday").await.map(drop).map_err(|e| e.to_string()),
            "subkey" => limiter().acquire().await.map_err(|e| e.to_string()),
            _ => Ok(()),
        });
        let report = run.until_idle().await.into_result().expect("the run should succeed");
        (report.succeeded, report.failed)
    };

    for id in ["push", "claim", "subkey"] {
        mails.push(&String::new()).id(id).await.expect("the server should have room");
    }
    let digests = it.queue("digests");
    let jobs = push_backlog(&digests).await;
    it.fill();
    assert_eq!(run().await, (0, 3));

    assert!(mails.pause().await.expect("a full server should allow this"));

    let cancelled = digests.select(JobState::Waiting).cancel().await;
    assert_eq!(cancelled.expect("a full server should allow this") as u64, jobs);
    digests.push(&String::new()).await.expect("cancelling should have made room");
    // The other shards of a cluster are still full.
    it.configure("maxmemory 100mb");

    assert!(mails.resume().await.expect("`resume` should succeed"));
    let retried = mails.select(JobState::Delayed).awaiting_retry().run_now().await;
    assert_eq!(retried.expect("`run_now` should succeed"), 3);
    assert_eq!(run().await, (3, 0));
}

pub(crate) async fn the_steps_save_the_jobs_of_a_damaged_queue(it: Deployment<'_, impl Node>) {
    for lost in ["jobs", "ready", "payloads"] {
        let queue = it.queue("mails");
        push_one_of_each(&queue).await;
        assert_eq!(it.say(&format!("DEL mtaio:jobs:{{mails}}:{lost}")), ":1");
        let report = queue.run(1, async |_: Job<String>| Ok::<(), String>(())).await;
        let error = report.error.expect("the workers should stop");
        assert_matches!(error.downcast_ref(), Some(StoreError::Damaged { .. }), "{error}");

        // If an earlier recovery has left its jobs there, the steps keep both sets.
        it.shell("redis-cli -c hset 'saved:{mails}' earlier job");
        it.shell(shell_block(DAMAGED));
        assert_eq!(it.shell("redis-cli -c hgetall 'saved:{mails}'"), ["earlier", "job"]);
        it.shell("redis-cli -c del 'saved:{mails}'");

        it.shell(shell_block(DAMAGED));
        let queue = it.queue("mails");
        for pair in it.shell("redis-cli -c hgetall 'saved:{mails}'").as_chunks::<2>().0 {
            assert_eq!(pair[1], format!("{PAYLOAD:?}"), "expected the payload as JSON");
            let receipt = queue.push(&PAYLOAD.to_owned()).id(&pair[0]).await;
            assert!(receipt.expect("`push` should succeed").is_new);
        }

        let finished = queue.push(&String::new()).id("finished").await;
        assert!(!finished.expect("`push` should succeed").is_new, "its id should be remembered");
        queue.push(&PAYLOAD.to_owned()).id("new").await.expect("`push` should succeed");
        let mut expected = vec!["new"];
        if lost != "payloads" {
            expected.extend(["dead", "delayed", "grouped", "keyed", "plain"]);
        }
        assert_eq!(run_all(&queue).await, expected.into_iter().map(str::to_owned).collect());

        for server in it.servers {
            server.say("FLUSHALL");
        }
    }
}

pub(crate) async fn the_command_deletes_only_its_queue(it: Deployment<'_, impl Node>) {
    push_one_of_each(&it.queue("mails")).await;
    let neighbor = it.queue("mails-2");
    neighbor.push(&PAYLOAD.to_owned()).id("kept").await.expect("`push` should succeed");

    for server in 0..it.servers.len() {
        it.shell_on(server, shell_block(DELETING));
        let keys = it.shell_on(server, "redis-cli --scan");
        assert!(!keys.iter().any(|key| key.contains("{mails}")), "these keys are left: {keys:?}");
    }
    assert_eq!(run_all(&neighbor).await, BTreeSet::from(["kept".to_owned()]));
}

/// Returns the first shell block after a heading.
fn shell_block(heading: &str) -> &'static str {
    let blocks = PAGE.matches("```sh\n").count();
    assert_eq!(blocks, 2, "each shell block of a runbook should have a test");

    let (_, section) = PAGE.split_once(&format!("### {heading}\n")).expect("expected the heading");
    let (_, block) = section.split_once("```sh\n").expect("expected a shell block");
    block.split_once("```").expect("the block should end").0
}

/// Leaves jobs of many sorts, which are named after their sort.
async fn push_one_of_each(queue: &JobQueue<String>) {
    let payload = PAYLOAD.to_owned();
    let push = |id: &str| queue.push(&payload).id(id);
    push("finished").await.expect("`push` should succeed");
    push("dead").await.expect("`push` should succeed");
    let run = queue.run(1, async |job: Job<String>| match job.id() {
        "dead" => Err(mtaio::GiveUp::new("malformed")),
        _ => Ok(()),
    });
    assert_eq!(run.until_idle().await.given_up, 1);

    for push in [
        push("plain"),
        push("keyed").key("ada"),
        push("grouped").group("acme"),
        push("delayed").delay(HOUR),
    ] {
        push.await.expect("`push` should succeed");
    }
}

/// Runs the jobs until none is left, and returns their ids.
async fn run_all(queue: &JobQueue<String>) -> BTreeSet<String> {
    let ids = Mutex::new(BTreeSet::new());
    let run = queue.run(1, async |job: Job<String>| {
        ids.lock().expect("the lock should not be poisoned").insert(job.id().to_owned());
        Ok::<(), String>(())
    });
    run.until_idle().await.into_result().expect("the run should succeed");

    ids.into_inner().expect("the lock should not be poisoned")
}
