//! Users' transactions of every kind push and finish jobs, while worker processes are killed and frozen and the server
//! crashes. The tables `orders` and `effects` record what has committed.

mod history;
mod worker;

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::JobQueue;
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresJobs, Schema};
use mtaio_tokio::Tokio;
use sqlx::{PgPool, Postgres, Transaction};

use self::history::{History, lock_waits, violations};
use self::worker::{HOLD_BEFORE_COMMIT, HOLD_BEFORE_FINISH, HOLDING, STARTED};
use super::{builder, ms, soak, store, until};
use crate::process::Process;
use crate::server::{Server, deadpool, sqlx_pool};

const LEASE: Duration = Duration::from_secs(1);
const FREEZE: Duration = ms(1_600);
const KEYS: u64 = 16;

const BEGINS: [&str; 3] = [
    "begin isolation level read committed",
    "begin isolation level repeatable read",
    "begin isolation level serializable",
];

/// The role `app` runs the users' transactions, and the server logs each of its waits for a lock. A row in `slow_commit`
/// delays a commit after its jobs have been numbered, so that later commits overtake it.
const TABLES: &str = "
    create table orders (id bigint, key bigint);
    create table effects (id bigint, position bigint generated always as identity);
    create table slow_commit ();
    create function sleep() returns trigger language plpgsql as 'begin perform pg_sleep(0.15); return null; end';
    create constraint trigger sleep after insert on slow_commit initially deferred for each row execute function sleep();
    create role app login;
    alter role app set log_lock_waits = on;
    alter role app set deadlock_timeout = '1ms';
    grant all on all tables in schema public to app;
    grant usage on schema mtaio to app;
    grant execute on all routines in schema mtaio to app";

/// An application's view of the queue.
#[derive(Clone)]
struct Instance {
    rt: Tokio,
    store: PostgresJobs,
    queue: JobQueue<u32>,
    pool: PgPool,
}

impl Instance {
    fn new(store_pool: impl Pool, app_url: &str) -> Self {
        let rt = Tokio::current().expect("should run on tokio");
        let store = store(&rt, &Schema::default(), store_pool);
        let queue = builder().lease(LEASE).max_attempts(u32::MAX).build(&rt, store.clone());
        let (queue, pool) = (queue.expect("valid settings"), sqlx_pool(app_url, 8));
        Self { rt, store, queue, pool }
    }

    fn below(&self, end: u64) -> u64 {
        self.rt.entropy() % end
    }

    async fn begin(&self) -> sqlx::Result<Transaction<'static, Postgres>> {
        self.pool.begin_with(BEGINS[self.below(3) as usize]).await
    }
}

/// One run: this process pushes the jobs, and disturbs the worker processes until it has pushed all.
struct Run<'a> {
    server: &'a Server,
    app: Instance,
    history: History,
    next_id: Cell<u32>,
    kills: Cell<u32>,
    has_pushed_all: Cell<bool>,
}

impl Run<'_> {
    async fn produce(&self) {
        while !self.has_pushed_all.get() {
            // It may fail because the server is down, but never because of another transaction.
            if let Err(error) = self.place_orders().await {
                assert!(!format!("{error:#}").contains("could not serialize"), "{error:#}");
            }
            self.app.rt.sleep(ms(self.app.below(120))).await;
        }
    }

    async fn place_orders(&self) -> anyhow::Result<()> {
        let app = &self.app;
        let mut tx = app.begin().await?;
        let mut ids = Vec::new();
        for _ in 0..=app.below(3) {
            let (id, key) = (self.next_id.replace(self.next_id.get() + 1), app.below(KEYS));
            let insert = sqlx::query("insert into orders values ($1, $2)");
            insert.bind(i64::from(id)).bind(key as i64).execute(&mut *tx).await?;
            app.store.push_in(&mut tx, app.queue.push(&id).key(key).group(app.below(3))).await?;
            ids.push(id);
            app.rt.sleep(ms(if app.below(20) == 0 { 600 } else { 3 })).await;
        }
        match app.below(5) {
            0 => return Ok(tx.rollback().await?),
            1 => {
                sqlx::query("insert into slow_commit default values").execute(&mut *tx).await?;
            }
            _ => {}
        }
        let sent = app.rt.now();
        tx.commit().await?;
        let times = (sent, app.rt.now());
        self.history.commits.lock().extend(ids.into_iter().map(|id| (id, times)));
        Ok(())
    }

    /// Freezes a worker this many times, and crashes the server after every other freeze. Returns the worker.
    async fn freeze_repeatedly(&self, freezes: u32) -> Process {
        let (rt, mut worker) = (&self.app.rt, worker::spawn(self.server, "sqlx"));
        for freeze in 1..=freezes as usize {
            worker.send(if freeze % 2 == 1 { HOLD_BEFORE_FINISH } else { HOLD_BEFORE_COMMIT });
            until(rt, "a handler is held", async || worker.count(HOLDING) == freeze).await;
            let frozen = worker.freeze();
            rt.sleep(FREEZE).await;
            drop(frozen);
            worker.send("go on");
            rt.sleep(ms(200)).await;
            if freeze % 2 == 0 {
                self.server.kill();
                self.server.restart();
            }
        }
        until(rt, "a worker was killed", async || self.kills.get() > 0).await;
        self.has_pushed_all.set(true);
        worker
    }

    /// Starts one worker after another, and kills each soon after its first job. Returns the last one.
    async fn kill_repeatedly(&self) -> Process {
        loop {
            let (rt, mut worker) = (&self.app.rt, worker::spawn(self.server, "deadpool"));
            let has_started = async || worker.count(STARTED) > 0 || self.has_pushed_all.get();
            until(rt, "a worker starts a job", has_started).await;
            rt.sleep(ms(300 + self.app.below(1_000))).await;
            if self.has_pushed_all.get() {
                return worker;
            }
            self.kill(worker);
            self.kills.set(self.kills.get() + 1);
        }
    }

    fn kill(&self, worker: Process) {
        let output = worker.kill();
        let ids = output.iter().filter_map(|line| line.strip_prefix(STARTED));
        self.history
            .started
            .lock()
            .extend(ids.map(|id| id.parse::<u32>().expect("expected a number")));
    }
}

/// Starts a server whose schema has these replacements in its SQL.
fn start_server(replacements: &[(&str, &str)]) -> Server {
    let (server, mut script) = (Server::start(), Schema::default().migration_sql());
    for (from, to) in replacements {
        assert_eq!(script.matches(from).count(), 1, "{from}");
        script = script.replace(from, to);
    }
    server.sql(&script);
    server.sql(TABLES);
    server
}

/// Pushes jobs for this many freezes, and returns the violations.
async fn stress(server: &Server, freezes: u32) -> Vec<String> {
    server.sql("truncate orders, effects");
    let run = Run {
        server,
        app: Instance::new(deadpool(&server.url(), 1), &server.url_as("app")),
        history: History::default(),
        next_id: Cell::new(0),
        kills: Cell::new(0),
        has_pushed_all: Cell::new(false),
    };
    let chaos = join3(run.freeze_repeatedly(freezes), run.kill_repeatedly(), run.kill_repeatedly());
    let (workers, _) = join(chaos, join_all((0..4).map(|_| run.produce()))).await;
    let is_empty = async || run.app.queue.counts().await.is_ok_and(|counts| counts.jobs() == 0);
    until(&run.app.rt, "the queue is empty", is_empty).await;
    for worker in <[_; 3]>::from(workers) {
        run.kill(worker);
    }
    let jobs = run.history.commits.lock().len();
    println!("{jobs} jobs, {} kills, {freezes} freezes", run.kills.get());
    violations(server, &run.history)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_committed_job_takes_effect_once_and_in_order() -> anyhow::Result<()> {
    let server = start_server(&[]);
    assert_eq!(stress(&server, 3 * soak()).await, [""; 0]);
    assert_eq!(server.sql("select count(*) from mtaio.job_body"), "0");

    // The check for waits can fail.
    let pool = deadpool(&server.url_as("app"), 2);
    let (holder, waiter) = (pool.get().await?, pool.get().await?);
    holder.batch_execute("begin; lock table orders").await?;
    tokio::spawn(async move { waiter.batch_execute("select from orders").await });
    until(&Tokio::current()?, "the wait is logged", async || !lock_waits(&server).is_empty()).await;
    Ok(())
}

async fn is_caught(from: &str, to: &str, violation: &str) {
    let server = start_server(&[(from, to)]);
    for _ in 0..10 {
        if stress(&server, 1).await.iter().any(|found| found.starts_with(violation)) {
            return;
        }
    }
    panic!("the stress test found no job that was {violation}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn it_catches_an_inbox_that_overlooks_slow_commits() {
    is_caught("least(q.first_inbox, arrived.first)", "q.first_inbox", "lost").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn it_catches_a_finish_in_without_fencing() {
    let check = "raise 'the attempt no longer holds its job' using errcode = 'MT003'";
    is_caught(check, "return null", "repeated").await;
}
