//! Several instances on a real server in virtual time: which calls they save, and what they still notice.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::driver::Connection;
use mtaio_postgres::{PostgresJobs, PostgresJobsBuilder, Schema};
use mtaio_runtime::Instant;
use mtaio_sim::Sim;
use parking_lot::Mutex;

use super::simulated::Lockstep;
use super::{builder, ms};
use crate::server::{Server, unique_schema};

pub(super) struct Fleet {
    pub(super) sim: Sim,
    pub(super) schema: Schema,
    pub(super) pool: Lockstep,
    starts: Arc<Mutex<Vec<Instant>>>,
}

impl Fleet {
    pub(super) fn check(test: impl AsyncFnOnce(Self) -> Result<()>) -> Result<()> {
        Self::check_via(&Server::shared().url(), test)
    }

    /// Sends all statements to `url`, and listens on a direct connection.
    pub(super) fn check_via(url: &str, test: impl AsyncFnOnce(Self) -> Result<()>) -> Result<()> {
        let schema = unique_schema();
        Server::shared().sql(&schema.migration_sql());
        Sim::run(0, async |sim| {
            let pool = Lockstep::install_via(&sim, Server::shared(), &schema, url);
            test(Self { sim: sim.clone(), schema, pool, starts: Arc::default() }).await?;
            // A store's tasks end at its next poll.
            sim.sleep(ms(11_000)).await;
            Ok(())
        })
    }

    pub(super) fn polling(&self) -> PostgresJobsBuilder<Lockstep> {
        PostgresJobs::builder(self.pool.clone()).schema(self.schema.clone())
    }

    pub(super) fn listening(&self) -> PostgresJobsBuilder<Lockstep> {
        self.polling().listen_with(self.pool.clone())
    }

    fn queue(&self, store: PostgresJobsBuilder<Lockstep>) -> Result<JobQueue<u32>> {
        Ok(builder().build(&self.sim, store.build(&self.sim)?)?)
    }

    /// Starts workers whose jobs take as many milliseconds as their values say.
    pub(super) fn work(&self, queue: JobQueue<u32>) -> Task<()> {
        let sim = self.sim.clone();
        let starts = Arc::clone(&self.starts);
        self.sim.spawn(async move {
            let run = queue.run(2, async |job: Job<u32>| {
                starts.lock().push(sim.now());
                sim.sleep(ms((*job).into())).await;
                anyhow::Ok(())
            });
            drop(run.await);
        })
    }

    /// Waits, and returns how long after this call the next job started.
    pub(super) async fn next_start(&self, within: Duration) -> Duration {
        let began = self.sim.now();
        self.sim.sleep(within).await;
        self.starts.lock().pop().expect("a job has started").saturating_duration_since(began)
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_job_costs_a_listening_fleet_one_take_and_no_poll() -> Result<()> {
    const JOBS: usize = 20;
    Fleet::check(async |fleet| {
        let mut workers = Vec::new();
        for _ in 0..3 {
            let store = fleet.listening().build(&fleet.sim)?;
            for name in ["jobs", "idle"] {
                workers.push(fleet.work(JobQueue::builder(name).build(&fleet.sim, store.clone())?));
            }
        }
        let queue = fleet.queue(fleet.polling())?;
        fleet.sim.sleep(ms(1_000)).await;
        fleet.pool.take_statements();

        for job in 0..JOBS {
            queue.push(&50).key(job).group(job % 3).await?;
            assert!(fleet.next_start(ms(200)).await <= ms(5));
        }
        let statements = fleet.pool.take_statements();
        let polls = statements.iter().filter(|sql| sql.contains(".poll(")).count();
        assert!(polls <= 3 * 9, "{polls} polls, expected only the regular ones");
        let calls = statements.len() - polls;
        // The first jobs decide which instance answers.
        assert!(
            calls <= 3 * JOBS + 6,
            "{calls} calls, expected a push, a take and an outcome each"
        );

        fleet.sim.sleep(ms(2_000)).await;
        let later = fleet.pool.take_statements();
        assert!(
            later.iter().all(|sql| sql.contains(".poll(")),
            "an outcome woke workers: {later:?}"
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_empty_queue_costs_one_take_a_minute() -> Result<()> {
    Fleet::check(async |fleet| {
        let _workers = fleet.work(fleet.queue(fleet.listening().poll_interval(ms(5_000)))?);
        fleet.sim.sleep(ms(1_000)).await;
        fleet.pool.take_statements();

        fleet.sim.sleep(ms(120_000)).await;
        let statements = fleet.pool.take_statements();
        assert_eq!(statements.iter().filter(|sql| sql.contains(".call(")).count(), 2);
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn idle_workers_notice_a_change_that_gives_them_no_job() -> Result<()> {
    Fleet::check(async |fleet| {
        let other =
            builder().max_attempts(1).build(&fleet.sim, fleet.polling().build(&fleet.sim)?)?;
        other.push(&0).id("dead").await?;
        other.run(1, async |_| Err::<(), _>("it fails")).until_idle().await.into_result()?;
        let idle = fleet.queue(fleet.listening().poll_interval(ms(2_000)))?;
        let _workers = fleet.work(idle.clone());
        let takes_after_a_while = async || {
            fleet.pool.take_statements();
            fleet.sim.sleep(ms(12_100)).await;
            fleet.pool.take_statements().iter().filter(|sql| sql.contains(".call(")).count()
        };
        takes_after_a_while().await;
        assert_eq!(takes_after_a_while().await, 0);

        other.remove("dead").await?;
        assert_eq!(takes_after_a_while().await, 1, "the removal should be noticed");
        other.group("ada").pause().await?;
        assert_eq!(takes_after_a_while().await, 1, "the group's pause should be noticed");
        other.pause().await?;
        assert_eq!(takes_after_a_while().await, 1, "the pause should be noticed");
        other.resume().await?;
        assert_eq!(takes_after_a_while().await, 1, "the end of the pause should be noticed");
        other.push(&0).delay(ms(3_600_000)).await?;
        takes_after_a_while().await;
        assert_eq!(idle.stats().counts.delayed, 1);
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn until_empty_promptly_notices_the_last_job_of_another_instance() -> Result<()> {
    Fleet::check(async |fleet| {
        let queue = fleet.queue(fleet.listening())?;
        let _other = fleet.work(queue.clone());
        for store in [fleet.listening(), fleet.polling()] {
            queue.push(&150).await?;
            fleet.next_start(ms(50)).await;

            let began = fleet.sim.now();
            let draining = fleet.queue(store.poll_interval(ms(10_000)))?;
            draining.run(1, async |_| anyhow::Ok(())).until_empty().await.into_result()?;
            let waited = fleet.sim.now() - began;
            assert!((ms(90)..ms(200)).contains(&waited), "{waited:?}");
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_delayed_job_starts_on_time_at_any_poll_interval() -> Result<()> {
    Fleet::check(async |fleet| {
        let queue = fleet.queue(fleet.polling())?;
        for interval in [ms(500), ms(3_000)] {
            let _workers = fleet.work(fleet.queue(fleet.polling().poll_interval(interval))?);
            for delay in [ms(3_100), ms(5_300), ms(7_700)] {
                fleet.sim.sleep(ms(10_100)).await;
                queue.push(&0).delay(delay).await?;
                let started = fleet.next_start(delay + ms(100)).await;
                assert!(started.abs_diff(delay) <= ms(10), "{started:?}, expected {delay:?}");
            }
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_empty_take_stores_changed_settings() -> Result<()> {
    Fleet::check(async |fleet| {
        let store = fleet.listening().build(&fleet.sim)?;
        for limit in [5, 7] {
            super::run_all(&builder().max_jobs(limit).build(&fleet.sim, store.clone())?).await?;
            let stored = format!("select max_jobs from {}.queue_state", fleet.schema.name());
            assert_eq!(Server::shared().sql(&stored), limit.to_string());
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_quick_poll_finds_a_silent_commit_that_the_take_of_another_queue_has_counted() -> Result<()> {
    Fleet::check(async |fleet| {
        let store = fleet.listening().poll_interval(ms(10_000)).build(&fleet.sim)?;
        let mut workers = Vec::new();
        for name in ["jobs", "other"] {
            workers.push(fleet.work(JobQueue::builder(name).build(&fleet.sim, store.clone())?));
        }
        fleet.sim.sleep(ms(1_000)).await;

        // The first push notifies, and the second finds its queue's bit set.
        let pushes = "do $$ begin
            set constraints all immediate;
            perform mtaio.push('jobs', '0');
            perform setval('mtaio.job_wakeup', 9223372036854775807);
            perform mtaio.push('other', '0');
        end $$";
        let pushes = pushes.replace("mtaio.", &format!("{}.", fleet.schema.name()));
        for round in 1..=3 {
            fleet.pool.clone().query(&pushes, &[]).await?;
            fleet.sim.sleep(ms(30)).await;
            assert_eq!(fleet.starts.lock().len(), 2 * round);
            fleet.sim.sleep(ms(500)).await;
        }
        Ok(())
    })
}
