//! Leases, claims and cache entries.

mod builder;
mod cache;
mod lease;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use mtaio::cache::NodeError;
use mtaio::with_causes;
use mtaio_runtime::Runtime;

pub use self::builder::PostgresNodeBuilder;
use self::cache::WriteOrder;
use crate::database::{Database, Reply};
use crate::driver::{DISK_FULL, Param, Pool};
use crate::error::PostgresError;
use crate::schema::VERSION;

/// PostgreSQL as the store for leases, at-most-once work and `Idempotency-Key` records.
///
/// It is a [`LeaseStore`](mtaio::lease::LeaseStore) for `Lease` and `Once`, and a
/// [`CacheNode`](mtaio::cache::CacheNode) with an atomic `insert_if` for `IdempotencyLayer`. Clones share the pool.
///
/// Give it a small pool of its own. If your handlers can take all of its connections, leases aren't renewed in time.
///
/// Entries are never evicted early, and all times come from the server's clock. Calls also delete
/// expired rows, a few at a time, so an idle service leaves its rows behind. Each cleanup continues
/// where the last one stopped. A row that it has missed, as after a rollback, counts as absent, and
/// is deleted once a new node writes or a node has made another 65,536 writes.
///
/// # Recovery after an outage
///
/// An outage makes the pool's queue as long as callers wait. Each call then gets its slot too late
/// to open a connection, so a busy pool would never refill. Once most calls have failed in the
/// queue for a second, the node therefore holds calls back, and lets the newest go first. The hold
/// ends with the queue, or else after 10 s, or twice the time that callers wait if that is longer.
/// [`PostgresJobs`](crate::PostgresJobs) does the same.
///
/// - An outage can seem longer by about the time that callers wait, usually a second or two.
/// - An overload can start a hold too. A rare caller that waits only a little longer than the
///   others can then fail like them, which can cost a lease.
/// - The pool's own timeout, such as sqlx's `acquire_timeout`, doesn't run for a held call.
/// - Only the calls of nodes and job stores are held. Your own queries can keep the pool jammed, so
///   give them another pool.
/// - A hold doesn't help a pool that is full of dead idle connections or hung queries. With slow
///   connects, a load above two thirds of the pool's capacity may not recover either.
/// - Many instances can jam the server itself, since each new connection costs it CPU time. Keep
///   all nodes together below about 40 connections per server core, or use PgBouncer in transaction
///   mode.
///
/// A node that only reads can stay on a former primary, and return outdated values until you
/// restart it.
///
/// # Slow connects
///
/// A call that times out or is dropped closes its connection, or cancels its connect. So if a
/// connect and a statement take longer than callers wait, one lost connection makes every later
/// call fail. `Lease`, `Once`, `IdempotencyLayer` and the caches wait 1 s by default. With the
/// `tracing` feature, the node warns once calls have been cut short for 5 s and none has completed.
/// Choose one remedy:
///
/// - Raise the `timeout` of the `Lease` or `Once`, or the cache's `node_timeout`. The node's own
///   [`timeout`](PostgresNodeBuilder::timeout) applies too. `IdempotencyLayer` has no such setting.
/// - Have sqlx reconnect by itself: set `min_connections` to the pool's size, and
///   `test_before_acquire(false)`. `min_connections(1)` alone helps only if the connect itself ends
///   in time, since sqlx doesn't refill the pool after a cancelled connect.
/// - Call [`ping`](mtaio::cache::CacheNode::ping) every few seconds in a task. It waits for
///   the node's `timeout`, and leaves its connection in the pool.
///
/// # Examples
///
/// ```
/// use mtaio::Runtime;
/// use mtaio::lease::Lease;
/// use mtaio_postgres::PostgresNode;
/// use mtaio_postgres::driver::Pool;
///
/// async fn compact(rt: &impl Runtime, pool: impl Pool) -> anyhow::Result<()> {
///     let node = PostgresNode::new(rt, pool);
///     node.migrate().await?;
///
///     let lease = Lease::builder(&node, "compaction").build(rt)?;
///     lease.run(async |fence| println!("this instance compacts, with fencing token {fence}")).await?;
///     Ok(())
/// }
/// ```
#[doc(alias = "advisory lock")]
#[doc(alias = "leader election")]
#[doc(alias = "Idempotency-Key")]
#[derive(Clone)]
pub struct PostgresNode(Arc<Shared>);

struct Shared {
    database: Database,
    max_size: usize,
    writes: WriteOrder,
    /// The number of lease calls so far, which decides when the server deletes expired rows.
    lease_calls: AtomicI64,
}

const DEFAULT_MAX_SIZE: usize = 8 << 20;

impl PostgresNode {
    /// Creates a node with the default settings, without contacting the server.
    pub fn new(rt: &impl Runtime, pool: impl Pool) -> Self {
        Self::with(Database::new(rt, pool), DEFAULT_MAX_SIZE)
    }

    /// Returns a builder, for another schema, timeout or size limit.
    pub fn builder<P: Pool>(pool: P) -> PostgresNodeBuilder<P> {
        PostgresNodeBuilder::new(pool)
    }

    fn with(database: Database, max_size: usize) -> Self {
        let writes = WriteOrder::new(database.rt.id_entropy());
        Self(Arc::new(Shared { database, max_size, writes, lease_calls: AtomicI64::new(0) }))
    }

    /// Creates the schema or brings it up to date, like [`Schema::migrate`](crate::Schema::migrate). Jobs use the same
    /// migrations, so one call covers both.
    ///
    /// # Errors
    ///
    /// [`PostgresError::Newer`] if the schema no longer serves this release, or the server's error.
    pub async fn migrate(&self) -> Result<(), PostgresError> {
        self.0.database.migrate().await
    }

    /// Calls a procedure. Each takes the schema version and the timeout before `arguments`.
    async fn call(&self, procedure: &str, arguments: &[Param<'_>]) -> Result<Reply, NodeError> {
        let mut is_sent = false;
        self.tracked_call(procedure, arguments, &mut is_sent).await
    }

    /// Like [`call`](Self::call), and sets `is_sent` before the call can reach the server.
    async fn tracked_call(
        &self,
        procedure: &str,
        arguments: &[Param<'_>],
        is_sent: &mut bool,
    ) -> Result<Reply, NodeError> {
        let database = &self.0.database;
        let timeout_ms = micros(database.timeout) / 1_000;
        let params = [&[int(VERSION.into()), int(timeout_ms)], arguments].concat();
        let placeholders: Vec<String> = (1..=params.len()).map(|n| format!("${n}")).collect();
        let sql = format!("call mtaio.{procedure}({})", placeholders.join(", "));
        database.tracked_query(&sql, &params, is_sent).await.map_err(node_error)
    }
}

impl fmt::Debug for PostgresNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.0.database.schema.name();
        f.debug_struct("PostgresNode").field("schema", &schema).finish_non_exhaustive()
    }
}

fn node_error(error: PostgresError) -> NodeError {
    match error {
        PostgresError::Unavailable { source } if source.sqlstate() == Some(DISK_FULL) => {
            NodeError::full(source.to_string())
        }
        PostgresError::Unavailable { source } => NodeError::unavailable(source),
        PostgresError::TimedOut { .. } => NodeError::unavailable(error),
        _ => NodeError::refused(with_causes(&error)),
    }
}

const fn int(value: i64) -> Param<'static> {
    Param::Int(Some(value))
}

const fn bytes(value: &[u8]) -> Param<'_> {
    Param::Bytes(Some(value))
}

/// Converts a duration for SQL. It is capped at 100 years, so that adding it to the time can't overflow.
fn micros(duration: Duration) -> i64 {
    const MAX: i64 = 100 * 365 * 24 * 60 * 60 * 1_000_000;

    i64::try_from(duration.as_micros()).unwrap_or(MAX).min(MAX)
}
