//! Replacements and early starts, where they meet the inbox and the server's clock.

use std::collections::BTreeSet;
use std::time::Duration;

use mtaio_jobs::store::{Command, JobStore};
use mtaio_jobs::{__private, Job, JobExt, JobState};
use parking_lot::Mutex;

use super::attempts::{Attempts, fail};
use super::inbox::SMALL_BATCHES;
use super::{Setup, builder, run_all};

const MINUTE: Duration = Duration::from_mins(1);

/// Stops the server's clock, this many minutes after a fixed time.
fn set_clock(setup: &Setup<'_>, minutes: i64) {
    let micros = 1_800_000_000_000_000 + minutes * 60_000_000;
    setup.sql(&format!(
        "create or replace function mtaio.now_micros() returns bigint language sql as 'select {micros}'"
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn jobs_with_one_id_never_share_step_keys_even_if_the_clock_stands_still()
-> anyhow::Result<()> {
    let setup = Setup::new();
    set_clock(&setup, 0);
    let queue = setup.build(builder().remember(Duration::ZERO, 10));
    let keys = Mutex::new(BTreeSet::new());
    let push = |value| queue.push(value).id("a").replace();
    // The second round begins after the id has been forgotten.
    for _ in 0..2 {
        push(&1).await?;
        let run = queue.run(1, async |job: Job<u32>| {
            let key: String =
                job.step("send", async |step| anyhow::Ok(step.idempotency_key())).await?;
            keys.lock().insert(key);
            if *job == 1 {
                queue.push_all([push(&9), push(&2)]).await?;
            } else if *job == 2 {
                let mut tx = setup.pool.begin().await?;
                setup.store.push_all_in(&mut tx, [push(&9), push(&3)]).await?;
                tx.commit().await?;
            }
            anyhow::Ok(())
        });
        assert_eq!(run.until_idle().await.into_result()?.succeeded, 3);
        assert_eq!(setup.rows("job"), 0);
    }
    assert_eq!(keys.into_inner().len(), 6);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn push_times_follow_a_clock_that_was_set_back() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().remember(Duration::ZERO, 10));
    set_clock(&setup, 24);
    queue.push(&1).await?;
    run_all(&queue).await?;
    set_clock(&setup, 0);
    queue.push(&2).id("a").await?;
    set_clock(&setup, 1);
    assert_eq!(queue.status("a").await?.age, Some(MINUTE));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_successor_from_a_transaction_keeps_its_place_and_takes_over_after_a_failure()
-> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue) = (&setup.store, setup.queue());
    queue.push(&1).id("a").key("k").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (_job, end) = attempts.next().await;

    let mut tx = setup.pool.begin().await?;
    store.push_in(&mut tx, queue.push(&2).key("k")).await?;
    store.push_in(&mut tx, queue.push(&9).id("a").key("k").replace()).await?;
    store.push_in(&mut tx, queue.push(&4).key("k")).await?;
    store.push_in(&mut tx, queue.push(&3).id("a").key("k").replace()).await?;
    tx.commit().await?;
    setup.push_series(5, 5);
    fail(end, anyhow::anyhow!("a bad value"));
    assert_eq!(attempts.succeed(4).await, [2, 3, 4, 5]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_successor_keeps_its_place_within_a_backlog() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.sql(SMALL_BATCHES);
    let queue = setup.queue();
    queue.push(&0).id("a").key("k").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (_job, end) = attempts.next().await;

    // The call that ends the attempt admits the successor ahead of the others.
    let mut tx = setup.pool.begin().await?;
    let values = Vec::from_iter(1..=80);
    let pushes = values.iter().map(|value| match value {
        50 => queue.push(value).id("a").key("k").group("other").replace(),
        _ => queue.push(value).key("k"),
    });
    setup.store.push_all_in(&mut tx, pushes).await?;
    tx.commit().await?;
    fail(end, anyhow::anyhow!("a bad value"));
    assert_eq!(attempts.succeed(80).await, values);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_delayed_successor_goes_between_the_commits_before_and_after_its_due_time()
-> anyhow::Result<()> {
    let setup = Setup::new();
    set_clock(&setup, 0);
    let queue = setup.build(builder().lease(MINUTE * 60));
    queue.push(&1).id("a").key("k").await?;
    let mut attempts = Attempts::start(&setup, &queue);
    let (_job, end) = attempts.next().await;

    queue.push(&3).id("a").key("k").delay(MINUTE).replace().await?;
    setup.push_series(2, 2);
    set_clock(&setup, 2);
    setup.push_series(4, 5);
    fail(end, anyhow::anyhow!("a bad value"));
    assert_eq!(attempts.succeed(4).await, [2, 3, 4, 5]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_job_that_runs_early_does_not_overtake_a_backlog() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.sql(SMALL_BATCHES);
    let queue = setup.queue();
    queue.push(&51).id("a").key("k").delay(MINUTE * 60).await?;
    assert_eq!(queue.status("a").await?.state, JobState::Delayed);
    setup.push_series(1, 50);
    let info = __private::settings_in(&queue, &setup.store)?;
    assert_eq!(setup.store.control(info, Command::RunNow(vec!["a".into()], None)).await?, 1);
    assert_eq!(Attempts::start(&setup, &queue).succeed(51).await, Vec::from_iter(1..=51));
    Ok(())
}
