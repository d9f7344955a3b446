//! Pushing many jobs inside the user's transaction, and what `push_all_in` shares with `push_in` and `finish_in`.

use std::assert_matches;
use std::pin::Pin;
use std::sync::Arc;

use mtaio::with_causes;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreFuture, Taken, Update,
};
use mtaio_jobs::{Job, JobQueue, MemoryStore, PushError};
use mtaio_postgres::{FinishError, PostgresJobs};
use parking_lot::Mutex;

use super::{Setup, builder, run_all, store};
use crate::server::{deadpool, unique_schema};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_jobs_commit_in_order_or_not_at_all() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue, pool) = (setup.store.clone(), setup.queue(), setup.pool.clone());
    let pushing = queue.clone();
    let task = tokio::spawn(async move {
        for (values, commits) in [(vec![9, 9], false), (vec![], true), (vec![3, 1, 2, 1], true)] {
            let mut tx = pool.begin().await?;
            let pushes = values.iter().map(|value| pushing.push(value).id(value).key("k"));
            assert_eq!(store.push_all_in(&mut tx, pushes).await?, values.len());
            if commits { tx.commit().await? } else { tx.rollback().await? }
        }
        anyhow::Ok(())
    });
    task.await??;
    assert_eq!(run_all(&queue).await?, [3, 1, 2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_full_queue_keeps_the_first_jobs_and_is_counted() -> anyhow::Result<()> {
    let setup = Setup::new();
    // The limit is in the second chunk.
    let (store, queue) = (&setup.store, setup.build(builder().max_jobs(1_002)));
    queue.counts().await?;
    let values = Vec::from_iter(0..1_005);
    let mut tx = setup.pool.begin().await?;
    let pushes = values.iter().map(|value| queue.push(value).id(value));
    let error = store.push_all_in(&mut tx, pushes).await.expect_err("the queue should be full");
    assert!(error.source.is_full() && error.in_doubt.is_empty(), "{error:?}");
    assert_matches!(&error.source, PushError::Store { id, .. } if id == "1002", "{error:?}");
    assert_eq!((error.confirmed.total(), queue.stats().refused), (1_002, 1));

    assert!(store.push_in(&mut tx, queue.push(&0)).await.is_err_and(|error| error.is_full()));
    assert_eq!(queue.stats().refused, 2);
    tx.commit().await?;
    assert_eq!(setup.rows("job_body"), 1_002);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_invalid_push_ends_the_call_and_leaves_the_transaction_usable() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, other) = (setup.queue(), setup.build(JobQueue::builder("other")));
    let mut tx = setup.pool.begin().await?;
    for (invalid, expected) in [
        (queue.push(&0).id(""), "invalid `id`"),
        (other.push(&0), "invalid `queue`: \"other\", expected the queue of the first push"),
    ] {
        let pushes = [queue.push(&1), invalid, queue.push(&2)];
        let error = setup
            .store
            .push_all_in(&mut tx, pushes)
            .await
            .expect_err("an invalid job should fail the batch");
        assert_eq!(error.confirmed.total(), 1);
        assert!(error.source.to_string().starts_with(expected), "{error:?}");
    }
    tx.commit().await?;
    assert_eq!(run_all(&queue).await?, [1, 1]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_queue_from_another_store_or_schema_is_rejected() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (rt, schema) = (&setup.rt, unique_schema());
    let elsewhere = store(rt, &schema, deadpool(&setup.server.url(), 1));
    let mut tx = setup.pool.begin().await?;
    let in_memory = builder().build(rt, Arc::new(MemoryStore::new()))?;
    let in_schema = format!("the PostgreSQL schema {:?}", schema.name());
    for (queue, location) in
        [(&in_memory, "memory"), (&builder().build(rt, elsewhere)?, &in_schema)]
    {
        let expected = format!(
            "invalid `queue`: \"jobs\" in {location}, expected a queue in this store's schema"
        );
        let one = setup.store.push_in(&mut tx, queue.push(&1)).await;
        assert_eq!(one.expect_err("a foreign queue should be rejected").to_string(), expected);
        let all = setup.store.push_all_in(&mut tx, [queue.push(&1)]).await;
        assert_eq!(
            all.expect_err("a foreign queue should be rejected").source.to_string(),
            expected
        );
    }
    tx.commit().await?;
    assert_eq!(setup.rows("job_body"), 0);

    // The store's own queue has the same name, so the statement alone would succeed.
    let (queue, outcome) = (setup.queue(), Mutex::new(None));
    queue.push(&1).await?;
    let run = queue.run(1, async |job: Job<u32>| {
        let mut tx = setup.pool.begin().await?;
        let finished = setup.store.finish_in(&mut tx, &in_memory, &job).await;
        let is_aborted = sqlx::query("select").execute(&mut *tx).await.is_err();
        *outcome.lock() = Some((finished, is_aborted));
        anyhow::Ok(tx.rollback().await?)
    });
    run.until_idle().await.into_result()?;
    let Some((Err(error @ FinishError::Invalid(_)), true)) = &*outcome.lock() else {
        panic!("expected an error and an aborted transaction");
    };
    assert!(with_causes(error).contains("\"jobs\" in memory"), "{error:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_queue_from_a_wrapper_or_the_same_schema_is_accepted() -> anyhow::Result<()> {
    let setup = Setup::new();
    let twin = store(&setup.rt, &setup.schema, deadpool(&setup.server.url(), 2));
    let wrapped = builder().build(&setup.rt, Wrapper(twin.clone()))?;
    for queue in [builder().build(&setup.rt, twin)?, wrapped] {
        setup.store.push_in(&mut setup.pool.acquire().await?, queue.push(&1)).await?;
        let finished = Mutex::new(Vec::new());
        let run = queue.run(1, async |job: Job<u32>| {
            let mut tx = setup.pool.begin().await?;
            let result = setup.store.finish_in(&mut tx, &queue, &job).await;
            finished.lock().push(result.is_ok());
            anyhow::Ok(tx.commit().await?)
        });
        run.until_idle().await.into_result()?;
        assert_eq!(finished.into_inner(), [true]);
    }
    Ok(())
}

/// A user's store, which forwards only the required methods.
struct Wrapper(PostgresJobs);

macro_rules! forward {
    ($($method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $method<'a>(&'a self, queue: &'a QueueInfo, $($argument: $type),*) -> $output {
            self.0.$method(queue, $($argument),*)
        }
    )*};
}

impl JobStore for Wrapper {
    forward! {
        push(job: NewJob) -> StoreFuture<'a, Pushed>;
        take(ended: Vec<Ended>, limit: usize) -> StoreFuture<'a, Taken>;
        wait(since: u64) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;
        update(updates: Vec<Update>) -> StoreFuture<'a, Vec<Hold>>;
        find(ids: Vec<String>, detail: Detail) -> StoreFuture<'a, Vec<Option<JobRecord>>>;
        find_durable(ids: Vec<String>, detail: Detail) -> StoreFuture<'a, Vec<Option<JobRecord>>>;
        list(filter: Filter, after: Option<String>, limit: usize) -> StoreFuture<'a, RecordPage>;
        control(command: Command) -> StoreFuture<'a, usize>;
        groups(query: GroupQuery) -> StoreFuture<'a, Vec<GroupStatus>>;
        queue_names(limit: usize) -> StoreFuture<'a, Vec<String>>;
        dead(after: u64, limit: usize) -> StoreFuture<'a, Vec<DeadJob>>;
        retry(ids: Vec<String>) -> StoreFuture<'a, usize>;
        remove(ids: Vec<String>) -> StoreFuture<'a, usize>;
        counts() -> StoreFuture<'a, Counts>;
    }
}
