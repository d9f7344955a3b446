//! Wakeups by `LISTEN`. The workers' clock stands still unless a test moves it, so a job can't be found by a lucky poll.

mod clock;
mod connection;
#[cfg(feature = "tracing")]
mod logs;
mod server;

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_jobs::Job;
use mtaio_postgres::driver::{DriverError, Listener, Notifications, Pool};
use mtaio_postgres::{PostgresJobs, PostgresJobsBuilder};
use sqlx::{AssertSqlSafe, PgPool, Postgres, Transaction};

use self::clock::Clock;
use super::calls::logged;
use super::{PATIENCE, Setup, builder, ms, until};
use crate::server::{deadpool, diesel_pool, listener, sqlx_pool};

const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Setup<'_> {
    async fn execute(&self, statements: &str) -> anyhow::Result<()> {
        sqlx::raw_sql(AssertSqlSafe(self.qualify(statements))).execute(&self.pool).await?;
        Ok(())
    }

    async fn is(&self, condition: &str) -> bool {
        let query = sqlx::query_scalar(AssertSqlSafe(self.qualify(&format!("select {condition}"))));
        query.fetch_one(&self.pool).await.expect("`fetch_one` should succeed")
    }

    async fn is_wakeup_requested(&self) -> bool {
        self.is("last_value = 0 from mtaio.job_wakeup").await
    }

    /// Selects the sessions that listen for this schema.
    fn listeners(&self) -> String {
        let name = self.schema.name();
        format!(r#"from pg_stat_activity where query ~* '^listen "?mtaio_{name}"?$'"#)
    }
}

async fn request_wakeup(setup: &Setup<'_>) -> anyhow::Result<()> {
    setup.execute(r#"select mtaio.poll(4, '{"queues": [], "listens": true}')"#).await
}

/// Pushes a job, and stops in the middle of the commit: the trigger has run, but nothing is visible.
async fn begin_commit(
    setup: &Setup<'_>,
    queue: &str,
) -> anyhow::Result<Transaction<'static, Postgres>> {
    let mut tx = setup.pool.begin().await?;
    let push = format!("select mtaio.push('{queue}', '1'); set constraints all immediate");
    sqlx::raw_sql(AssertSqlSafe(setup.qualify(&push))).execute(&mut *tx).await?;
    Ok(tx)
}

/// An instance that runs the queue `jobs`.
pub(super) struct Workers<'a> {
    setup: &'a Setup<'a>,
    clock: Clock,
    done: Arc<AtomicU32>,
    _task: Task<()>,
}

impl<'a> Workers<'a> {
    pub(super) fn start(
        setup: &'a Setup<'a>,
        store: PostgresJobsBuilder<impl Pool>,
    ) -> anyhow::Result<Self> {
        let clock = Clock::new(&setup.rt);
        let store = store.schema(setup.schema.clone()).timeout(PATIENCE * 100);
        Self::run(setup, store.poll_interval(POLL_INTERVAL).build(&clock)?, clock)
    }

    fn run(setup: &'a Setup<'a>, store: PostgresJobs, clock: Clock) -> anyhow::Result<Self> {
        let (queue, done) = (builder().build(&clock, store)?, Arc::<AtomicU32>::default());
        let count = Arc::clone(&done);
        let task = setup.rt.spawn(async move {
            let run = queue.run(2, async |_: Job<u32>| {
                count.fetch_add(1, SeqCst);
                anyhow::Ok(())
            });
            drop(run.await);
        });
        Ok(Self { setup, clock, done, _task: task })
    }

    /// Moves the clock in steps until the condition holds, and returns by how much.
    async fn tick_until(
        &self,
        step: Duration,
        what: &str,
        mut condition: impl AsyncFnMut() -> bool,
    ) -> Duration {
        let began = self.clock.now();
        until(&self.setup.rt, what, async || {
            let holds = condition().await;
            self.clock.advance(if holds { Duration::ZERO } else { step });
            holds
        })
        .await;
        self.clock.now().saturating_duration_since(began)
    }

    /// Waits until the workers have asked for a wakeup, and their next poll is at least 5 s away.
    async fn go_idle(&self) {
        let is_requested = async || self.setup.is_wakeup_requested().await;
        self.tick_until(ms(50), "a wakeup is requested", is_requested).await;
        for _ in 0..2 {
            self.clock.advance(POLL_INTERVAL);
            self.setup.rt.sleep(ms(60)).await;
        }
    }

    fn has_done(&self, jobs: u32) -> bool {
        self.done.load(SeqCst) == jobs
    }

    /// Waits for this total without moving the clock.
    async fn wake_for(&self, jobs: u32) {
        until(&self.setup.rt, "a notification has started the job", async || self.has_done(jobs))
            .await;
    }
}

/// Also checks that a lost connection is replaced, and that the last one is closed with the store.
pub(super) async fn every_kind_of_push_wakes(
    setup: &Setup<'_>,
    workers: Workers<'_>,
) -> anyhow::Result<()> {
    let queue = setup.queue();
    workers.go_idle().await;
    queue.push(&1).await?;
    workers.wake_for(1).await;

    workers.go_idle().await;
    let mut tx = setup.pool.begin().await?;
    setup.store.push_in(&mut tx, queue.push(&2)).await?;
    tx.commit().await?;
    workers.wake_for(2).await;

    let listeners = setup.listeners();
    assert!(setup.is(&format!("count(pg_terminate_backend(pid, 60000)) = 1 {listeners}")).await);
    let is_back = async || setup.is(&format!("count(*) = 1 {listeners}")).await;
    workers.tick_until(ms(50), "the listener has reconnected", is_back).await;
    // Only a request from now on shows that it has passed its test.
    setup.execute("select setval('mtaio.job_wakeup', 2)").await?;
    workers.go_idle().await;
    setup.execute("select mtaio.push('jobs', '3')").await?;
    workers.wake_for(3).await;

    let clock = workers.clock.clone();
    drop(workers);
    until(&setup.rt, "the connection is closed", async || {
        clock.advance(POLL_INTERVAL);
        setup.is(&format!("count(*) = 0 {listeners}")).await
    })
    .await;
    Ok(())
}

/// Each pool has one connection, which the listener must leave free.
macro_rules! with_driver {
    ($name:ident, |$url:ident| $store:expr) => {
        #[tokio::test]
        #[ignore = "needs PostgreSQL"]
        async fn $name() -> anyhow::Result<()> {
            let setup = Setup::new();
            let $url = &setup.server.url();
            every_kind_of_push_wakes(&setup, Workers::start(&setup, $store)?).await
        }
    };
}

with_driver!(pushes_wake_sqlx_0_9, |url| PostgresJobs::builder(sqlx_pool(url, 1)).listen());
with_driver!(pushes_wake_diesel_async, |url| PostgresJobs::builder(diesel_pool(url, 1)).listen());
with_driver!(pushes_wake_deadpool, |url| PostgresJobs::builder(deadpool(url, 1))
    .listen_with(listener(url)));

async fn idle_workers<'a>(setup: &'a Setup<'a>) -> anyhow::Result<Workers<'a>> {
    let store = PostgresJobs::builder(sqlx_pool(&setup.server.url(), 2)).listen();
    let workers = Workers::start(setup, store)?;
    workers.go_idle().await;
    Ok(workers)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_poll_recovers_from_a_notifier_that_aborts() -> anyhow::Result<()> {
    let setup = Setup::new();
    let workers = idle_workers(&setup).await?;
    begin_commit(&setup, "jobs").await?.rollback().await?;
    setup.execute("select mtaio.push('jobs', '1')").await?;
    workers.tick_until(ms(1_000), "a poll has found the job", async || workers.has_done(1)).await;

    workers.go_idle().await;
    setup.execute("select mtaio.push('jobs', '2')").await?;
    workers.wake_for(2).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn quick_polls_find_a_commit_that_was_too_late_for_the_wakeup() -> anyhow::Result<()> {
    let setup = Setup::new();
    let workers = idle_workers(&setup).await?;
    // The notification is about another queue, so nothing else keeps the workers alert.
    let first = begin_commit(&setup, "other").await?;
    let second = begin_commit(&setup, "jobs").await?;
    first.commit().await?;
    let is_requested = async || setup.is_wakeup_requested().await;
    let mut waited = workers.tick_until(ms(5), "the workers have looked", is_requested).await;
    setup.rt.sleep(ms(60)).await;
    second.commit().await?;
    waited += workers.tick_until(ms(5), "the job has run", async || workers.has_done(1)).await;
    assert!(waited < POLL_INTERVAL / 3, "the job waited {waited:?} for a regular poll");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_busy_queue_does_not_keep_other_instances_spinning() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (pool, log) = logged(&setup);
    let store = PostgresJobs::builder(pool).listen_with(listener(&setup.server.url()));
    let workers = Workers::start(&setup, store)?;
    workers.go_idle().await;
    log.lock().clear();
    for _ in 0..50 {
        request_wakeup(&setup).await?;
        setup.execute("select mtaio.push('other', '1')").await?;
        workers.clock.advance(ms(5));
    }
    // Three polls are due in that time. On a slow machine, a poll and a take from before may be late.
    assert!(log.lock().len() <= 5, "{:#?}", log.lock());

    request_wakeup(&setup).await?;
    setup.execute("select mtaio.push('jobs', '1')").await?;
    workers.wake_for(1).await;
    Ok(())
}

/// A listener whose connections deliver nothing while it is muted, like those through PgBouncer or half-open ones.
#[derive(Clone)]
struct Mutable {
    pool: PgPool,
    is_muted: Arc<AtomicBool>,
    connections: Arc<AtomicU32>,
}

impl Listener for Mutable {
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        Box::pin(async move {
            let notifications = self.pool.listen(channel).await?;
            self.connections.fetch_add(1, SeqCst);
            let is_muted = Arc::clone(&self.is_muted);
            Ok(notifications.filter(move |_| ready(!is_muted.load(SeqCst))).boxed())
        })
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_connection_that_delivers_nothing_is_noticed_and_replaced() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (is_muted, connections) = (Arc::new(AtomicBool::new(true)), Arc::<AtomicU32>::default());
    let listener = Mutable {
        pool: setup.pool.clone(),
        is_muted: Arc::clone(&is_muted),
        connections: Arc::clone(&connections),
    };
    let store = PostgresJobs::builder(deadpool(&setup.server.url(), 2)).listen_with(listener);
    let workers = Workers::start(&setup, store)?;
    let reconnect = async |step| {
        let before = connections.load(SeqCst);
        workers.tick_until(step, "it reconnects", async || connections.load(SeqCst) > before).await;
    };
    reconnect(ms(1_000)).await;
    reconnect(ms(1_000)).await;
    assert!(
        !setup.is_wakeup_requested().await,
        "no wakeup should be requested on a dead connection"
    );
    setup.execute("select mtaio.push('jobs', '1')").await?;
    workers.tick_until(ms(1_000), "a poll has found the job", async || workers.has_done(1)).await;

    is_muted.store(false, SeqCst);
    let is_requested = async || setup.is_wakeup_requested().await;
    workers.tick_until(ms(500), "it has recovered", is_requested).await;
    workers.go_idle().await;
    setup.execute("select mtaio.push('jobs', '2')").await?;
    workers.wake_for(2).await;

    is_muted.store(true, SeqCst);
    reconnect(POLL_INTERVAL * 6).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn closing_the_pool_ends_the_listener() -> anyhow::Result<()> {
    let setup = Setup::new();
    let pool = sqlx_pool(&setup.server.url(), 1);
    let workers = Workers::start(&setup, PostgresJobs::builder(pool.clone()).listen())?;
    workers.go_idle().await;
    mtaio::time::timeout(&setup.rt, PATIENCE, pool.close()).await?;
    let is_gone = async || setup.is(&format!("count(*) = 0 {}", setup.listeners())).await;
    until(&setup.rt, "the connection is closed", is_gone).await;
    Ok(())
}
