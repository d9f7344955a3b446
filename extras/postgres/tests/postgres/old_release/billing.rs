//! A billing service that compiles with today's code and with the last release, into whose
//! application `.ci/code/old_release.rs` includes it.
//!
//! It pushes an order every 50 ms, and bills every second. Each order's first charge loses its
//! reply, and the order sleeps before it ships. So a deploy always finds jobs in flight.
//!
//! | output | meaning |
//! | --- | --- |
//! | `pushed ORDER` | a push was confirmed |
//! | `charged ORDER KEY` | the provider got a call with this idempotency key |
//! | `shipped ORDER` | the order's last step has run |
//! | `due SECOND` | the schedule is about to push this period |
//! | `billed SECOND` | the period's job has run |

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use deadpool_postgres::{Manager, Pool};
use futures_util::future::join;
use mtaio::time::Backoff;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{FileStore, Job, JobExt, JobKind, Jobs, Overlap};
use mtaio_postgres::PostgresJobs;
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_tokio::Tokio;
use serde::{Deserialize, Serialize};

/// A timeout that is long enough even for an overloaded machine.
const PATIENCE: Duration = Duration::from_mins(2);

const SECOND: Duration = Duration::from_secs(1);

/// Takes a line of output.
pub(crate) type Output = Arc<dyn Fn(&str) + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Order {
    number: u32,
}

impl JobKind for Order {
    const NAME: &str = "order";
}

#[derive(Serialize, Deserialize)]
struct Period {
    second: u64,
}

impl JobKind for Period {
    const NAME: &str = "period";
}

/// Serves until `stop` is cancelled. `store` is a URL or a file's path.
pub(crate) async fn serve(
    store: &str,
    first_order: u32,
    stop: &CancellationToken,
    say: Output,
) -> Result<()> {
    let rt = Tokio::current()?;
    let jobs = open(&rt, store).await?;

    let announce = Arc::clone(&say);
    let schedule = jobs.schedule("* * * * * *", move |time| {
        let second = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        announce(&format!("due {second}"));
        Period { second }
    })?;
    let workers = jobs.workers(8, Arc::clone(&say)).schedule(schedule.overlap(Overlap::Queue));

    let produce = async {
        for number in (first_order..).take_while(|_| !stop.is_cancelled()) {
            jobs.push(&Order { number }).await?;
            say(&format!("pushed {number}"));
            rt.sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    let (produced, report) = join(produce, workers.until(stop).into_future()).await;
    ensure!(report.into_result()?.given_up == 0, "a job has died");
    produced
}

pub(crate) async fn open(rt: &Tokio, store: &str) -> Result<Jobs<Output>> {
    let store: Arc<dyn JobStore> = if store.starts_with("redis:") {
        let node = RedisNode::builder(store.parse()?).timeout(PATIENCE).connect(rt)?;
        Arc::new(RedisJobs::new(&node))
    } else if store.starts_with("postgres") {
        let manager = Manager::new(store.parse()?, tokio_postgres::NoTls);
        let pool = Pool::builder(manager).max_size(4).build()?;
        let store = PostgresJobs::builder(pool).timeout(PATIENCE).build(rt)?;
        store.migrate().await?;
        Arc::new(store)
    } else {
        Arc::new(FileStore::open(store)?)
    };

    let jobs = Jobs::builder(rt, store)
        .defaults(|queue| queue.lease(PATIENCE).backoff(Backoff::constant(SECOND)));
    Ok(jobs.register(fulfill).register(bill).build()?)
}

async fn fulfill(order: Job<Order>, say: Output) -> Result<()> {
    let number = order.number;
    let charge = order.step("charge", async |step| {
        say(&format!("charged {number} {}", step.idempotency_key()));
        ensure!(order.attempt() > 1, "the reply was lost");
        anyhow::Ok(())
    });
    charge.await?;

    order.sleep("cooling-off", SECOND).await?;
    say(&format!("shipped {number}"));
    Ok(())
}

async fn bill(period: Job<Period>, say: Output) -> Result<()> {
    say(&format!("billed {}", period.second));
    Ok(())
}
