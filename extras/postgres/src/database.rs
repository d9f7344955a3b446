//! A pool of any driver, with a schema and a timeout.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use mtaio_runtime::{DynRuntime, Runtime, RuntimeExt};

use crate::abandoned::{COUNT_RUNNING, Calls};
use crate::driver::{Connection, DriverError, Param, Pool};
use crate::error::{INTERNAL_ERROR, PostgresError, needs_new_connection};
use crate::jam::{Jam, Outcome};
use crate::schema::Schema;
use crate::unfinished::Unfinished;

/// How long a call may take by default, including the wait for a connection.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a migration may take, including the wait for another instance's.
const MIGRATION_TIMEOUT: Duration = Duration::from_mins(1);

/// How often a call that waits for abandoned calls to end counts them again.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(50);

/// The first column of a statement's first row.
pub(crate) type Reply = Option<Vec<u8>>;

#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) rt: DynRuntime,
    pub(crate) schema: Schema,
    pub(crate) timeout: Duration,
    jam: Arc<Jam>,
    pool: Arc<dyn DynPool>,
    calls: Arc<Calls>,
    unfinished: Arc<Unfinished>,
}

impl Database {
    pub(crate) fn new(rt: &impl Runtime, pool: impl Pool) -> Self {
        Self {
            rt: DynRuntime::new(rt),
            schema: Schema::default(),
            timeout: DEFAULT_TIMEOUT,
            jam: Arc::new(Jam::new(pool.max_size())),
            pool: Arc::new(pool),
            calls: Arc::new(Calls::new(rt.id_entropy())),
            unfinished: Arc::default(),
        }
    }

    /// Runs a statement, in which `mtaio.` stands for the schema, on any connection of the pool.
    pub(crate) async fn query(
        &self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Reply, PostgresError> {
        let mut is_sent = false;
        self.execute(&self.schema.qualify(sql), params, self.timeout, &mut is_sent).await
    }

    /// Like [`query`](Self::query), and sets `is_sent` before the statement can reach the server.
    pub(crate) async fn tracked_query(
        &self,
        sql: &str,
        params: &[Param<'_>],
        is_sent: &mut bool,
    ) -> Result<Reply, PostgresError> {
        self.execute(&self.schema.qualify(sql), params, self.timeout, is_sent).await
    }

    pub(crate) async fn migrate(&self) -> Result<(), PostgresError> {
        let sql = self.schema.migrate_statement();
        let mut is_sent = false;
        self.execute(&sql, &[], MIGRATION_TIMEOUT, &mut is_sent).await.map(drop)
    }

    /// Acquires a connection and runs `sql` on it. The timeout covers both.
    async fn execute(
        &self,
        sql: &str,
        params: &[Param<'_>],
        timeout: Duration,
        is_sent: &mut bool,
    ) -> Result<Reply, PostgresError> {
        let classify = |error| PostgresError::new(error, &self.schema);
        let pending = self.unfinished.start(&self.rt, &self.schema);
        let mut timer = pin!(self.rt.sleep(timeout));

        let no_connection = || PostgresError::TimedOut { timeout, had_connection: false };
        // Boxed, so that it doesn't enlarge the rest of the call.
        let enter = Box::pin(self.jam.enter(&self.rt, &self.schema));
        let Either::Left((turn, _)) = select(enter, timer.as_mut()).await else {
            return Err(no_connection());
        };

        let Either::Left((acquired, _)) = select(self.pool.acquire(), timer.as_mut()).await else {
            return Err(no_connection());
        };
        let mut in_flight = InFlight(None);
        let connection = match acquired {
            Ok(connection) => in_flight.0.insert(connection),
            Err(error) => {
                pending.complete();
                turn.end(Outcome::NoConnection);
                return Err(classify(error));
            }
        };

        *is_sent = true;
        let mut stalled = None;
        let result = {
            let run = pin!(self.run(&mut **connection, sql, params, &mut stalled));
            match select(run, timer).await {
                Either::Left((result, _)) => Some(result),
                Either::Right(_) => None,
            }
        };
        let Some(result) = result else {
            let timed_out = PostgresError::TimedOut { timeout, had_connection: true };
            return Err(stalled.map_or(timed_out, PostgresError::stalled));
        };

        pending.complete();
        if !result.as_ref().is_err_and(needs_new_connection) {
            self.release(in_flight);
        }
        turn.end(Outcome::Completed);
        result.map_err(classify)
    }

    /// Runs `sql` as soon as few enough abandoned calls are running. Until then, `stalled` has their number.
    async fn run(
        &self,
        connection: &mut dyn DynConnection,
        sql: &str,
        params: &[Param<'_>],
        stalled: &mut Option<u64>,
    ) -> Result<Reply, DriverError> {
        loop {
            *stalled = self.count_stalled(connection).await?;
            if stalled.is_none() {
                break;
            }
            self.rt.sleep(RECOUNT_INTERVAL).await;
        }
        let call = self.calls.start();
        let result = connection.query(&self.calls.tagged(sql), params).await;
        // Without a reply from the server, the statement may still be running.
        if !result.as_ref().is_err_and(|error| error.sqlstate().is_none()) {
            call.complete();
        }
        result
    }

    /// Returns how many abandoned calls are still running, if there are too many. It rarely has to ask the server.
    async fn count_stalled(
        &self,
        connection: &mut dyn DynConnection,
    ) -> Result<Option<u64>, DriverError> {
        let Some(before) = self.calls.needs_count() else { return Ok(None) };
        let running = match connection.query(COUNT_RUNNING, &[self.calls.tag()]).await {
            Ok(reply) => reply.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes),
            // If this is a pooler's outage, the call's own statement fails too.
            Err(error) if error.sqlstate() == Some(INTERNAL_ERROR) => None,
            Err(error) if needs_new_connection(&error) => return Err(error),
            // A role that can't read `pg_stat_activity` still has to get its work done.
            Err(_) => None,
        };
        Ok(self.calls.record_count(before, running.unwrap_or(0)))
    }

    /// Returns the connection to the pool. If the pool checks it first, a silent connection is closed after the timeout.
    fn release(&self, mut in_flight: InFlight) {
        if let Some(release) = in_flight.0.take().and_then(DynConnection::begin_release) {
            let timer = Box::pin(self.rt.sleep(self.timeout.min(DEFAULT_TIMEOUT)));
            self.rt.spawn_detached("postgres release".into(), select(release, timer).map(drop));
        }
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

    fn begin_release(self: Box<Self>) -> Option<BoxFuture<'static, ()>>;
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

    fn begin_release(self: Box<Self>) -> Option<BoxFuture<'static, ()>> {
        P::begin_release(self.0)
    }
}
