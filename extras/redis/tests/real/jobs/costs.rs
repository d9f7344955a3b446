//! How many commands the server runs for jobs, including those of scripts, and which permissions they need.

use std::time::Duration;

use futures_util::future::join;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::store::{End, Ended, JobStore, QueueInfo, Start, StoredStep, Update};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, List};
use mtaio_redis::jobs::RedisJobs;
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};
use crate::permissions::documented_permissions;

on_tokio_and_smol!(
    an_idle_queue_costs_at_most_two_commands_a_second,
    costs_do_not_grow_with_jobs_or_steps,
    workers_poll_without_permission_for_wakeups,
);

/// Returns how many times a command has run. An empty name counts all commands except this function's own.
fn calls(server: &Server, name: &str) -> u64 {
    let stats = server.say("INFO commandstats");
    let rows =
        stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="));
    let rows =
        rows.filter(|(command, _)| *command == name || name.is_empty() && *command != "info");
    rows.filter_map(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok()).sum()
}

fn queue(on: &On, store: RedisJobs) -> JobQueue<u32> {
    JobQueue::builder("jobs").build(&on.rt, store).expect("valid settings")
}

/// Runs `scenario` while the queue has workers.
async fn with_workers(queue: &JobQueue<u32>, scenario: impl Future<Output = ()>) {
    let stop = CancellationToken::new();
    let run = queue.run(4, async |job: Job<u32>| job.set_result(&*job));
    let scenario = async {
        scenario.await;
        stop.cancel();
    };
    let (report, ()) = join(run.until(&stop).into_future(), scenario).await;
    report.into_result().expect("the run should succeed");
    assert_eq!(queue.stats().store_errors, 0);
}

async fn run_one(queue: &JobQueue<u32>) {
    let id = queue.push(&7).await.expect("the ACL should allow the call").id;
    assert_eq!(queue.wait(&id).await.expect("the task should finish").state, JobState::Succeeded);
}

/// The user has only the documented permissions.
async fn an_idle_queue_costs_at_most_two_commands_a_second(on: On) {
    let server = Server::start();
    server.say(&format!("ACL SETUSER app on >pw ~app:* &app:* {}", documented_permissions()));
    let node = on.build(patient(server.endpoint().with_login("app", "pw")).key_prefix("app:"));
    let queue = queue(&on, RedisJobs::new(&node));
    let scenario = async {
        on.until("it doesn't subscribe", async || calls(&server, "subscribe") > 0).await;
        queue.push(&0).id("grouped").group("ada").await.expect("the ACL should allow the call");
        assert_eq!(
            queue.wait("grouped").await.expect("the task should finish").state,
            JobState::Succeeded
        );
        on.rt.sleep(ms(2_000)).await;
        let (start, before) = (on.rt.now(), calls(&server, ""));
        on.rt.sleep(ms(20_000)).await;
        let commands = calls(&server, "") - before;
        let seconds = (on.rt.now() - start).as_secs();
        println!("{commands} commands in {seconds} s");
        assert!(commands <= 2 * seconds, "{commands} commands in {seconds} s");
    };
    with_workers(&queue, scenario).await;
}

async fn workers_poll_without_permission_for_wakeups(on: On) {
    for rules in ["&* -publish", "&* -subscribe", "resetchannels"] {
        let server = Server::start();
        assert_eq!(server.say(&format!("ACL SETUSER app on >pw ~* +@all {rules}")), "+OK");
        let [worker, pusher] = [(); 2].map(|()| {
            queue(&on, RedisJobs::new(&on.node_at(server.endpoint().with_login("app", "pw"))))
        });
        let scenario = async {
            run_one(&pusher).await;
            // With wakeups, these polls would take longer than the test waits.
            let before = calls(&server, "hget");
            on.until(rules, async || calls(&server, "hget") > before + 20).await;
            run_one(&pusher).await;
        };
        with_workers(&worker, scenario).await;
    }
}

/// Returns the command counts for a page of each list, a take while a group is paused, and a step.
async fn costs(on: &On, size: u32) -> Vec<u64> {
    let server = Server::start();
    let store = RedisJobs::new(&on.node(&server));
    let builder = JobQueue::<u32>::builder("jobs").lease(Duration::from_hours(1));
    let queue = builder.build(&on.rt, store.clone()).expect("valid settings");
    let info: &QueueInfo = queue.push(&0).into_new_job().expect("valid job").0;
    let due = on.rt.wall_clock() + Duration::from_hours(1);
    queue.group("paused").pause().await.expect("`pause` should succeed");
    let waiting = (0..size).map(|_| queue.push(&0).group("paused"));
    let delayed = (0..size).map(|_| queue.push(&0).at(due));
    let others = (0..4).map(|_| queue.push(&0).group("other"));
    queue.push_all(waiting.chain(delayed).chain(others)).await.expect("`push_all` should succeed");

    let take = async |ended| {
        let job = store.take(info, ended, 1).await.expect("`take` should succeed").jobs.remove(0);
        Start::new(job.id, job.fence)
    };
    let (first, second) = (take(Vec::new()).await, take(Vec::new()).await);
    let store_steps = async |names: std::ops::Range<u32>| {
        let mut update = Update::new(second.clone());
        update.steps = names.map(|name| StoredStep::new(name.to_string(), "value")).collect();
        store.update(info, vec![update]).await.expect("`update` should succeed");
    };
    store_steps(1..size).await;

    let list = async |list: &dyn Fn() -> List| {
        let next = list().limit(20).await.expect("valid settings").next;
        assert_eq!(list().after(next).limit(20).await.expect("valid settings").jobs.len(), 20);
    };
    let ended = vec![Ended::new(first, End::Finished)];
    vec![
        count(&server, list(&|| queue.list(JobState::Waiting))).await,
        count(&server, list(&|| queue.list(JobState::Delayed))).await,
        count(&server, list(&|| queue.group("paused").list())).await,
        count(&server, take(ended)).await,
        count(&server, store_steps(0..1)).await,
    ]
}

async fn count(server: &Server, call: impl Future) -> u64 {
    let before = calls(server, "");
    call.await;
    calls(server, "") - before
}

async fn costs_do_not_grow_with_jobs_or_steps(on: On) {
    let (small, large) = (costs(&on, 200).await, costs(&on, 5_000).await);
    println!("{small:?} and {large:?} commands");
    for (small, large) in small.into_iter().zip(large) {
        // On a slow machine, pings and the once-a-minute maintenance add to the count.
        assert!(small < 60 && large <= small + 20, "{small} and {large} commands");
    }
}
