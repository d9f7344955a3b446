//! The job store. Its rules are in `sql/routines/jobs`, and its tables in `sql/tables`.

mod builder;
mod channel;
mod client;
mod in_tx;
mod poll;
mod pushes;
mod reply;
mod request;
mod role;
mod store;
mod transaction;
mod upkeep;
mod wakeups;
mod watch;
mod watched;

use std::fmt;
use std::sync::Arc;

pub use self::builder::PostgresJobsBuilder;
use self::client::Client;
pub use self::in_tx::{JobsInTx, PushInTx};
pub use self::transaction::FinishError;

/// Stores the jobs of [`mtaio_jobs`] in PostgreSQL, for any number of queues and instances.
///
/// It can also [push](Self::push_in) and
/// [finish](Self::finish_in) jobs inside your own transactions. Clones share their pool, their polling and their listener.
///
/// **Give it a pool of its own**, with a few connections. If it shares one with your handlers, they can hold all
/// connections while it has to renew their leases.
///
/// The store's own calls wait for the disk, even if `synchronous_commit` is off. Your transactions
/// keep your setting.
///
/// # Pushing and inspecting from SQL
///
/// `mtaio.push` and `mtaio.try_push` take these arguments:
///
/// | argument | type | default |
/// | --- | --- | --- |
/// | `queue` | `text` | required |
/// | `payload` | `jsonb`, up to 16 MiB; the queue must use the JSON codec | required |
/// | `id`, `key`, `group_name` | `text`, 1 to 200 bytes | a new UUID; none; none |
/// | `priority` | `'low'`, `'normal'` or `'high'` | `'normal'` |
/// | `run_at` | `timestamptz` | now |
/// | `remember` | `interval`: the deduplication window | a day, or 10 minutes without an `id` |
///
/// `mtaio.push` and `mtaio.try_push` take the queue's limits, except `max_size`, from your Rust
/// program. If its instances have different limits, the functions use those of the last instance
/// that ran a job or awaited a `push`. Reads and admin actions don't change the limits.
///
/// If no Rust program has used the queue yet, the job is stored with only a warning. SQL can't
/// check the payload's type, so a wrong payload shows up only as failed attempts.
///
/// The `mtaio.jobs` view has these columns:
///
/// | column | content |
/// | --- | --- |
/// | `queue`, `id`, `key`, `group_name`, `priority` | as pushed |
/// | `state` | `waiting`, `delayed`, `running`, `dead`, `succeeded` or `cancelled` |
/// | `attempts`, `progress`, `last_error` | progress is from 0 to 1 |
/// | `pushed_at`, `run_at` | `run_at` only while the job is delayed |
/// | `delay_reason` | for a delayed job: `scheduled`, `awaiting_retry`, `snoozed` or `sleeping` |
/// | `died_at` | for a dead job |
/// | `payload`, `result` | text, or `\x` and hex digits if it isn't valid text; an ended job has no payload |
///
/// Only your program updates the jobs' states, so the view lags while no instance runs. The view
/// reads all jobs of a queue, so use `JobQueue::status` and `list` in programs. The tables behind
/// the view are private.
///
/// # Cost
///
/// A job that arrives alone costs the server far more CPU time than a job in a backlog. As the load
/// rises, batches grow, and the cost per job falls. Transactions cost extra. If an import needs no
/// transaction, use `push_all`. Otherwise, `push_all_in` is cheaper than `mtaio.push`. `finish_in`
/// adds a transaction and a call to each job. If your commit sends a wakeup, it may wait for other
/// commits that use `NOTIFY`.
///
/// While a backup or a long transaction holds an old snapshot, takes, polls, `counts`, idempotent
/// requests and most pushes don't slow down. These calls keep getting slower:
///
/// - listing jobs or groups, as the admin page and the automatic removal of dead jobs do;
/// - the first push to a queue or group that has been empty for a second;
/// - calls about one job id or cache entry that is replaced again and again;
/// - a `PostgresNode`'s first write, and every 65,536th;
/// - some writes of a lease that is in constant use. With ten instances, a leader election can fail
///   after half a day, and sooner with more.
///
/// # Examples
///
/// ```
/// # #[cfg(feature = "sqlx-0_9")] {
/// use mtaio_jobs::JobQueue;
/// use mtaio_postgres::PostgresJobs;
/// use sqlx::postgres::{PgPool, PgPoolOptions};
///
/// async fn sign_up(rt: &impl mtaio::Runtime, url: &str, pool: &PgPool) -> anyhow::Result<()> {
///     let own_pool = PgPoolOptions::new().max_connections(4).connect(url).await?;
///     let store = PostgresJobs::builder(own_pool).listen().build(rt)?;
///     store.migrate().await?;
///     let mails = JobQueue::<String>::builder("mails").build(rt, store.clone())?;
///
///     let mut tx = pool.begin().await?;
///     sqlx::query("insert into users values ('ada')").execute(&mut *tx).await?;
///     store.push_in(&mut tx, mails.push(&"Welcome, Ada".to_owned())).await?;
///     tx.commit().await?;
///     Ok(())
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct PostgresJobs {
    client: Arc<Client>,
}

impl fmt::Debug for PostgresJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.client.database.schema.name();
        f.debug_struct("PostgresJobs").field("schema", &schema).finish_non_exhaustive()
    }
}
