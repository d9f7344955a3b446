//! Pushing inside the user's transaction.

use std::time::Duration;

use mtaio_jobs::{JobState, Priority, PushError};
use sqlx::Acquire;

use super::{Setup, builder, run_all, until};
use crate::server::deadpool;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_exists_exactly_when_its_transaction_commits() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());

    let mut tx = setup.pool.begin().await?;
    store.push_in(&mut tx, queue.push(&1)).await?;
    tx.rollback().await?;

    let mut tx = setup.pool.begin().await?;
    store.push_in(&mut *tx, queue.push(&2)).await?;
    let mut savepoint = tx.begin().await?;
    store.push_in(&mut savepoint, queue.push(&3)).await?;
    savepoint.rollback().await?;
    assert_eq!(queue.counts().await?.jobs(), 0);
    tx.commit().await?;

    let mut client = deadpool(&setup.server.url(), 1).get().await?;
    let mut tx = client.transaction().await?;
    store.push_in(&mut tx, queue.push(&4)).await?;
    tx.rollback().await?;
    let mut tx = tokio_postgres::Client::transaction(&mut client).await?;
    store.push_in(&mut tx, queue.push(&5)).await?;
    tx.commit().await?;

    assert_eq!(run_all(&queue).await?, [2, 5]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_keeps_its_options() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, hour) = (setup.queue(), Duration::from_hours(1));
    let text = "'); drop table job; --\0\\x";
    let push = queue.push(&1).id(text).key(text).group(text).priority(Priority::High);
    let mut tx = setup.pool.begin().await?;
    let id = setup.store.push_in(&mut tx, push.header("trace", "7").delay(hour)).await?;
    tx.commit().await?;

    let job = queue.status(&id).await?;
    assert_eq!(
        (&*job.id, job.key.as_deref(), job.group.as_deref()),
        (text, Some(text), Some(text))
    );
    assert_eq!((job.state, job.priority), (JobState::Delayed, Priority::High));
    assert_eq!(job.headers["trace"], "7");
    assert!(job.due_in.is_some_and(|due_in| due_in > hour / 2 && due_in <= hour), "{job:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn commits_decide_the_order_of_a_key_and_who_gets_an_id() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    let (mut early, mut late) = (setup.pool.begin().await?, setup.pool.begin().await?);
    store.push_in(&mut late, queue.push(&3).key("k")).await?;
    store.push_in(&mut late, queue.push(&98).key("k").id("duplicate")).await?;
    store.push_in(&mut early, queue.push(&1).key("k").id("duplicate")).await?;
    store.push_in(&mut early, queue.push(&99).key("k").id("replaced")).await?;
    store.push_in(&mut late, queue.push(&2).key("k").id("replaced").replace()).await?;
    early.commit().await?;
    late.commit().await?;
    queue.push(&4).key("k").await?;

    assert_eq!(run_all(&queue).await?, [1, 2, 3, 4]);
    assert_eq!(setup.rows("job_body"), 0);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_full_queue_leaves_the_transaction_usable() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.build(builder().max_jobs(3).max_jobs_per_group(2)));
    let limit = |result: Result<String, PushError>| match result {
        Err(PushError::Store { source, .. }) => source.to_string(),
        other => panic!("{other:?}"),
    };
    queue.push(&1).group("a").await?;
    queue.push(&2).group("a").await?;

    let mut tx = setup.pool.begin().await?;
    assert_eq!(
        limit(store.push_in(&mut tx, queue.push(&9).group("a")).await),
        "the queue is full: 2 jobs in the group, expected fewer than 2"
    );
    store.push_in(&mut tx, queue.push(&3)).await?;
    tx.commit().await?;

    let mut tx = setup.pool.begin().await?;
    queue.counts().await?;
    assert_eq!(
        limit(store.push_in(&mut tx, queue.push(&9)).await),
        "the queue is full: 3 jobs, expected fewer than 3"
    );
    assert_eq!(run_all(&queue).await?.len(), 3);
    store.push_in(&mut tx, queue.push(&4)).await?;
    tx.commit().await?;
    assert_eq!(run_all(&queue).await?, [4]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_instance_that_only_pushes_drains_the_inbox() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    // Outside a transaction, the push has committed when it returns.
    setup.store.push_in(&mut setup.pool.acquire().await?, queue.push(&1)).await?;
    until(&setup.rt, "the job is admitted", async || setup.rows("job") == 1).await;
    assert_eq!(setup.rows("job_inbox"), 0);
    Ok(())
}

/// One call admits about a thousand pushes.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_huge_transaction_holds_up_neither_other_groups_nor_lookups() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.group("import").pause().await?;
    setup.sql(
        "select mtaio.push('jobs', '0', group_name => 'import') from generate_series(1, 5000);
         select mtaio.push('jobs', '1', key => 'k', group_name => 'small') from generate_series(1, 2);
         select mtaio.push('jobs', '0', group_name => 'import') from generate_series(1, 20);
         select mtaio.push('jobs', '2', id => 'last', group_name => 'import')",
    );
    let (small, last) = (queue.group("small"), queue.status("last").await?);
    assert_eq!(last.state, JobState::Waiting);
    // Nothing runs in the background while this thread is blocked.
    assert!(setup.rows("job_inbox") > 3_000);
    assert_eq!(setup.sql("select count(*) from mtaio.job where group_name = 'small'"), "2");
    assert_eq!(small.counts().await?.waiting, 2);
    assert_eq!(queue.counts().await?.waiting, 5_023);

    until(&setup.rt, "the backlog is gone", async || setup.rows("job_inbox") == 0).await;
    assert_eq!(run_all(&queue).await?, [1, 1]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_job_overtakes_its_key_in_a_backlog() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.group("import").pause().await?;
    // Job 2 is admitted early as the first of its group, and job 4 is pushed directly, while jobs 1 and 3 are in the inbox.
    setup.sql(
        "select mtaio.push('jobs', '0', group_name => 'import') from generate_series(1, 2500);
         select mtaio.push('jobs', '0', group_name => 'a', run_at => 'infinity') from generate_series(1, 100);
         select mtaio.push('jobs', '1', key => 'k', group_name => 'a');
         select mtaio.push('jobs', '2', key => 'k', group_name => 'b');
         select mtaio.push('jobs', '3', key => 'k', group_name => 'a')",
    );
    queue.push(&4).key("k").await?;
    until(&setup.rt, "all have joined their key", async || {
        queue.counts().await.is_ok_and(|counts| (counts.waiting, counts.delayed) == (2_504, 100))
    })
    .await;
    assert_eq!(run_all(&queue).await?, [1, 2, 3, 4]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_huge_transaction_that_repeats_one_id_is_admitted_in_batches() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.counts().await?;
    setup.sql("select mtaio.push('jobs', '7', id => 'reindex') from generate_series(1, 5000)");
    queue.counts().await?;
    // Nothing runs in the background while this thread is blocked.
    assert!(setup.rows("job_inbox") > 3_000);
    until(&setup.rt, "the backlog is gone", async || setup.rows("job_inbox") == 0).await;
    assert_eq!(run_all(&queue).await?, [7]);
    Ok(())
}
