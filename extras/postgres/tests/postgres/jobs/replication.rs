//! Logical replication, and synchronous standbys.

use std::time::Duration;

use futures_util::future::{join4, select, try_join};
use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_postgres::PostgresNode;
use parking_lot::Mutex;

use super::{PATIENCE, Setup, builder, ms, run_all, store, until};
use crate::server::{Server, deadpool};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_table_has_a_replica_identity() {
    let setup = Setup::new();
    let has_identity = "relreplident = 'f' or pg_get_replica_identity_index(oid) is not null";
    let tables = |condition| {
        setup.sql(&format!(
            "select relname from pg_class
             where relnamespace = '{}'::regnamespace and relkind = 'r' and {condition}({has_identity})",
            setup.schema.name()
        ))
    };
    assert_eq!(tables("not"), "");
    assert_eq!(tables("").lines().count(), 11);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_logical_subscriber_keeps_up_and_can_take_over() -> anyhow::Result<()> {
    let (publisher, subscriber) = (Server::start(), Server::start());
    let old = Setup::on(&publisher);
    subscriber.restore(&publisher.dump(&["--schema-only"]));
    publisher.sql("create publication everything for all tables");
    subscriber.sql(&format!(
        "create subscription everything connection '{}' publication everything",
        publisher.url()
    ));
    let is_streaming = "select bool_and(srsubstate = 'r') from pg_subscription_rel";
    until(&old.rt, "the tables are copied", async || subscriber.sql(is_streaming) == "t").await;

    // The queue is new to both, and its jobs touch every table.
    let queue = old.queue();
    old.push_series(1, 20);
    let run = queue.run(2, async |job: Job<u32>| anyhow::Ok(job.checkpoint(&1).await?));
    assert_eq!(run.until_idle().await.into_result()?.succeeded, 20);
    old.push_series(21, 30);
    queue.counts().await?;
    old.push_series(31, 40);

    let new = Setup::of(&subscriber, old.schema.clone());
    let everything = "select * from mtaio.jobs order by id";
    until(&old.rt, "it has caught up", async || new.sql(everything) == old.sql(everything)).await;
    subscriber.sql("alter subscription everything disable");

    new.push_series(41, 60);
    new.build(JobQueue::builder("another")).push(&1).await?;
    assert_eq!(run_all(&new.queue()).await?, Vec::from_iter(21..=60));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_is_stored_even_if_triggers_are_off() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.sql("set session_replication_role = replica; select mtaio.push('jobs', '1')");
    setup.sql(
        "begin; set session_replication_role = replica; select mtaio.push('jobs', '9'); rollback",
    );
    setup.sql("alter table mtaio.job_body disable trigger all; select mtaio.push('jobs', '2')");
    assert_eq!(run_all(&setup.queue()).await?, [1, 2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_is_stored_while_the_trigger_is_being_disabled() -> anyhow::Result<()> {
    let setup = Setup::new();
    let pool = deadpool(&setup.server.url(), 2);
    let (admin, user) = (pool.get().await?, pool.get().await?);
    admin
        .batch_execute(&setup.qualify("begin; alter table mtaio.job_body disable trigger all"))
        .await?;
    let commit = async {
        let waiting = "select count(*) from pg_locks where relation = 'mtaio.job_body'::regclass and not granted";
        until(&setup.rt, "the push waits", async || setup.sql(waiting) == "1").await;
        admin.batch_execute("commit").await
    };
    try_join(user.batch_execute(&setup.qualify("select mtaio.push('jobs', '1')")), commit).await?;
    assert_eq!(run_all(&setup.queue()).await?, [1]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn nothing_is_confirmed_without_the_synchronous_standby() -> anyhow::Result<()> {
    const STATEMENT_TIMEOUT: Duration = ms(1_500);
    let server = Server::start();
    let setup = Setup::on(&server);
    let (rt, timeout) = (&setup.rt, STATEMENT_TIMEOUT.as_millis());
    let url = format!("{}?options=-cstatement_timeout%3D{timeout}", server.url());
    let queue = builder().build(rt, store(rt, &setup.schema, deadpool(&url, 1)))?;
    let node = PostgresNode::builder(deadpool(&url, 3)).schema(setup.schema.clone());
    let node = node.timeout(PATIENCE).build(rt)?;
    let once = Once::builder(&node, "reports").timeout(PATIENCE).build(rt)?;

    server.sql("alter system set synchronous_standby_names = 'cut_off'");
    server.kill();
    server.restart();

    let confirmed = Mutex::new(Vec::new());
    let mut calls = Box::pin(join4(
        confirm(&confirmed, "push", async || queue.push(&1).id("a").await.is_ok()),
        confirm(&confirmed, "claim", async || once.claim("a").await.is_ok()),
        confirm(&confirmed, "insert", async || node.insert(b"a", b"", None).await.is_ok()),
        confirm(&confirmed, "remove", async || node.remove(b"b").await.is_ok()),
    ));
    let stall = Box::pin(async {
        let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and query like '%call%'";
        let all_wait = async || server.sql(waiting) == "4" || !confirmed.lock().is_empty();
        until(rt, "all commits wait", all_wait).await;
        rt.sleep(STATEMENT_TIMEOUT + ms(500)).await;
    });
    select(&mut calls, stall).await;
    assert_eq!(*confirmed.lock(), [""; 0]);

    server.sql("alter system reset synchronous_standby_names");
    server.sql("select pg_reload_conf()");
    calls.await;
    Ok(())
}

/// Records when a call has succeeded. On an overloaded machine, the timeout can cancel it before its commit.
async fn confirm(confirmed: &Mutex<Vec<&str>>, name: &'static str, call: impl AsyncFn() -> bool) {
    while !call().await {}
    confirmed.lock().push(name);
}
