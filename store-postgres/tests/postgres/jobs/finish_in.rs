//! Finishing a job inside the user's transaction.

use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use mtaio::{GiveUp, RuntimeExt, Task};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_postgres::{FinishError, PostgresError};

use super::{Setup, ms, until};

/// Workers whose attempts the test carries out by hand.
struct Attempts {
    started: mpsc::UnboundedReceiver<(Job<u32>, End)>,
    _workers: Task<()>,
}

type End = oneshot::Sender<anyhow::Result<()>>;

impl Attempts {
    fn start(setup: &Setup<'_>, queue: &JobQueue<u32>) -> Self {
        let (queue, (sender, started)) = (queue.clone(), mpsc::unbounded());
        let workers = setup.rt.spawn(async move {
            let run = queue.run(2, async |job: Job<u32>| {
                let (end, outcome) = oneshot::channel();
                sender.unbounded_send((job, end)).expect("the test listens");
                outcome.await?
            });
            drop(run.await);
        });
        Self { started, _workers: workers }
    }

    async fn next(&mut self) -> (Job<u32>, End) {
        self.started.next().await.expect("the workers run")
    }
}

fn fail(end: End, error: anyhow::Error) {
    end.send(Err(error)).expect("the attempt waits");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn after_the_commit_the_job_has_succeeded_whatever_the_handler_says() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    queue.push(&1).id("a").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (job, end) = attempts.next().await;
    job.set_result("receipt 7")?;
    let mut tx = setup.pool.begin().await?;
    store.finish_in(&mut tx, &queue, &job).await?;
    tx.commit().await?;

    let again = store.finish_in(&mut setup.pool.begin().await?, &queue, &job).await;
    assert!(matches!(again, Err(FinishError::Lost)), "{again:?}");
    fail(end, anyhow::anyhow!("too late"));
    let status = queue.wait("a").await?;
    assert_eq!(status.state, JobState::Succeeded);
    assert_eq!(status.result::<String>()?.as_deref(), Some("receipt 7"));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_outcome_waits_for_the_open_transaction() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    let mut attempts = Attempts::start(&setup, &queue);
    for (id, commits) in [("committed", true), ("rolled back", false)] {
        queue.push(&1).id(id).key("k").await?;
        queue.push(&2).key("k").await?;
        let (job, end) = attempts.next().await;
        let mut tx = setup.pool.begin().await?;
        store.finish_in(&mut tx, &queue, &job).await?;
        fail(end, GiveUp::new("no").into());

        let is_pending = async || setup.rows("job where (pending).kind = 'dead'") == 1;
        until(&setup.rt, "the outcome has arrived", is_pending).await;
        setup.rt.sleep(ms(250)).await;
        assert_eq!(queue.status(id).await?.state, JobState::Running);
        assert_eq!(queue.counts().await?.waiting, 1, "the job keeps its key");

        if commits {
            tx.commit().await?;
        } else {
            tx.rollback().await?;
        }
        let (next, end) = attempts.next().await;
        assert_eq!(*next, 2);
        end.send(Ok(())).expect("the attempt waits");
        let status = queue.status(id).await?;
        let expected =
            if commits { (JobState::Succeeded, None) } else { (JobState::Dead, Some("no")) };
        assert_eq!((status.state, status.last_error.as_deref()), expected);
        queue.wait(next.id()).await?.into_result()?;
    }
    queue.remove("rolled back").await?;
    assert_eq!((setup.rows("job_body"), setup.rows("job_attempt")), (0, 0));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_attempt_that_has_lost_its_job_cannot_commit() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    setup.sql("create table mtaio.effect ()");
    let effect = sqlx::AssertSqlSafe(setup.qualify("insert into mtaio.effect default values"));
    queue.push(&1).id("a").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (mut job, mut end) = attempts.next().await;

    for level in [
        "begin isolation level read committed",
        "begin isolation level repeatable read",
        "begin isolation level serializable",
    ] {
        // The snapshot still shows the attempt as the job's holder.
        let mut tx = setup.pool.begin_with(level).await?;
        sqlx::query(sqlx::AssertSqlSafe(effect.0.as_str())).execute(&mut *tx).await?;
        fail(end, anyhow::anyhow!("try again"));
        let stale = job;
        (job, end) = attempts.next().await;
        match store.finish_in(&mut tx, &queue, &stale).await {
            Err(FinishError::Lost) => assert!(level.ends_with("committed")),
            Err(FinishError::Postgres(PostgresError::Unavailable { source, .. })) => {
                assert_eq!(source.sqlstate(), Some("40001"));
            }
            other => panic!("{other:?}"),
        }
        drop(tx.commit().await);
    }
    assert_eq!(setup.rows("effect"), 0);

    queue.remove("a").await?;
    let removed = store.finish_in(&mut setup.pool.begin().await?, &queue, &job).await;
    let error = removed.expect_err("the job was removed");
    assert_eq!(error.to_string(), "can't finish the job: this attempt no longer holds it");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn removing_a_job_after_its_commit_does_not_undo_its_success() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.push(&1).id("a").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (job, end) = attempts.next().await;
    let mut tx = setup.pool.begin().await?;
    setup.store.finish_in(&mut tx, &queue, &job).await?;
    tx.commit().await?;

    queue.remove("a").await?;
    drop(end);
    let has_ended = async || queue.counts().await.is_ok_and(|counts| counts.running == 0);
    until(&setup.rt, "the attempt has ended", has_ended).await;
    assert_eq!(queue.status("a").await?.state, JobState::Succeeded);
    Ok(())
}
