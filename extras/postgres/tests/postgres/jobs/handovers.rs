//! An idle instance notices the work that another one frees or leaves behind.

use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use mtaio::time::Backoff;
use mtaio::{CancellationToken, RuntimeExt, Task};
use mtaio_jobs::{Job, JobQueue, JobQueueBuilder};
use mtaio_sim::net::Net;

use super::fleet::Fleet;
use super::{builder, ms};

/// How long the other instance keeps its job. By then, the idle one polls at its longest interval.
const HELD: Duration = ms(4_300);

/// The instance that has nothing to do.
struct Idle {
    fleet: Fleet,
    listens: bool,
}

impl Idle {
    fn check(test: impl AsyncFn(&Fleet, &Self) -> Result<()>) -> Result<()> {
        [true, false].into_iter().try_for_each(|listens| {
            Fleet::check(async |fleet| {
                let idle = Self { fleet, listens };
                test(&idle.fleet, &idle).await
            })
        })
    }

    fn start(&self, queue: JobQueueBuilder<u32>) -> Result<Task<()>> {
        let fleet = &self.fleet;
        let store = if self.listens { fleet.listening() } else { fleet.polling() };
        Ok(fleet.work(queue.build(&fleet.sim, store.build(&fleet.sim)?)?))
    }

    async fn starts_a_job_after(&self, expected: Duration, case: &str) {
        let tolerance = if self.listens { ms(30) } else { ms(530) };
        let started = self.fleet.next_start(expected + ms(1_000)).await;
        assert!(
            started.abs_diff(expected) <= tolerance,
            "{case}: {started:?}, expected {expected:?}"
        );
    }
}

/// Runs one job on an instance that is shutting down, and so takes no other.
async fn run_last_job(
    fleet: &Fleet,
    queue: JobQueue<u32>,
    result: Result<(), &'static str>,
) -> Task<()> {
    let sim = fleet.sim.clone();
    let task = fleet.sim.spawn(async move {
        let stop = CancellationToken::new();
        let run = queue.run(1, async |_: Job<u32>| {
            stop.cancel();
            sim.sleep(HELD).await;
            result
        });
        drop(run.until(&stop).await);
    });
    fleet.sim.sleep(ms(5)).await;
    task
}

fn other(fleet: &Fleet, queue: JobQueueBuilder<u32>) -> Result<JobQueue<u32>> {
    Ok(queue.build(&fleet.sim, fleet.polling().build(&fleet.sim)?)?)
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stopping_instance_frees_a_key_or_a_slot() -> Result<()> {
    Idle::check(async |fleet, idle| {
        for case in ["key", "queue", "default group", "group"] {
            let settings = || match case {
                "key" => builder(),
                "queue" => builder().max_running(1),
                _ => builder().max_running_per_group(1),
            };
            let queue = other(fleet, settings())?;
            for _ in 0..2 {
                match case {
                    "key" => queue.push(&0).key("ada").await?,
                    "group" => queue.push(&0).group("acme").await?,
                    _ => queue.push(&0).await?,
                };
            }
            let _other = run_last_job(fleet, queue, Ok(())).await;
            let _workers = idle.start(settings())?;
            idle.starts_a_job_after(HELD, case).await;
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stopping_instance_leaves_a_retry_or_releases_its_job() -> Result<()> {
    Idle::check(async |fleet, idle| {
        for backoff in [Some(ms(50)), Some(ms(2_200)), None] {
            let delay = backoff.unwrap_or(ms(1));
            let queue = other(fleet, builder().backoff(Backoff::constant(delay)))?;
            queue.push(&0).await?;
            let other = run_last_job(fleet, queue, Err("down")).await;
            let _workers = idle.start(builder())?;
            if backoff.is_some() {
                idle.starts_a_job_after(HELD + delay, "retry").await;
            } else {
                fleet.sim.sleep(HELD / 2).await;
                drop(other);
                idle.starts_a_job_after(Duration::ZERO, "release").await;
            }
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_dies_with_a_job_that_no_other_has_seen() -> Result<()> {
    Idle::check(async |fleet, idle| {
        let _workers = idle.start(builder())?;
        let host = Net::new(&fleet.sim).host("dying");
        let queue = builder().lease(HELD).build(&host, fleet.polling().build(&host)?)?;
        fleet.sim.sleep(HELD).await;

        // Without a wakeup, the idle instance can't take the job first.
        fleet.pool.drop_listeners();
        fleet.sim.sleep(ms(5)).await;
        queue.push(&0).await?;
        let _dying = host.spawn(async move {
            drop(queue.run(1, async |_: Job<u32>| pending::<Result<()>>().await).await);
        });
        fleet.sim.sleep(ms(5)).await;
        host.crash();
        idle.starts_a_job_after(HELD, "expired lease").await;
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_operator_frees_a_job() -> Result<()> {
    Idle::check(async |fleet, idle| {
        let _workers = idle.start(builder())?;
        let queue = other(fleet, builder())?;
        let group = queue.group("acme");

        queue.pause().await?;
        queue.push(&0).await?;
        fleet.sim.sleep(HELD).await;
        queue.resume().await?;
        idle.starts_a_job_after(Duration::ZERO, "resumed queue").await;

        group.pause().await?;
        queue.push(&0).group("acme").await?;
        fleet.sim.sleep(HELD).await;
        group.resume().await?;
        idle.starts_a_job_after(Duration::ZERO, "resumed group").await;

        group.pause_for(HELD).await?;
        queue.push(&0).group("acme").await?;
        idle.starts_a_job_after(HELD, "end of a pause").await;

        queue.push(&0).id("later").delay(100 * HELD).await?;
        fleet.sim.sleep(HELD).await;
        queue.run_now("later").await?;
        idle.starts_a_job_after(Duration::ZERO, "run now").await;

        queue.push(&0).id("first").delay(HELD / 2).await?;
        queue.push(&0).delay(HELD).await?;
        queue.cancel("first").await?;
        idle.starts_a_job_after(HELD, "timer behind a cancelled one").await;
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_lost_listener_delays_no_job() -> Result<()> {
    Idle::check(async |fleet, idle| {
        let _workers = idle.start(builder())?;
        let queue = other(fleet, builder())?;
        fleet.sim.sleep(HELD).await;
        fleet.pool.drop_listeners();
        for case in ["disconnected", "reconnected"] {
            queue.push(&0).await?;
            idle.starts_a_job_after(Duration::ZERO, case).await;
            fleet.sim.sleep(HELD).await;
        }
        Ok(())
    })
}
