//! Jobs that older schemas have stored, and the calls of older clients.

use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio_jobs::{DelayReason, JobQueue, JobState};
use mtaio_postgres::{PostgresNode, Schema};
use serde_json::{Value, json};

use super::{PATIENCE, Setup, run_all};
use crate::server::{Server, deadpool};
use crate::versions::{INSTALLERS, Installer};

const HOUR: Duration = Duration::from_hours(1);

/// The tables of version 2. A migration replaces the routines anyway.
const VERSION_2: [&str; 3] = [
    include_str!("../../../sql/tables/2/create.sql"),
    include_str!("../../../sql/tables/2/alter.sql"),
    "create or replace function mtaio.schema_version() returns int language sql as 'select 2'",
];

/// The rows that each version in [`INSTALLERS`] stored.
const ROWS: [&str; INSTALLERS.len()] = [
    include_str!("../../data/rows_2.sql"),
    include_str!("../../data/rows_3.sql"),
    include_str!("../../data/rows_4.sql"),
    include_str!("../../data/rows_5.sql"),
    include_str!("../../data/rows_6.sql"),
    include_str!("../../data/rows_7.sql"),
    include_str!("../../data/rows_8.sql"),
    include_str!("../../data/rows_9.sql"),
];

/// When [`ROWS`] were stored, in microseconds. It is also the fencing token of their lease.
const STORED_AT: u64 = 1_800_000_000_000_000;

/// The fencing token of the job `running` in [`ROWS`].
const RUNNING_FENCE: u64 = STORED_AT + 3;

/// A client of version 1, on the queue `old`.
struct OldClient<'a>(&'a Setup<'a>);

impl OldClient<'_> {
    fn call(&self, mut request: Value) -> Value {
        request["queue"] = "old".into();
        request["is_write"] = true.into();
        request["settings"] = json!({ "lease": HOUR.as_micros() as u64 });
        let reply = self.0.sql(&format!("call mtaio.call(1, '{request}', null)"));
        let value = self.0.sql(&format!("select convert_from('{reply}', 'UTF8')::json->'value'"));
        serde_json::from_str(&value).expect("valid JSON")
    }

    fn replace(&self, id: &str, value: u32) {
        let job = json!({
            "id": id, "key": id, "group_name": "", "priority": 2, "size": 1, "remember": 0, "replaces": true,
            "delay": 0, "payload": value.to_string(), "attributes": "", "caller": 0,
        });
        self.call(json!({ "op": "push", "ids": [id], "jobs": [job] }));
    }

    /// Pushes a job, and ends its first attempt with this kind of outcome.
    fn run(&self, id: &str, kind: &str, error: Option<&str>) {
        self.replace(id, 1);
        let taken = self.call(json!({ "op": "take", "outcomes": [], "limit": 1 }));
        let (fence, delay) = (&taken[0]["fence"], HOUR.as_micros() as u64);
        let outcome =
            json!({ "id": id, "fence": fence, "kind": kind, "delay": delay, "error": error });
        // The duplicate is overruled, which this client doesn't expect to hear.
        let reply = self.call(json!({ "op": "take", "outcomes": [outcome, outcome], "limit": 0 }));
        assert_eq!(reply, json!([]));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn delayed_and_dead_jobs_and_successors_of_older_schemas_open_whole() -> anyhow::Result<()> {
    let server = Server::start();
    for upgrade in [&[][..], &VERSION_2] {
        server.sql("drop schema if exists mtaio cascade");
        server.restore(include_str!("../../data/schema_1.sql"));
        let setup = Setup::of(&server, Schema::default());
        let old = OldClient(&setup);
        old.run("dead", "dead", Some("no such user"));
        old.run("failed", "failed", Some("try again"));
        for id in ["replaced", "replaced again"] {
            old.run(id, "failed", Some("a bad value"));
            old.replace(id, 2);
        }
        server.sql(&upgrade.join("\n"));
        setup.store.migrate().await?;

        let scheduled = setup.queue().status("delayed").await?;
        assert_eq!(scheduled.delay_reason, Some(DelayReason::Scheduled));
        let queue = setup.build(JobQueue::builder("old"));
        let (dead, failed) = (queue.status("dead").await?, queue.status("failed").await?);
        assert_eq!(dead.last_error.as_deref(), Some("no such user"));
        assert!(dead.dead_for.is_some() && dead.dead_for <= dead.age, "{dead:?}");
        assert_eq!((failed.state, failed.delay_reason), (JobState::Delayed, None));
        assert_eq!((failed.attempts, failed.last_error.as_deref()), (1, Some("try again")));
        assert!(queue.status("replaced").await?.has_successor);

        queue.push(&3).id("replaced again").replace().await?;
        assert_eq!(run_all(&queue).await?, [3]);
        setup.sql(
            "update mtaio.job set at = 0 where id = 'replaced';
             update mtaio.queue_state set first_due = 0 where name = 'old'",
        );
        assert_eq!(run_all(&queue).await?, [1, 2]);
        let orphans = "job_body where queue is null and not exists(
            select from mtaio.job where job_body.number in (body, (successor).body))";
        assert_eq!(setup.rows(orphans), 0);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_rows_of_each_version_open_whole() -> anyhow::Result<()> {
    for (&Installer { version, script, .. }, rows) in INSTALLERS.iter().zip(ROWS) {
        // On a shared server, a late call of the previous round could reach the rows before the clock is set.
        let server = Server::start();
        server.restore(&format!("{script}{rows}"));
        assert_eq!(server.sql("select mtaio.schema_version()"), version.to_string());
        let setup = Setup::of(&server, Schema::default());

        setup.store.migrate().await?;
        set_clock(&setup, STORED_AT);

        let queue = setup.build(JobQueue::builder("old"));
        let dead = queue.status("dead").await?;
        assert_eq!(
            (dead.state, dead.last_error.as_deref()),
            (JobState::Dead, Some("no such user"))
        );
        let failed = queue.status("failed").await?;
        assert_eq!((failed.attempts, failed.last_error.as_deref()), (1, Some("try again")));
        let reason = (version >= 3).then_some(DelayReason::AwaitingRetry);
        assert_eq!((failed.state, failed.delay_reason), (JobState::Delayed, reason), "{version}");
        let running = queue.status("running").await?;
        assert_eq!((running.state, running.has_successor), (JobState::Running, true), "{version}");
        let scheduled = queue.status("scheduled").await?;
        assert_eq!(scheduled.delay_reason, Some(DelayReason::Scheduled), "{version}");
        assert_eq!(queue.result::<u32>("succeeded").await?, Some(42), "{version}");
        assert_eq!(run_all(&queue).await?, [4, 5], "{version}");

        // The attempt that began before the migration still counts.
        let outcome = json!({
            "id": "running", "fence": RUNNING_FENCE, "kind": "dead", "delay": 0, "error": "a bad value",
        });
        OldClient(&setup).call(json!({ "op": "take", "outcomes": [outcome], "limit": 0 }));
        assert_eq!(run_all(&queue).await?, [3], "{version}");
        assert!(queue.retry("dead").await?);
        assert_eq!(run_all(&queue).await?, [1], "{version}");

        let node = PostgresNode::builder(deadpool(&server.url(), 1)).timeout(PATIENCE);
        let node = node.build(&setup.rt)?;
        let once = Once::builder(&node, "reports").timeout(PATIENCE).build(&setup.rt)?;
        let lease = Lease::builder(&node, "leader").timeout(PATIENCE).build(&setup.rt)?;
        assert_eq!(node.get(b"entry").await?.as_deref(), Some(&b"value"[..]), "{version}");
        assert!(once.claim("claimed").await?.is_none(), "{version}");
        assert!(lease.try_acquire().await?.is_none(), "{version}");

        // The delays, the lease and the claim last an hour.
        set_clock(&setup, STORED_AT + 2 * HOUR.as_micros() as u64);
        assert_eq!(run_all(&queue).await?, [1, 6], "{version}");
        assert!(once.claim("claimed").await?.is_some(), "{version}");
        let held = lease.acquire().await?;
        assert!(held.fence() > STORED_AT, "{version}");
        held.release().await;
    }
    Ok(())
}

/// Sets the server's clock, which keeps running.
fn set_clock(setup: &Setup<'_>, micros: u64) {
    let real = "(date_part('epoch', clock_timestamp()) * 1e6)::bigint";
    let offset = setup.sql(&format!("select {micros} - {real}"));
    setup.sql(&format!(
        "create or replace function mtaio.now_micros() returns bigint language sql as
         $$ select {real} + {offset} $$"
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_snooze_of_an_older_client_has_no_reason_since_it_may_be_a_sleep() -> anyhow::Result<()>
{
    let setup = Setup::new();
    let old = OldClient(&setup);
    old.run("snoozed", "snoozed", None);
    old.run("failed", "failed", Some("try again"));

    let queue = setup.build(JobQueue::builder("old"));
    let (snoozed, failed) = (queue.status("snoozed").await?, queue.status("failed").await?);
    assert_eq!(
        (snoozed.state, snoozed.attempts, snoozed.delay_reason),
        (JobState::Delayed, 0, None)
    );
    assert_eq!(failed.delay_reason, Some(DelayReason::AwaitingRetry));
    Ok(())
}
