//! Job queues on PostgreSQL behind one interface. All use sqlx, with a pool of ten connections.

mod apalis;
mod graphile;
pub(crate) mod loads;
mod ours;
mod plain;
mod river;
mod work;

use std::sync::Arc;

use sqlx::PgPool;

use self::work::Work;
use crate::Outcome;

/// The jobs that an instance holds, for a queue that fetches ahead of its workers.
struct Held {
    running: usize,
    ahead: usize,
}

impl Held {
    /// Splits about `jobs` so that 128 gives the local queue of 100 that graphile_worker recommends for throughput.
    const fn about(jobs: usize) -> Self {
        Self { running: jobs / 4, ahead: jobs * 25 / 32 }
    }
}

/// One instance of a queue.
trait Peer: Sized {
    const NAME: &str;

    /// Creates the tables, unless they exist.
    async fn open(pool: PgPool) -> Outcome<Self>;

    /// Pushes in bulk.
    async fn push(&self, payloads: Vec<String>) -> Outcome;

    /// Starts workers that hold about `held` jobs. Returns once the work is done and its outcomes are stored.
    async fn run(&self, held: usize, work: &Arc<Work>) -> Outcome;

    async fn unfinished(&self) -> Outcome<u64>;
}

async fn count(pool: &PgPool, query: &'static str) -> Outcome<u64> {
    Ok(sqlx::query_scalar::<_, i64>(query).fetch_one(pool).await?.try_into()?)
}
