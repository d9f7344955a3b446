//! `expire_after` is added to a queue that already has jobs.

use std::time::Duration;

use mtaio::Runtime;
use mtaio_jobs::{Job, JobQueue};
use parking_lot::Mutex;

use super::wrong_clocks::set_clock_ahead;
use super::{Setup, builder, run_all};

const HOUR: i64 = 60 * 60;

fn expiring(setup: &Setup<'_>) -> JobQueue<u32> {
    setup.build(builder().expire_after(Duration::from_hours(2)))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn reminders_that_were_pushed_without_the_setting_run_on_time() -> anyhow::Result<()> {
    let setup = Setup::new();
    let earlier = setup.queue();
    let day = Duration::from_hours(24);

    for value in 0..5 {
        earlier.push(&value).delay(day).await?;
    }
    earlier.push(&5).at(setup.rt.wall_clock() + day).await?;
    earlier.push(&6).key("ada").delay(day).await?;
    let mut tx = setup.pool.begin().await?;
    setup.store.push_in(&mut tx, earlier.push(&7).delay(day)).await?;
    setup.store.push_all_in(&mut tx, [&8, &9].map(|value| earlier.push(value).delay(day))).await?;
    tx.commit().await?;

    set_clock_ahead(&setup, 25 * HOUR);
    let mut values = run_all(&expiring(&setup)).await?;
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(0..10));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_reminder_that_was_pushed_without_the_setting_is_retried() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.queue().push(&1).delay(Duration::from_hours(24)).await?;

    set_clock_ahead(&setup, 25 * HOUR);
    let queue = expiring(&setup);
    let attempts = Mutex::new(Vec::new());
    let run = queue.run(1, async |job: Job<u32>| {
        attempts.lock().push(job.attempt());
        anyhow::ensure!(job.attempt() > 1, "the provider is down");
        Ok(())
    });
    run.until_empty().await.into_result()?;
    assert_eq!(attempts.into_inner(), [1, 2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn jobs_expire_while_no_worker_reads_the_inbox() -> anyhow::Result<()> {
    let setup = Setup::new();
    let earlier = setup.queue();
    let hour = Duration::from_hours(1);

    // Each value is the hour at which its job is due.
    earlier.push(&0).await?;
    earlier.push(&1).delay(hour).await?;
    let mut tx = setup.pool.begin().await?;
    setup.store.push_in(&mut tx, earlier.push(&0)).await?;
    setup.store.push_in(&mut tx, earlier.push(&1).delay(hour)).await?;
    setup.store.push_in(&mut tx, earlier.push(&8).delay(8 * hour)).await?;
    tx.commit().await?;
    setup.sql(
        "select mtaio.push('jobs', '0');
         select mtaio.push('jobs', '1', run_at => now() + interval '1 hour')",
    );

    set_clock_ahead(&setup, 9 * HOUR);
    let queue = expiring(&setup);
    assert_eq!(run_all(&queue).await?, [8]);
    assert_eq!(queue.counts().await?.dead, 6);
    Ok(())
}
