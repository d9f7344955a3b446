//! A schedule catches up on the runs that it has missed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::Overlap;
use mtaio_test::{Hooked, Hooks};

use super::wrong_clocks::set_clock_ahead;
use super::{Setup, builder, ms, run_all, until};

const HOUR: u64 = 60 * 60;

/// The seconds by which the wall clock has stepped, in place of an outage of that length.
#[derive(Clone, Default)]
struct Steps(Arc<AtomicU64>);

impl Steps {
    /// Steps the server's clock too.
    fn skip(&self, setup: &Setup<'_>, seconds: u64) {
        let ahead = self.0.load(Ordering::Relaxed) + seconds;
        set_clock_ahead(setup, ahead as i64);
        self.0.store(ahead, Ordering::Relaxed);
    }
}

impl Hooks for Steps {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        rt.wall_clock() + Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

fn second(time: SystemTime) -> u32 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as u32
}

fn hour(time: SystemTime) -> u32 {
    second(time) / HOUR as u32
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_period_is_billed_once_and_in_order_despite_crashes_and_outages() -> Result<()> {
    let setup = Setup::new();
    let rt = Hooked { rt: setup.rt.clone(), hooks: Steps::default() };
    let start = || {
        let queue = builder().build(&rt, setup.store.clone())?;
        queue.schedule("0 * * * *", "bill", hour).overlap(Overlap::Queue).start()
    };

    let first = start()?;
    until(&rt, "it has stored `done`", async || setup.rows("job_step") == 1).await;
    drop(first);
    let first_hour = hour(rt.wall_clock()) + 1;

    let (queue, mut billed) = (setup.queue(), Vec::new());
    for (outage, lifetime) in [(3, 0), (1, 5), (96, 20), (2, 50), (30, 150), (96, 400), (1, 10)] {
        rt.hooks.skip(&setup, outage * HOUR);
        let instances = [start()?, start()?];
        rt.sleep(ms(lifetime)).await;
        drop(instances);
        billed.extend(run_all(&queue).await?);
    }

    let _last = start()?;
    let last_hour = hour(rt.wall_clock());
    until(&rt, "the last hour is billed", async || {
        billed.extend(run_all(&queue).await.unwrap());
        billed.contains(&last_hour)
    })
    .await;
    // A real hour may begin during the test.
    billed.retain(|hour| (first_hour..=last_hour).contains(hour));
    assert_eq!(billed, Vec::from_iter(first_hour..=last_hour));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_schedule_catches_up_after_a_canary_has_gone() -> Result<()> {
    const OUTAGE: u64 = 100;

    let setup = Setup::new();
    let rt = Hooked { rt: setup.rt.clone(), hooks: Steps::default() };
    let start = |expression| {
        let queue = builder().build(&rt, setup.store.clone())?;
        queue.schedule(expression, "bill", second).overlap(Overlap::Queue).start()
    };
    let exists =
        |rows: &str| setup.sql(&format!("select count(*) from mtaio.job_step {rows}")) == "1";

    let first = start("* * * * * *")?;
    until(&rt, "it has stored `done`", async || exists("where name = 'done'")).await;
    let first_second = second(rt.wall_clock()) + 1;

    let canary = start("@yearly")?;
    // The guest can store its progress before the canary has stored any.
    let caught_up = "guest, mtaio.job_step owner \
        where guest.name = 'guest' and owner.name = 'done' and guest.value >= owner.value";
    until(&rt, "the first has carried on beside the canary", async || exists(caught_up)).await;
    drop((first, canary));

    rt.hooks.skip(&setup, OUTAGE);
    let _last = start("* * * * * *")?;
    let last_second = second(rt.wall_clock());
    let (queue, mut billed) = (setup.queue(), Vec::new());
    until(&rt, "a second after the outage is billed", async || {
        billed.extend(run_all(&queue).await.unwrap());
        billed.last() > Some(&last_second)
    })
    .await;
    billed.retain(|second| (first_second..=last_second).contains(second));
    assert_eq!(billed, Vec::from_iter(first_second..=last_second));
    Ok(())
}
