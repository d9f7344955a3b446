//! The lasting effects of a server clock that was ahead, according to "Job operations".

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use mtaio::cache::DistributedCache;
use mtaio::limit::Rate;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, Overlap};
use mtaio_postgres::PostgresNode;
use mtaio_test::log::{Recorder, set_subscriber};

use super::{PATIENCE, Setup, builder, ms, run_all, until};

const DAY: i64 = 24 * 60 * 60;

/// Replaces the function through which the schema reads the server's clock.
pub(super) fn set_clock_ahead(setup: &Setup<'_>, seconds: i64) {
    setup.sql(&format!(
        "create or replace function mtaio.now_micros() returns bigint language sql as
         $$ select ((date_part('epoch', clock_timestamp()) + {seconds}) * 1e6)::bigint $$"
    ));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn resume_releases_the_jobs_that_wait_for_a_rate() -> Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().rate_per_group(Rate::per_minute(1)?));
    assert!(!queue.group("").resume().await?, "nothing should be blocked yet");
    set_clock_ahead(&setup, DAY);
    queue.push(&1).await?;
    queue.push(&1).group("acme").await?;
    assert_eq!(run_all(&queue).await?, [1, 1]);

    // The rate's minute is over, by a right clock.
    set_clock_ahead(&setup, 120);
    queue.push(&2).await?;
    queue.push(&3).group("acme").await?;
    assert_eq!(run_all(&queue).await?, [0; 0]);

    assert!(queue.group("").resume().await?);
    assert_eq!(run_all(&queue).await?, [2]);
    assert!(queue.group("acme").resume().await?);
    assert_eq!(run_all(&queue).await?, [3]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_job_of_a_crashed_worker_keeps_its_slot_until_the_clock_has_caught_up() -> Result<()> {
    let setup = Setup::new();
    let queue = setup.build(builder().max_running(1).lease(Duration::from_mins(30)));
    set_clock_ahead(&setup, DAY);
    queue.push(&1).id("crashed").await?;

    // A worker that is no longer polled reports nothing, as after a crash.
    let has_started = CancellationToken::new();
    let crashed = queue.run(1, async |_: Job<u32>| {
        has_started.cancel();
        pending::<Result<()>>().await
    });
    let mut crashed = pin!(crashed.into_future());
    has_started.run_until_cancelled(&mut crashed).await;

    // The lease is over, by a right clock.
    set_clock_ahead(&setup, 3_600);
    let other = builder()
        .max_running(1)
        .build(&setup.rt, Setup::of(setup.server, setup.schema.clone()).store)?;
    other.push(&2).await?;
    assert_eq!(run_all(&other).await?, [0; 0]);
    other.cancel("crashed").await?;
    assert_eq!(run_all(&other).await?, [0; 0]);
    other.remove("crashed").await?;
    assert_eq!(run_all(&other).await?, [0; 0]);

    set_clock_ahead(&setup, DAY + 3_600);
    assert_eq!(run_all(&other).await?, [2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn clear_removes_the_values_that_outlive_their_ttl() -> Result<()> {
    let setup = Setup::new();
    let node = PostgresNode::builder(setup.pool.clone()).schema(setup.schema.clone());
    let node = node.timeout(PATIENCE).build(&setup.rt)?;
    let cache = DistributedCache::<u32, u32>::builder().namespace("mtaio").node("postgres", node);
    let cache = cache.node_timeout(PATIENCE).default_ttl(ms(50)).build(&setup.rt)?;
    set_clock_ahead(&setup, DAY);
    cache.insert(&1, &7).await?;

    set_clock_ahead(&setup, 0);
    setup.rt.sleep(ms(200)).await;
    assert_eq!(cache.get(&1).await?, Some(7));
    cache.clear().await?;
    assert_eq!(cache.get(&1).await?, None);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_schedule_warns_if_its_clock_is_ahead_of_the_servers() -> Result<()> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    let setup = Setup::new();
    set_clock_ahead(&setup, -DAY);

    let _nightly =
        setup.queue().schedule("0 3 * * *", "nightly", |_| 0).overlap(Overlap::Skip).start()?;
    let has_warned = async || log.events().iter().any(|event| event.field("lead").is_some());
    until(&setup.rt, "it has warned", has_warned).await;
    Ok(())
}
