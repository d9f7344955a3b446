//! `JobQueue::wait` returns only states that are durable.

use std::sync::Arc;

use futures_util::future::try_join_all;
use mtaio::RuntimeExt;
use mtaio::time::timeout;
use mtaio_jobs::{Job, JobState};

use super::{Setup, builder, ms, run_all, store, until};
use crate::server::{Server, deadpool};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn wait_does_not_report_a_success_that_a_failover_undoes() -> anyhow::Result<()> {
    let primary = Server::start();
    let setup = Setup::on(&primary);
    let rt = &setup.rt;
    let standby = primary.start_standby();
    primary.sql("alter system set synchronous_standby_names = 'standby'");
    primary.sql("select pg_reload_conf()");
    let is_synchronous =
        async || primary.sql("select sync_state from pg_stat_replication") == "sync";
    until(rt, "the standby is synchronous", is_synchronous).await;

    let hosts = format!(
        "user=postgres application_name=observer host=127.0.0.1,127.0.0.1 port={},{}",
        primary.port(),
        standby.port()
    );
    let observer = builder().build(rt, Arc::new(store(rt, &setup.schema, deadpool(&hosts, 2))))?;
    let queue = setup.queue();
    queue.push(&1).id("a").await?;

    // The standby is cut off while the job runs.
    let standby = Arc::new(standby);
    let lost = Arc::clone(&standby);
    let handler = async move |_: Job<u32>| {
        lost.sql("alter system set primary_conninfo = ''");
        lost.kill();
        anyhow::Ok(())
    };
    let worker = rt.spawn(async move { queue.run(1, handler).await });
    let has_succeeded = async || setup.sql("select state from mtaio.jobs") == "succeeded";
    until(rt, "the success is visible", has_succeeded).await;

    // The first read may tidy up the queue, and then waits for the standby like any write.
    let reader = setup.queue();
    until(rt, "a plain read returns the success", async || {
        let status = timeout(rt, ms(2_000), reader.status("a")).await;
        matches!(status, Ok(Ok(status)) if status.state == JobState::Succeeded)
    })
    .await;

    // Promote the standby before the primary stops, so that the waiter sees only a brief outage.
    standby.restart();
    standby.promote();
    assert!(Setup::of(&standby, setup.schema.clone()).queue().remove("a").await?);

    let waiter = rt.spawn(async move { observer.wait("a").await });
    let blocked = "select count(*) from pg_stat_activity where application_name = 'observer' and wait_event = 'SyncRep'";
    until(rt, "the waiter is blocked", async || {
        waiter.is_finished() || primary.sql(blocked) == "1"
    })
    .await;

    primary.kill();
    drop(worker);

    assert_eq!(waiter.await??.state, JobState::Cancelled);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn wait_flushes_once_jobs_have_ended_and_needs_no_grant_on_tables() -> anyhow::Result<()> {
    let setup = Setup::new();
    let rt = &setup.rt;
    let name = setup.schema.name();
    setup.sql(&format!(
        "create role {name} login; grant usage on schema {name} to {name};
         grant execute on all routines in schema {name} to {name}"
    ));
    let pool = deadpool(&setup.server.url_as(name), 2);
    let observer = builder().build(rt, store(rt, &setup.schema, pool))?;

    let queue = setup.queue();
    let ids = Vec::from_iter((0..100).map(|id| id.to_string()));
    queue.push_all(ids.iter().map(|id| queue.push(&1).id(id))).await?;
    run_all(&queue).await?;
    queue.push(&1).id("unfinished").await?;
    // The first lookup writes the rows that the shortcuts have left unwritten.
    assert_eq!(queue.status("unfinished").await?.state, JobState::Waiting);

    setup.sql(
        "create or replace function mtaio._flush() returns void language sql security definer
         as $$ select nextval('mtaio.job_flush') $$",
    );
    let flushes = || setup.sql("select last_value - 1 from mtaio.job_flush");

    let polling = timeout(rt, ms(200), observer.wait("unfinished")).await;
    assert!(!matches!(polling, Ok(Ok(_))), "{polling:?}");
    observer.statuses(&ids).await?;
    assert_eq!(flushes(), "0");

    let statuses = try_join_all(ids.iter().map(|id| observer.wait(id))).await?;
    assert!(statuses.iter().all(|status| status.state == JobState::Succeeded));
    assert_eq!(flushes(), "4", "up to 32 jobs should share a flush");
    Ok(())
}
