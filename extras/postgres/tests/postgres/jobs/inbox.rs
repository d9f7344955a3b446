//! How calls admit the pushes of users' transactions: in the order of their commits, and a bounded number at a time.

use futures_util::future::join;
use mtaio_jobs::{JobQueue, JobState};

use super::{Setup, builder, run_all, store, until};
use crate::server::deadpool;

pub(super) const SMALL_BATCHES: &str =
    "create or replace function mtaio._batch_size() returns int language sql as 'select 16'";

/// Makes a call stop after it has looked for new commits, for as long as the test holds an advisory lock.
const STOP_AFTER_LOOKING: &str = "
    alter function mtaio._new_in_inbox rename to look;
    create function mtaio._new_in_inbox(queue_name bytea, seen pg_snapshot) returns setof bigint
    language plpgsql stable set lock_timeout = 0 as $$
    begin
      return query select * from mtaio.look(queue_name, seen);
      perform pg_advisory_xact_lock_shared('mtaio.job'::regclass::oid::bigint);
    end $$";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn two_commits_during_one_call_keep_their_order() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, pool) = (setup.queue(), deadpool(&setup.server.url(), 2));
    let (first, gate) = (pool.get().await?, pool.get().await?);
    // The first job draws its number, and a later number is admitted before it commits.
    let push = "begin; select mtaio.push('jobs', '1', key => 'k'); set constraints all immediate";
    first.batch_execute(&setup.qualify(push)).await?;
    setup.sql("select mtaio.push('jobs', '0')");
    queue.counts().await?;
    // A call skips an empty inbox.
    setup.sql("select mtaio.push('jobs', '0')");

    setup.sql(STOP_AFTER_LOOKING);
    let lock = "begin; select pg_advisory_xact_lock('mtaio.job'::regclass::oid::bigint)";
    gate.batch_execute(&setup.qualify(lock)).await?;
    let commit_both = async {
        let waiting =
            "select count(*) from pg_locks where objid = 'mtaio.job'::regclass and not granted";
        until(&setup.rt, "the call has looked", async || setup.sql(waiting) == "1").await;
        first.batch_execute("commit").await?;
        setup.push_series(2, 2);
        gate.batch_execute("commit").await
    };
    let (counted, committed) = join(queue.counts(), commit_both).await;
    counted?;
    committed?;
    assert_eq!(run_all(&queue).await?, [0, 0, 1, 2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_queue_advances_under_a_short_statement_timeout() -> anyhow::Result<()> {
    const PUSHES: u32 = 1_100;
    let setup = Setup::new();
    let url = format!("{}?options=-cstatement_timeout%3D500", setup.server.url());
    let store = store(&setup.rt, &setup.schema, deadpool(&url, 2));
    let queue = builder().build(&setup.rt, store.clone())?;
    let mut tx = setup.pool.begin().await?;
    for value in 1..=PUSHES {
        store.push_in(&mut tx, queue.push(&value).id("report").replace()).await?;
    }
    tx.commit().await?;

    // A call may still time out on an overloaded machine.
    until(&setup.rt, "a call succeeds", async || queue.counts().await.is_ok()).await;
    assert!(setup.rows("job_inbox") > PUSHES - 200);
    until(&setup.rt, "all are admitted", async || {
        queue.counts().await.is_ok_and(|counts| counts.waiting == 1)
    })
    .await;
    assert_eq!(run_all(&setup.queue()).await?, [PUSHES]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lookup_admits_only_a_batch_of_its_id() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.counts().await?;
    setup.sql(
        "select count(mtaio.push('jobs', '7', id => 'reindex')) from generate_series(1, 4000);
         select mtaio.push('jobs', '8', id => 'last')",
    );
    assert_eq!(queue.status("reindex").await?.state, JobState::Waiting);
    // Nothing runs in the background while this thread is blocked.
    assert!(setup.rows("job_inbox") > 1_900);
    assert_eq!(queue.status("last").await?.state, JobState::Waiting);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_change_comes_after_all_committed_pushes_of_its_id() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    let mut tx = setup.pool.begin().await?;
    for value in 1..=300 {
        setup.store.push_in(&mut tx, queue.push(&value).id("report").replace()).await?;
    }
    tx.commit().await?;
    let replace = async || queue.push(&0).id("report").replace().await.is_ok();
    until(&setup.rt, "the push succeeds", replace).await;
    assert_eq!(setup.rows("job_inbox"), 0);
    assert_eq!(run_all(&queue).await?, [0]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_backlog_that_takes_several_calls_to_count_is_counted_exactly() -> anyhow::Result<()> {
    let setup = Setup::new();
    // A call admits 16 pushes, and counts 1,024.
    setup.sql(SMALL_BATCHES);
    let (queue, slow) = (setup.queue(), deadpool(&setup.server.url(), 1).get().await?);
    queue.counts().await?;
    let push = "begin; select mtaio.push('jobs', '0'); set constraints all immediate";
    slow.batch_execute(&setup.qualify(push)).await?;
    setup.push_series(1, 2_500);

    assert_eq!(queue.counts().await?.waiting, 1_024);
    queue.counts().await?;
    assert_eq!(queue.counts().await?.waiting, 2_500);
    slow.batch_execute("commit").await?;
    setup.push_series(2_501, 2_510);
    assert_eq!(queue.counts().await?.waiting, 2_511);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_replacement_keeps_its_position_behind_a_backlog() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.sql(SMALL_BATCHES);
    let queue = setup.queue();
    let mut tx = setup.pool.begin().await?;
    let fillers = (0..60).map(|_| queue.push(&0));
    let keyed =
        [queue.push(&1), queue.push(&9).id("a"), queue.push(&3), queue.push(&2).id("a").replace()];
    setup.store.push_all_in(&mut tx, fillers.chain(keyed.map(|push| push.key("k")))).await?;
    tx.commit().await?;

    // Lookups admit the id's pushes ahead of the rest.
    until(&setup.rt, "all have joined their key", async || {
        queue.status("a").await.is_ok() && setup.rows("job where state = 'waiting'") == 63
    })
    .await;
    assert_eq!(run_all(&queue).await?[60..], [1, 2, 3]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_short_statement_timeout_limits_the_size_of_a_reply() -> anyhow::Result<()> {
    let setup = Setup::new();
    // This stands for a timeout of 32 ms, which allows 64 KiB.
    setup.sql(SMALL_BATCHES);
    let queue = JobQueue::<String>::builder("jobs").build(&setup.rt, setup.store.clone())?;
    let payload = "a".repeat(40_000);
    queue.push_all((0..5).map(|_| queue.push(&payload))).await?;
    setup.sql(
        r#"call mtaio.call(1, '{"op": "take", "is_write": false, "queue": "jobs", "limit": 5, "outcomes": [],
             "settings": {"max_jobs": 9, "lease": 3600000000}}', null)"#,
    );
    assert_eq!(queue.counts().await?.running, 2);
    Ok(())
}

/// Counts rows instead of measuring time.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_old_snapshot_does_not_slow_down_admission() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, pool) = (setup.queue(), deadpool(&setup.server.url(), 2));
    let (old, caller) = (pool.get().await?, pool.get().await?);
    old.batch_execute("begin isolation level repeatable read; select 1").await?;
    setup.push_series(1, 2_000);
    until(&setup.rt, "the backlog is gone", async || {
        queue.counts().await.is_ok() && setup.rows("job_inbox") == 0
    })
    .await;
    setup.sql(
        "select count(mtaio.push('jobs', '0', key => 'k', group_name => (i % 10)::text))
         from generate_series(1, 1200) i",
    );

    let call = r#"begin; select mtaio._run_call(1, '{"op": "counts", "is_write": false, "queue": "jobs"}')"#;
    caller.batch_execute(&setup.qualify(call)).await?;
    let read = "select pg_stat_get_xact_tuples_returned('mtaio.job_inbox_by_key'::regclass)";
    let read: i64 = caller.query_one(&setup.qualify(read), &[]).await?.get(0);
    assert!((1..30_000).contains(&read), "{read} index entries");
    Ok(())
}
