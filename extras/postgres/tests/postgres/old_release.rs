//! A rolling deploy: a process built from the last release keeps working while today's code migrates its database, and
//! then shares the queue with it.
//!
//! `.ci/code/upgrade` builds that process from `.ci/code/old_release.rs`, which describes its input and output, and runs this test.

mod billing;
mod rollback;

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use deadpool_postgres::Pool;
use futures_util::FutureExt;
use futures_util::future::join;
use mtaio::lease::Lease;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::{PostgresJobs, PostgresNode, Schema};
use mtaio_tokio::Tokio;

use crate::leftovers::Leftovers;
use crate::process::Process;
use crate::server::{Server, deadpool, listener};
use crate::versions::{latest_version, version_sql};

/// A time that even an overloaded machine does not need.
const PATIENCE: Duration = Duration::from_mins(2);

/// How many jobs show that a process is working.
const JOBS: usize = 50;

/// The schema before the deploy, which the last release installs.
const OLD_SCHEMA: u32 = 9;

/// The first job id of each process.
const FIRST_OLD_ID: u32 = 0;
const FIRST_EARLY_ID: u32 = 500_000;
const FIRST_NEW_ID: u32 = 1_000_000;
const FIRST_RESTARTED_ID: u32 = 2_000_000;

/// Changes if any routine is created, dropped or replaced.
const ROUTINES: &str = "
    select md5(string_agg(pg_get_functiondef(oid), '' order by oid)) from pg_proc
    where pronamespace = 'mtaio'::regnamespace and prokind in ('f', 'p')";

const LEASE_END: &str = "select max(ends_at) from mtaio.lease where position('leader' in key) > 0";

#[tokio::test]
#[ignore = "needs PostgreSQL and a build of the last release: run `.ci/code/upgrade`"]
async fn it_keeps_working_through_the_migration_and_restarts_after_it() -> Result<()> {
    let (rt, server) = (Tokio::current()?, Server::start());
    server.sql("create table orders (id bigint); create table effects (id bigint)");
    server.restore(&version_sql::<OLD_SCHEMA>(&Schema::default()));
    let mut old = Old::start(&rt, &server, FIRST_OLD_ID, "keep").await?;
    old.makes_progress().await;
    let (new, old_routines) = (New::connect(&rt, &server)?, server.sql(ROUTINES));
    let is_outdated = OLD_SCHEMA < latest_version();

    // Today's workers start before the migration. If the schema is outdated, they have to wait.
    let early_ids = FIRST_EARLY_ID..FIRST_EARLY_ID + JOBS as u32;
    let stop = CancellationToken::new();
    let upgrade = async {
        if is_outdated {
            let refused = new.push(FIRST_EARLY_ID).await.expect_err("the schema should be too old");
            assert!(format!("{refused:#}").contains("call `migrate`"), "{refused:#}");
            old.makes_progress().await;
            assert_eq!((new.ran(), &server.sql(ROUTINES)), (0, &old_routines));
        }

        let leftovers = Leftovers::create(&server, Schema::default());
        migrate(&new, &mut old).await?;
        leftovers.assert_whole();

        for id in early_ids.clone() {
            new.push(id).await?;
        }
        new.works_beside(&mut old).await;
        assert!(new.leader.try_acquire().await?.is_none(), "the old process lost its lease");
        anyhow::Ok(())
    };
    let (upgraded, worked) = join(upgrade.inspect(|_| stop.cancel()), new.work(&stop)).await;
    worked.and(upgraded)?;
    let (routines, lease_end) = (server.sql(ROUTINES), server.sql(LEASE_END));
    assert_eq!(routines != old_routines, is_outdated, "only an outdated schema should change");
    old.commit_long_transactions();

    // Today's workers have stopped, so the old ones must run today's jobs.
    let new_ids = FIRST_NEW_ID..FIRST_NEW_ID + JOBS as u32;
    for id in new_ids.clone() {
        new.push(id).await?;
    }
    old.until("it runs today's jobs", |old| {
        new_ids.clone().all(|id| old.count(&format!("ran {id}")) > 0)
    })
    .await;

    let stop = CancellationToken::new();
    let deploy = async {
        new.works_beside(&mut old).await;
        let is_renewed = |_: &mut Process| server.sql(LEASE_END) != lease_end;
        old.until("it renews its lease", is_renewed).await;
        assert!(new.leader.try_acquire().await?.is_none(), "the old process lost its lease");
        let mut pushed = old.stop().await;
        new.leader.try_acquire().await?.context("the lease wasn't released")?.release().await;

        let mut restarted = Old::start(&rt, &server, FIRST_RESTARTED_ID, "migrate").await?;
        assert_eq!(server.sql(ROUTINES), routines, "the old `migrate` changed routines");
        restarted.commit_long_transactions();
        new.works_beside(&mut restarted).await;
        pushed.extend(restarted.stop().await);
        anyhow::Ok(pushed)
    };
    let (pushed, worked) = join(deploy.inspect(|_| stop.cancel()), new.work(&stop)).await;
    let mut pushed = worked.and(pushed)?;
    pushed.extend(early_ids.chain(new_ids));

    let rest = new.queue.run(4, async |job: Job<u32>| new.apply_effect(&job).await);
    rest.until_idle().await.into_result()?;
    assert_eq!(new.queue.counts().await?.jobs(), 0);
    assert_each_took_effect_once(&server, &pushed);
    println!("{} jobs, of which today's workers ran {}.", pushed.len(), new.ran());
    Ok(())
}

/// Migrates, and prints how that affected the old process's transactions.
async fn migrate(new: &New, old: &mut Old) -> Result<()> {
    // Opening the connections makes the first transactions slow, so measure from here on.
    old.longest_transaction();
    old.makes_progress().await;
    let (before, start) = (old.longest_transaction(), old.rt.now());
    new.store.migrate().await?;
    let migration = old.rt.now() - start;
    old.makes_progress().await;
    let around = old.longest_transaction();
    old.makes_progress().await;
    let after = old.longest_transaction();
    println!("The migration took {migration:.0?}.");
    println!(
        "Longest user transaction: {before:.0?} before, {around:.0?} around, {after:.0?} after it."
    );
    Ok(())
}

fn assert_each_took_effect_once(server: &Server, pushed: &[u32]) {
    let mut surplus = BTreeMap::from_iter(pushed.iter().map(|id| (*id, -1)));
    for id in server.sql("select id from effects").lines() {
        *surplus.entry(id.parse().expect("expected a number")).or_default() += 1;
    }
    surplus.retain(|_, surplus| *surplus != 0);
    assert!(surplus.is_empty(), "jobs with too many or too few effects: {surplus:?}");
}

/// The process of the last release.
struct Old {
    rt: Tokio,
    process: Process,
    /// How many of its transactions have been measured.
    measured: usize,
}

impl Old {
    /// `schema` is `migrate` or `keep`.
    async fn start(rt: &Tokio, server: &Server, first_id: u32, schema: &str) -> Result<Self> {
        let program = std::env::var_os("MTAIO_OLD_RELEASE");
        let program = program.context("MTAIO_OLD_RELEASE is not set: run `.ci/code/upgrade`")?;
        let arguments = [server.url(), first_id.to_string(), schema.to_owned()];
        let process = Process::spawn(Command::new(program).args(arguments));
        let mut old = Self { rt: rt.clone(), process, measured: 0 };
        old.until("it is ready", |old| old.count("ready") > 0).await;
        Ok(old)
    }

    /// Waits for a condition, and checks that the process has reported no failure by then.
    async fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Process) -> bool) {
        let deadline = self.rt.now() + PATIENCE;
        loop {
            let holds = condition(&mut self.process);
            assert_eq!(self.process.values("failed: "), [""; 0], "while waiting until {what}");
            if holds {
                return;
            }
            assert!(self.rt.now() < deadline, "timed out waiting until {what}");
            self.rt.sleep(Duration::from_millis(100)).await;
        }
    }

    async fn makes_progress(&mut self) {
        for event in ["pushed ", "ran "] {
            let goal = self.process.count(event) + JOBS;
            self.until(&format!("it has {event}more jobs"), |old| old.count(event) >= goal).await;
        }
    }

    /// Returns the longest transaction since the previous call.
    fn longest_transaction(&mut self) -> Duration {
        let times = self.process.values("took ");
        let new = &times[std::mem::replace(&mut self.measured, times.len())..];
        let micros = new.iter().map(|micros| micros.parse().expect("expected a number"));
        Duration::from_micros(micros.max().unwrap_or(0))
    }

    fn commit_long_transactions(&mut self) {
        self.process.send("commit");
    }

    /// Stops it gracefully, and returns the jobs that it has pushed.
    async fn stop(mut self) -> Vec<u32> {
        self.process.send("stop");
        self.until("it has stopped", |old| old.count("stopped") > 0).await;
        self.process
            .values("pushed ")
            .iter()
            .map(|id| id.parse().expect("expected a number"))
            .collect()
    }
}

/// An instance of today's code.
struct New {
    store: PostgresJobs,
    queue: JobQueue<u32>,
    leader: Lease,
    pool: Pool,
    ran: AtomicUsize,
}

impl New {
    fn connect(rt: &Tokio, server: &Server) -> Result<Self> {
        let pool = |size| deadpool(&server.url(), size);
        let store = PostgresJobs::builder(pool(2)).listen_with(listener(&server.url()));
        let store = store.timeout(PATIENCE).build(rt)?;
        let queue = JobQueue::builder("jobs").lease(PATIENCE).build(rt, store.clone())?;
        let node = PostgresNode::builder(pool(1)).timeout(PATIENCE).build(rt)?;
        let leader = Lease::builder(&node, "leader").timeout(PATIENCE).build(rt)?;
        Ok(Self { store, queue, leader, pool: pool(4), ran: AtomicUsize::new(0) })
    }

    /// Pushes directly or in a transaction, with the same keys as the old process.
    async fn push(&self, id: u32) -> Result<()> {
        let push = self.queue.push(&id).key(id % 16);
        if id.is_multiple_of(2) {
            push.await?;
        } else {
            let mut client = self.pool.get().await?;
            let mut tx = client.transaction().await?;
            self.store.push_in(&mut tx, push).await?;
            tx.commit().await?;
        }
        Ok(())
    }

    async fn work(&self, stop: &CancellationToken) -> Result<()> {
        let run = self.queue.run(4, async |job: Job<u32>| self.apply_effect(&job).await);
        run.until(stop).await.into_result()?;
        let stats = self.queue.stats();
        assert_eq!(
            (stats.failed, stats.given_up, stats.lost),
            (0, 0, 0),
            "today's handlers failed"
        );
        Ok(())
    }

    async fn apply_effect(&self, job: &Job<u32>) -> Result<()> {
        let mut client = self.pool.get().await?;
        let mut tx = client.transaction().await?;
        tx.execute("insert into effects values ($1)", &[&i64::from(**job)]).await?;
        self.store.finish_in(&mut tx, &self.queue, job).await?;
        tx.commit().await?;
        self.ran.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn ran(&self) -> usize {
        self.ran.load(Ordering::Relaxed)
    }

    /// Waits until both releases have run more jobs.
    async fn works_beside(&self, old: &mut Old) {
        let goal = self.ran() + JOBS;
        old.makes_progress().await;
        old.until("today's workers run jobs too", |_| self.ran() >= goal).await;
    }
}
