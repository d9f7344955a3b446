//! An application on the last release, which keeps running while a test migrates its database. `.ci/code/upgrade` builds it
//! against that release, and `extras/postgres/tests/postgres/old_release.rs` is the test.
//!
//! Arguments: the database's URL, the first job id to use, and `migrate` or `keep` for the schema. It exits at the end of its
//! input. With `billing` as the third argument, it runs that module's service on any store instead,
//! until the first line of input.
//!
//! | input | effect |
//! | --- | --- |
//! | first line | the transactions that have been open since startup push their jobs and commit |
//! | second line | it stops gracefully |
//!
//! | output | meaning |
//! | --- | --- |
//! | `ready` | it holds the lease `leader`, and has opened those transactions |
//! | `pushed ID` | a push or its commit was confirmed |
//! | `ran ID` | a handler has committed |
//! | `took MICROS` | how long a transaction took |
//! | `failed: ERROR` | a call or a transaction has failed, or the lease was lost |
//! | `stopped` | it has finished its work and released the lease |

#[path = "../../extras/postgres/tests/postgres/old_release/billing.rs"]
mod billing;

use std::cell::Cell;
use std::io::{Write, stdin, stdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, process, thread};

use anyhow::{Context, Result, ensure};
use deadpool_postgres::{Client, Manager, Pool};
use futures_util::future::{join, join_all, join4};
use mtaio::lease::Lease;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_tokio::Tokio;

/// A timeout that is long enough even for an overloaded machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Short enough for the test to wait for a renewal.
const LEASE_TTL: Duration = Duration::from_secs(15);

/// The delay between two calls of each loop.
const DELAY: Duration = Duration::from_millis(60);

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

#[derive(Clone, Copy, Debug)]
enum Via {
    PushIn,
    Sql,
}

struct App {
    rt: Tokio,
    store: PostgresJobs,
    queue: JobQueue<u32>,
    pool: Pool,
    next_id: AtomicU32,
    stop: CancellationToken,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let [_, url, first_id, schema] =
        env::args().collect::<Vec<_>>().try_into().ok().context("3 arguments")?;
    let (commit, stop) = (CancellationToken::new(), CancellationToken::new());
    thread::spawn({
        let tokens = [commit.clone(), stop.clone()];
        move || read_input(tokens)
    });

    if schema == "billing" {
        billing::serve(&url, first_id.parse()?, &commit, Arc::new(say)).await?;
        say("stopped");
        return std::future::pending().await;
    }

    let rt = Tokio::current()?;
    let listener = (url.parse::<tokio_postgres::Config>()?, tokio_postgres::NoTls);
    let store = PostgresJobs::builder(pool(&url, 2)?).listen_with(listener);
    let store = store.timeout(PATIENCE).build(&rt)?;
    let node = PostgresNode::builder(pool(&url, 2)?).timeout(PATIENCE).build(&rt)?;
    if schema == "migrate" {
        store.migrate().await?;
        node.migrate().await?;
    }
    let queue = JobQueue::builder("jobs").lease(PATIENCE).build(&rt, store.clone())?;
    let lease = |name| Lease::builder(&node, name).ttl(LEASE_TTL).timeout(PATIENCE).build(&rt);
    let (leader, lock) = (lease("leader")?.acquire().await?, lease("lock")?);
    let (pool, next_id) = (pool(&url, 16)?, AtomicU32::new(first_id.parse()?));
    let app = App { rt, store, queue, pool, next_id, stop };

    let mut open = Vec::new();
    for (level, via) in kinds() {
        open.push((app.begin_order(level).await?, level, via));
    }
    say("ready");

    let long_transactions = async {
        commit.cancelled().await;
        for ((client, id), level, via) in open {
            let result = app.commit_order(client, id, via).await;
            report(result.with_context(|| format!("a long transaction, {level}, {via:?}")));
        }
    };
    let work = join4(long_transactions, app.produce(), app.work(), app.take_turns(&lock));
    report(leader.run(work).await.map(drop).context("the lease"));
    leader.release().await;
    say("stopped");
    std::future::pending().await
}

impl App {
    async fn produce(&self) {
        let direct = self.repeat(async || {
            let id = self.new_id();
            self.queue.push(&id).await.context("a direct push")?;
            say(&format!("pushed {id}"));
            Ok(())
        });
        let orders = kinds().map(|(level, via)| {
            self.repeat(async move || {
                let order = timed(async {
                    let (client, id) = self.begin_order(level).await?;
                    self.commit_order(client, id, via).await
                });
                order.await.with_context(|| format!("an order, {level}, {via:?}"))
            })
        });
        join(direct, join_all(orders)).await;
    }

    /// Opens a transaction, which has its snapshot but hasn't touched the queue.
    async fn begin_order(&self, level: &str) -> Result<(Client, u32)> {
        let id = self.new_id();
        Ok((self.begin(level, &format!("insert into orders values ({id})")).await?, id))
    }

    async fn commit_order(&self, mut client: Client, id: u32, via: Via) -> Result<()> {
        match via {
            Via::PushIn => {
                _ = self.store.push_in(&mut client, self.queue.push(&id).key(id % 16)).await?
            }
            Via::Sql => client.batch_execute(&format!("select mtaio.push('jobs', '{id}')")).await?,
        }
        if id % 10 == 0 {
            return Ok(client.batch_execute("rollback").await?);
        }
        client.batch_execute("commit").await?;
        say(&format!("pushed {id}"));
        Ok(())
    }

    async fn work(&self) {
        let run = self.queue.run(4, async |job: Job<u32>| {
            let result = timed(self.apply_effect(&job)).await.context("a handler");
            result.inspect_err(|error| say(&format!("failed: {error:#}")))
        });
        report(run.until(&self.stop).await.into_result().map(drop).context("the workers"));
    }

    async fn apply_effect(&self, job: &Job<u32>) -> Result<()> {
        // Serializable handlers can conflict with each other, even without a migration.
        let (id, level) = (**job, LEVELS[**job as usize % 2]);
        let mut client = self.begin(level, &format!("insert into effects values ({id})")).await?;
        self.store.finish_in(&mut client, &self.queue, job).await?;
        client.batch_execute("commit").await?;
        say(&format!("ran {id}"));
        Ok(())
    }

    /// Acquires and releases a second lease, since the first is renewed too rarely to overlap the migration.
    async fn take_turns(&self, lock: &Lease) {
        let last_fence = Cell::new(0);
        let turn = async || {
            let held = lock.acquire().await.context("a lock")?;
            ensure!(
                last_fence.replace(held.fence()) < held.fence(),
                "the fencing token didn't grow"
            );
            held.release().await;
            Ok(())
        };
        self.repeat(turn).await;
    }

    async fn begin(&self, level: &str, statement: &str) -> Result<Client> {
        let client = self.pool.get().await?;
        client.batch_execute(&format!("begin isolation level {level}; {statement}")).await?;
        Ok(client)
    }

    async fn repeat(&self, call: impl AsyncFn() -> Result<()>) {
        while !self.stop.is_cancelled() {
            report(call().await);
            self.rt.sleep(DELAY).await;
        }
    }

    fn new_id(&self) -> u32 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }
}

/// Each way to push in a transaction, at each isolation level.
fn kinds() -> impl Iterator<Item = (&'static str, Via)> {
    LEVELS.into_iter().flat_map(|level| [(level, Via::PushIn), (level, Via::Sql)])
}

fn pool(url: &str, size: usize) -> Result<Pool> {
    Ok(Pool::builder(Manager::new(url.parse()?, tokio_postgres::NoTls)).max_size(size).build()?)
}

/// Cancels one token for each line.
fn read_input(tokens: [CancellationToken; 2]) {
    let mut tokens = tokens.iter();
    for _ in stdin().lines().map_while(Result::ok) {
        tokens.next().inspect(|token| token.cancel());
    }
    process::exit(0);
}

async fn timed(transaction: impl Future<Output = Result<()>>) -> Result<()> {
    let start = Instant::now();
    let result = transaction.await;
    say(&format!("took {}", start.elapsed().as_micros()));
    result
}

fn report(result: Result<()>) {
    if let Err(error) = result {
        say(&format!("failed: {error:#}"));
    }
}

fn say(line: &str) {
    stdout().write_all(format!("{line}\n").as_bytes()).expect("the test is reading");
}
