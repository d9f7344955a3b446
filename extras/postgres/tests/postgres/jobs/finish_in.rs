//! Finishing a job inside the user's transaction.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_channel::mpsc;
use futures_util::StreamExt;
use mtaio::{GiveUp, RuntimeExt};
use mtaio_jobs::store::{Hold, JobStore, Start, Update};
use mtaio_jobs::{__private, DelayReason, FailedJob, Job, JobExt, JobQueue, JobState};
use mtaio_postgres::{FinishError, PostgresError};

use super::attempts::{Attempts, fail};
use super::{Setup, builder, ms, until};

/// Returns a queue, and how often its `on_dead` hook was called.
fn counting_deaths(setup: &Setup<'_>, max_attempts: u32) -> (JobQueue<u32>, Arc<AtomicU32>) {
    let deaths = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&deaths);
    let hook = move |_: FailedJob<u32>| {
        counter.fetch_add(1, Ordering::Relaxed);
        async { anyhow::Ok(()) }
    };
    (setup.build(builder().max_attempts(max_attempts).on_dead(hook)), deaths)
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
    assert_matches!(again, Err(FinishError::Lost));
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
        fail(end, job.snooze(ms(3_600_000)).into());

        let is_pending = async || setup.rows("job where (pending).kind = 'snoozing'") == 1;
        until(&setup.rt, "the outcome has arrived", is_pending).await;
        setup.rt.sleep(ms(250)).await;
        assert_eq!(queue.status(id).await?.state, JobState::Running);
        assert_eq!(queue.counts().await?.waiting, 1, "the job should keep its key");

        if commits {
            tx.commit().await?;
        } else {
            tx.rollback().await?;
        }
        let state = if commits { JobState::Succeeded } else { JobState::Delayed };
        let has_ended = async || queue.status(id).await.is_ok_and(|status| status.state == state);
        until(&setup.rt, "the attempt has ended", has_ended).await;
        if !commits {
            let status = queue.status(id).await?;
            assert_eq!(
                (status.delay_reason, status.history.len()),
                (Some(DelayReason::Snoozed), 1)
            );
            queue.remove(id).await?;
        }
        let (next, end) = attempts.next().await;
        assert_eq!(*next, 2);
        end.send(Ok(())).expect("the receiver should be alive");
        queue.wait(next.id()).await?.into_result()?;
    }
    assert_eq!((setup.rows("job_body"), setup.rows("job_attempt")), (0, 0));
    Ok(())
}

/// To the server, a transaction whose host has vanished is one that stays idle.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_servers_idle_timeout_frees_a_job_whose_transaction_never_ends() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    queue.push(&1).id("a").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (job, end) = attempts.next().await;
    let mut tx = setup.pool.begin().await?;
    store.finish_in(&mut tx, &queue, &job).await?;

    // It is set last, so that a slow machine doesn't trigger it early.
    sqlx::raw_sql("set local idle_in_transaction_session_timeout = 500").execute(&mut *tx).await?;
    fail(end, anyhow::anyhow!("the host has vanished"));

    let (retry, end) = attempts.next().await;
    assert_eq!(retry.attempt(), 2);
    tx.commit().await.expect_err("the server should have ended the transaction");
    end.send(Ok(())).expect("the receiver should be alive");
    queue.wait("a").await?.into_result()?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_transaction_gets_an_idle_timeout_unless_it_has_a_shorter_one() -> anyhow::Result<()> {
    const SHOW: &str = "select setting::bigint from pg_settings \
        where name = 'idle_in_transaction_session_timeout'";
    const MINUTE: u64 = 60_000;

    // In minutes: the job's timeout, the transaction's own limit, and the range of the result.
    for (timeout, own, expected) in
        [(None, 0, 12..=12), (None, 60, 12..=12), (None, 5, 5..=5), (Some(120), 0, 119..=122)]
    {
        let setup = Setup::new();
        let mut builder = builder().lease(ms(2 * MINUTE));
        if let Some(timeout) = timeout {
            builder = builder.timeout(ms(timeout * MINUTE));
        }
        let queue: JobQueue<u32> = setup.build(builder);
        queue.push(&1).await?;
        let mut attempts = Attempts::start(&setup, &queue);
        let (job, _end) = attempts.next().await;

        let mut connection = setup.pool.acquire().await?;
        let mut tx = sqlx::Connection::begin(&mut *connection).await?;
        let set = format!("set local idle_in_transaction_session_timeout = '{own}min'");
        sqlx::raw_sql(sqlx::AssertSqlSafe(set)).execute(&mut *tx).await?;
        setup.store.finish_in(&mut tx, &queue, &job).await?;
        let limit: i64 = sqlx::query_scalar(SHOW).fetch_one(&mut *tx).await?;
        assert!(expected.contains(&(u64::try_from(limit)? / MINUTE)), "{limit} ms");

        tx.commit().await?;
        let limit: i64 = sqlx::query_scalar(SHOW).fetch_one(&mut *connection).await?;
        assert_eq!(limit, 0, "the limit should end with the transaction");
    }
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
    let error = removed.expect_err("a removed job should not finish");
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

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_failure_after_the_commit_counts_as_a_success_and_calls_no_hook() -> anyhow::Result<()> {
    let setup = Setup::new();
    for (id, max_attempts) in [("last attempt", 1), ("first attempt", 2)] {
        let (queue, deaths) = counting_deaths(&setup, max_attempts);
        queue.push(&1).id(id).await?;
        let run = queue.run(1, async |job: Job<u32>| {
            let mut tx = setup.pool.begin().await?;
            setup.store.finish_in(&mut tx, &queue, &job).await?;
            tx.commit().await?;
            Err::<(), _>(anyhow::anyhow!("too late"))
        });
        let (report, stats) = (run.until_idle().await.into_result()?, queue.stats());
        assert_eq!((report.succeeded, report.failed, report.given_up), (1, 0, 0));
        assert_eq!((stats.succeeded, stats.failed, stats.given_up), (1, 0, 0));
        assert_eq!(deaths.load(Ordering::Relaxed), 0);
        assert_eq!(queue.status(id).await?.state, JobState::Succeeded);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_hook_waits_for_the_open_transaction() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, deaths) = counting_deaths(&setup, 1);
    let mut attempts = Attempts::start(&setup, &queue);
    for (id, state, calls) in [("commit", JobState::Succeeded, 0), ("rollback", JobState::Dead, 1)]
    {
        queue.push(&1).id(id).await?;
        let (job, end) = attempts.next().await;
        let mut tx = setup.pool.begin().await?;
        setup.store.finish_in(&mut tx, &queue, &job).await?;
        fail(end, GiveUp::new("no").into());
        setup.rt.sleep(ms(250)).await;
        assert_eq!(deaths.load(Ordering::Relaxed), 0);

        if id == "commit" { tx.commit().await } else { tx.rollback().await }?;
        assert_eq!((queue.wait(id).await?.state, deaths.load(Ordering::Relaxed)), (state, calls));
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_cannot_be_finished_once_its_hook_runs() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (called, mut calls) = mpsc::unbounded();
    let queue = setup.build(builder().on_dead(move |_: FailedJob<u32>| {
        called.unbounded_send(()).expect("the receiver should be alive");
        std::future::pending::<anyhow::Result<()>>()
    }));
    queue.push(&1).await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (job, end) = attempts.next().await;
    fail(end, GiveUp::new("no").into());
    calls.next().await;
    let late = setup.store.finish_in(&mut setup.pool.begin().await?, &queue, &job).await;
    assert_matches!(late, Err(FinishError::Lost));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn finishing_a_job_that_compensates_ends_it_as_cancelled() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (pool, store, plain) = (setup.pool.clone(), setup.store.clone(), setup.queue());
    let undo = move |job: Job<u32>| {
        let (pool, store, queue) = (pool.clone(), store.clone(), plain.clone());
        async move {
            job.set_result("refunded")?;
            let mut tx = pool.begin().await?;
            store.finish_in(&mut tx, &queue, &job).await?;
            tx.commit().await?;
            Err::<(), _>(anyhow::anyhow!("too late"))
        }
    };
    let queue = setup.build(builder().on_cancel(undo));
    queue.push(&1).id("a").await?;
    let handler = async |job: Job<u32>| {
        job.step("charge", async |_| anyhow::Ok(7)).await?;
        job.sleep("cool off", ms(3_600_000)).await
    };
    queue.run(1, handler).until_idle().await.into_result()?;
    // The setting is stored with the steps, so an instance without it may cancel.
    assert!(setup.queue().cancel("a").await?);

    let report = queue.run(1, handler).until_idle().await.into_result()?;
    assert_eq!((report.cancelled, report.succeeded, report.failed), (1, 0, 0));
    let status = queue.status("a").await?;
    assert_eq!((status.state, status.result_json), (JobState::Cancelled, None));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn regaining_an_expired_lease_does_not_let_a_dying_attempt_finish() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    let info = __private::settings_in(&queue, store)?;
    queue.push(&1).id("a").await?;
    let fence = store.take(info, Vec::new(), 1).await?.jobs[0].fence;
    assert_eq!(queue.status("a").await?.state, JobState::Running);
    setup.sql("update mtaio.job set at = 0; update mtaio.queue_state set first_lease = 0");
    assert_eq!(queue.status("a").await?.state, JobState::Waiting);

    let renewal = Update::new(Start::new("a", fence));
    let mut last = renewal.clone();
    (last.renews, last.is_last) = (false, true);
    for update in [last, renewal] {
        assert_eq!(store.update(info, vec![update]).await?, [Hold::Held]);
    }
    assert_eq!(queue.status("a").await?.state, JobState::Running);
    let finish = setup.qualify(&format!("select mtaio.finish_in(1, 'jobs', 'a', {fence}, null)"));
    let finished = sqlx::query(sqlx::AssertSqlSafe(finish)).execute(&setup.pool).await;
    let error = finished.expect_err("a revoked attempt should not finish").to_string();
    assert!(error.contains("the attempt no longer holds its job"), "{error}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_that_had_a_step_refused_cannot_be_finished() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().on_cancel(async |_| anyhow::Ok(())));
    queue.push(&1).id("a").await?;
    let handler = async |job: Job<u32>| {
        job.step("charge", |_| queue.cancel("a")).await?;
        let _ignored = job.step("ship", async |_| anyhow::Ok(())).await;
        let mut tx = setup.pool.begin().await?;
        setup.store.finish_in(&mut tx, &queue, &job).await?;
        anyhow::Ok(tx.commit().await?)
    };

    let report = queue.run(1, handler).until_empty().await.into_result()?;
    assert_eq!((report.cancelled, report.succeeded), (2, 0));
    Ok(())
}
