//! One instance answers a quiet queue's notifications. These tests check who starts a job if that
//! instance can't, and how soon. They use a real server in virtual time.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use mtaio::{CancellationToken, Runtime, RuntimeExt, Task};
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::PostgresJobs;
use mtaio_postgres::driver::{Connection, DriverError, Listener, Notifications, Param, Pool};
use mtaio_runtime::Instant;
use mtaio_sim::Sim;
use parking_lot::Mutex;

use super::fleet::Fleet;
use super::simulated::Lockstep;
use super::{builder, ms};

/// It is long, so that a lucky poll rarely hides a missing call for help.
const POLL_INTERVAL: Duration = ms(3_000);

/// A push, a call for help and a take need up to 5 ms each.
const PROMPTLY: Duration = ms(20);

/// How many milliseconds a job takes.
const SHORT: u32 = 50;
const LONG: u32 = 8_000;

/// An instance's way to the server. It delays each statement at random, so any instance can win.
#[derive(Clone)]
struct Link {
    sim: Sim,
    server: Lockstep,
    faults: Arc<Faults>,
}

#[derive(Default)]
struct Faults {
    hangs: AtomicBool,
    fails_calls: AtomicBool,
    /// Like an instance that predates calls for help.
    never_notifies: AtomicBool,
    delays_notifications: AtomicBool,
    listener_lost: CancellationToken,
}

impl Pool for Link {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for Link {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        while self.faults.hangs.load(SeqCst) {
            self.sim.sleep(ms(20)).await;
        }
        if self.faults.fails_calls.load(SeqCst) && sql.contains(".call(") {
            return Err(DriverError::server("08006", "the connection is lost"));
        }
        if self.faults.never_notifies.load(SeqCst) && sql.contains("pg_notify") {
            return Ok(None);
        }

        self.sim.sleep(Duration::from_micros(self.sim.entropy() % 3_000)).await;
        self.server.query(sql, params).await
    }
}

impl Listener for Link {
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        Box::pin(async move {
            let lost = self.faults.listener_lost.clone();
            if lost.is_cancelled() {
                pending::<()>().await;
            }
            let link = self.clone();
            let notifications = self.server.listen(channel).await?.then(move |notification| {
                let link = link.clone();
                async move {
                    if link.faults.delays_notifications.load(SeqCst) {
                        link.sim.sleep(ms(2)).await;
                    }
                    notification
                }
            });
            Ok(notifications.take_until(async move { lost.cancelled().await }).boxed())
        })
    }
}

struct Instance {
    store: PostgresJobs,
    queue: JobQueue<u32>,
    faults: Arc<Faults>,
    stop: CancellationToken,
    run: Task<()>,
}

/// Three listening instances, of which one answers, and another that only pushes.
struct Team {
    fleet: Fleet,
    instances: Vec<Instance>,
    pusher: JobQueue<u32>,
    /// When each job started, and on which instance.
    starts: Arc<Mutex<Vec<(Instant, usize)>>>,
    /// The instance that answered before the test's fault.
    first: usize,
}

impl Team {
    async fn start(fleet: Fleet, workers: usize) -> Result<Self> {
        let pusher = builder().build(&fleet.sim, fleet.polling().build(&fleet.sim)?)?;
        let mut team =
            Self { fleet, instances: Vec::new(), pusher, starts: Arc::default(), first: 0 };
        for _ in 0..3 {
            team.add_instance(workers)?;
            team.fleet.sim.sleep(ms(137)).await;
        }

        for _ in 0..20 {
            team.fleet.pool.take_statements();
            team.expect_prompt_start(&team.pusher, SHORT).await?;
            let statements = team.fleet.pool.take_statements();
            // A push, a take and an outcome.
            if statements.len() == 3 {
                team.first = team.last_taker();
                return Ok(team);
            }
        }
        anyhow::bail!("the instances keep racing for each job")
    }

    fn add_instance(&mut self, workers: usize) -> Result<()> {
        let sim = self.fleet.sim.clone();
        let faults = Arc::<Faults>::default();
        let server = self.fleet.pool.clone();
        let link = Link { sim: sim.clone(), server, faults: Arc::clone(&faults) };
        let store = PostgresJobs::builder(link.clone()).schema(self.fleet.schema.clone());
        let store = store.listen_with(link).poll_interval(POLL_INTERVAL).build(&sim)?;
        let queue = builder().build(&sim, store.clone())?;

        let stop = CancellationToken::new();
        let run = self.fleet.sim.spawn({
            let number = self.instances.len();
            let starts = Arc::clone(&self.starts);
            let queue = queue.clone();
            let stop = stop.clone();
            async move {
                let run = queue.run(workers, async |job: Job<u32>| {
                    starts.lock().push((sim.now(), number));
                    sim.sleep(ms((*job).into())).await;
                    anyhow::Ok(())
                });
                drop(run.until(&stop).await);
            }
        });
        self.instances.push(Instance { store, queue, faults, stop, run });
        Ok(())
    }

    fn first(&self) -> &Instance {
        &self.instances[self.first]
    }

    fn last_taker(&self) -> usize {
        self.starts.lock().last().expect("a job should have started").1
    }

    /// Returns how many jobs start within `period`.
    async fn count_starts(&self, period: Duration) -> usize {
        let before = self.starts.lock().len();
        self.fleet.sim.sleep(period).await;
        self.starts.lock().len() - before
    }

    /// Pushes a job, and returns how long it waited. A short job has ended by then.
    async fn pickup(&self, pusher: &JobQueue<u32>, job: u32) -> Result<Duration> {
        let sim = &self.fleet.sim;
        let pushed_at = sim.now();
        let index = self.starts.lock().len();
        pusher.push(&job).await?;
        while self.starts.lock().len() == index {
            assert!(sim.now() < pushed_at + POLL_INTERVAL + PROMPTLY, "a poll should find the job");
            sim.sleep(ms(1)).await;
        }

        sim.sleep(ms(100)).await;
        Ok(self.starts.lock()[index].0 - pushed_at)
    }

    async fn expect_prompt_start(&self, pusher: &JobQueue<u32>, job: u32) -> Result<()> {
        let waited = self.pickup(pusher, job).await?;
        assert!(waited <= PROMPTLY, "the job waited {waited:?}");
        Ok(())
    }

    async fn expect_prompt_starts(&self) -> Result<()> {
        for _ in 0..5 {
            self.expect_prompt_start(&self.pusher, SHORT).await?;
        }
        Ok(())
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_hangs_costs_one_poll_and_can_resume() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 4).await?;
        team.first().faults.hangs.store(true, SeqCst);
        team.pickup(&team.pusher, SHORT).await?;
        team.expect_prompt_starts().await?;

        team.first().faults.hangs.store(false, SeqCst);
        team.expect_prompt_starts().await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_dies_during_a_job_costs_one_poll() -> Result<()> {
    Fleet::check(async |fleet| {
        let mut team = Team::start(fleet, 4).await?;
        team.expect_prompt_start(&team.pusher, LONG).await?;
        let dead = team.instances.remove(team.first);
        dead.faults.hangs.store(true, SeqCst);
        drop(dead.run);

        team.pickup(&team.pusher, SHORT).await?;
        team.expect_prompt_starts().await?;
        // This lets its remaining tasks end.
        dead.faults.hangs.store(false, SeqCst);
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_busy_instance_calls_for_help() -> Result<()> {
    Fleet::check(busy_instance_calls_for_help)
}

pub(super) async fn busy_instance_calls_for_help(fleet: Fleet) -> Result<()> {
    let team = Team::start(fleet, 1).await?;
    for _ in 0..3 {
        team.expect_prompt_start(&team.pusher, LONG).await?;
    }
    Ok(())
}

/// A store stops listening if none of its workers has waited for a while, and then can't call for help.
#[test]
#[ignore = "needs PostgreSQL"]
fn no_instance_relies_on_one_that_has_been_busy_for_minutes() -> Result<()> {
    for busy_time in [ms(600_000), ms(605_000)] {
        Fleet::check(async |fleet| {
            let team = Team::start(fleet, 1).await?;
            team.expect_prompt_start(&team.pusher, 100 * LONG).await?;
            team.fleet.sim.sleep(busy_time).await;
            team.expect_prompt_starts().await
        })?;
    }
    Ok(())
}

/// The reply to its own push can wake it before the notification does.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_busy_instance_calls_for_help_with_its_own_push() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 1).await?;
        team.first().faults.delays_notifications.store(true, SeqCst);
        team.expect_prompt_start(&team.first().queue, LONG).await?;
        team.expect_prompt_start(&team.first().queue, LONG).await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_shuts_down_calls_for_help() -> Result<()> {
    Fleet::check(leaving_instance_calls_for_help)
}

pub(super) async fn leaving_instance_calls_for_help(fleet: Fleet) -> Result<()> {
    let mut team = Team::start(fleet, 4).await?;
    let leaving = team.instances.remove(team.first);
    leaving.stop.cancel();
    leaving.run.await?;
    // Its process exits.
    leaving.faults.hangs.store(true, SeqCst);
    team.expect_prompt_starts().await
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_shutdown_barely_waits_for_a_server_that_hangs() -> Result<()> {
    Fleet::check(async |fleet| {
        let mut team = Team::start(fleet, 4).await?;
        let leaving = team.instances.remove(team.first);
        leaving.faults.hangs.store(true, SeqCst);

        let began = team.fleet.sim.now();
        leaving.stop.cancel();
        leaving.run.await?;
        assert!(team.fleet.sim.now() - began <= ms(500));
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_drains_calls_for_help() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 4).await?;
        team.expect_prompt_start(&team.pusher, LONG).await?;
        team.first().stop.cancel();
        team.expect_prompt_starts().await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_whose_take_fails_calls_for_help() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 4).await?;
        team.first().faults.fails_calls.store(true, SeqCst);
        team.expect_prompt_starts().await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_loses_its_listener_calls_for_help() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 4).await?;
        team.first().faults.listener_lost.cancel();
        team.fleet.sim.sleep(ms(1_000)).await;
        team.expect_prompt_starts().await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_busy_instance_that_never_calls_for_help_costs_one_poll() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 1).await?;
        team.first().faults.never_notifies.store(true, SeqCst);
        team.expect_prompt_start(&team.pusher, 2 * LONG).await?;
        team.pickup(&team.pusher, SHORT).await?;
        team.expect_prompt_starts().await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn all_instances_start_jobs_when_a_pause_ends() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 1).await?;
        team.pusher.pause().await?;
        for _ in 0..3 {
            team.pusher.push(&LONG).await?;
        }
        assert_eq!(team.count_starts(ms(100)).await, 0);

        team.pusher.resume().await?;
        assert_eq!(team.count_starts(PROMPTLY).await, 3);
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_delayed_job_starts_on_time_if_the_answering_instance_is_busy_by_then() -> Result<()> {
    for delay in [ms(300), ms(4_000)] {
        Fleet::check(async |fleet| {
            let team = Team::start(fleet, 1).await?;
            let due = team.fleet.sim.now() + delay;
            team.pusher.push(&SHORT).delay(delay).await?;
            team.fleet.sim.sleep(ms(50)).await;
            team.expect_prompt_start(&team.pusher, LONG).await?;

            team.fleet.sim.sleep_until(due).await;
            assert_eq!(team.count_starts(PROMPTLY).await, 1, "{delay:?}");
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL"]
fn long_jobs_spread_over_the_instances() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 32).await?;
        team.starts.lock().clear();
        for _ in 0..24 {
            team.expect_prompt_start(&team.pusher, LONG).await?;
        }

        let kept = team.starts.lock().iter().filter(|start| start.1 == team.first).count();
        assert!(kept <= 16, "one instance runs {kept} of 24 jobs");
        Ok(())
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_follower_finds_a_silent_commit_for_a_queue_that_only_it_runs() -> Result<()> {
    Fleet::check(async |fleet| {
        let team = Team::start(fleet, 4).await?;
        let fleet = &team.fleet;
        let follower = &team.instances[(team.first + 1) % 3];
        let _workers =
            fleet.work(JobQueue::builder("other").build(&fleet.sim, follower.store.clone())?);
        fleet.sim.sleep(POLL_INTERVAL).await;

        // The first push notifies, and the second finds its queue's bit set.
        let pushes = "do $$ begin
            set constraints all immediate;
            perform mtaio.push('jobs', '0');
            perform setval('mtaio.job_wakeup', 9223372036854775807);
            perform mtaio.push('other', '0');
        end $$";
        let pushes = pushes.replace("mtaio.", &format!("{}.", fleet.schema.name()));
        fleet.pool.clone().query(&pushes, &[]).await?;
        fleet.next_start(ms(100) + PROMPTLY).await;
        Ok(())
    })
}
