//! A pool of any driver, with a schema and a timeout.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use crate::driver::{Connection, DriverError, Param, Pool};
use crate::error::{PostgresError, needs_new_connection};
use crate::schema::Schema;

/// How long a call may take by default, including the wait for a connection.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a migration may take, including the wait for another instance's.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The first column of a statement's first row.
pub(crate) type Reply = Option<Vec<u8>>;

#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) rt: DynRuntime,
    pub(crate) schema: Schema,
    pub(crate) timeout: Duration,
    pool: Arc<dyn DynPool>,
}

impl Database {
    pub(crate) fn new(rt: &impl Runtime, pool: impl Pool) -> Self {
        Self {
            rt: DynRuntime::new(rt),
            schema: Schema::default(),
            timeout: DEFAULT_TIMEOUT,
            pool: Arc::new(pool),
        }
    }

    /// Runs a statement, in which `mtaio.` stands for the schema, on any connection of the pool.
    pub(crate) async fn query(
        &self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Reply, PostgresError> {
        self.execute(&self.schema.qualify(sql), params, self.timeout).await
    }

    pub(crate) async fn migrate(&self) -> Result<(), PostgresError> {
        self.execute(&self.schema.migration_sql(), &[], MIGRATION_TIMEOUT).await.map(drop)
    }

    /// Acquires a connection and runs `sql` on it. The timeout covers both.
    async fn execute(
        &self,
        sql: &str,
        params: &[Param<'_>],
        timeout: Duration,
    ) -> Result<Reply, PostgresError> {
        let classify = |error| PostgresError::new(error, &self.schema);
        let mut timer = pin!(self.rt.sleep(timeout));
        let Either::Left((acquired, _)) = select(self.pool.acquire(), timer.as_mut()).await else {
            return Err(PostgresError::TimedOut { timeout, had_connection: false });
        };
        let mut in_flight = InFlight(None);
        let connection = in_flight.0.insert(acquired.map_err(classify)?);
        let Either::Left((result, _)) = select(connection.query(sql, params), timer).await else {
            return Err(PostgresError::TimedOut { timeout, had_connection: true });
        };
        if !result.as_ref().is_err_and(needs_new_connection) {
            // Return the connection to the pool.
            drop(in_flight.0.take());
        }
        result.map_err(classify)
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("schema", &self.schema.name()).finish_non_exhaustive()
    }
}

/// Discards a connection whose statement didn't complete. If its server has vanished, it would block the next caller too.
struct InFlight(Option<Box<dyn DynConnection>>);

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.discard();
        }
    }
}

/// [`Pool`] as a trait object, so that the stores aren't generic.
trait DynPool: Send + Sync {
    fn acquire(&self) -> BoxFuture<'_, Result<Box<dyn DynConnection>, DriverError>>;
}

impl<P: Pool> DynPool for P {
    fn acquire(&self) -> BoxFuture<'_, Result<Box<dyn DynConnection>, DriverError>> {
        Box::pin(async {
            let connection = Pooled::<P>(Pool::acquire(self).await?);
            Ok(Box::new(connection) as Box<dyn DynConnection>)
        })
    }
}

trait DynConnection: Send {
    fn query<'a>(
        &'a mut self,
        sql: &'a str,
        params: &'a [Param<'a>],
    ) -> BoxFuture<'a, Result<Reply, DriverError>>;

    fn discard(self: Box<Self>);
}

struct Pooled<P: Pool>(P::Connection);

impl<P: Pool> DynConnection for Pooled<P> {
    fn query<'a>(
        &'a mut self,
        sql: &'a str,
        params: &'a [Param<'a>],
    ) -> BoxFuture<'a, Result<Reply, DriverError>> {
        Box::pin(self.0.query(sql, params))
    }

    fn discard(self: Box<Self>) {
        P::discard(self.0);
    }
}
