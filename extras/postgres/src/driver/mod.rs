//! The interface to your PostgreSQL driver.
//!
//! | feature | [`Pool`] | [`Connection`] | [`Listener`] |
//! | --- | --- | --- | --- |
//! | `sqlx-0_9` | `PgPool` | `PgConnection`, `PoolConnection`, `Transaction` | the pool |
//! | `tokio-postgres-0_7` | | `Client`, `Transaction` | `(Config, tls)` |
//! | `deadpool-postgres-0_15` | `Pool` | `Client`, `Transaction`, and tokio-postgres' types | `(Config, tls)` |
//! | `diesel-async-0_10` | `deadpool::Pool<AsyncPgConnection>` | `AsyncPgConnection`, `deadpool::Object` | the pool |
//!
//! The store's pool and your transactions may use different drivers or pools. If you use
//! diesel-async with bb8, give the store a deadpool pool, and pass `&mut **conn` as your
//! transaction.
//!
//! By default, sqlx pings a connection before each use, which adds a round trip to each of the
//! store's calls. To avoid that, set `test_before_acquire(false)` on the store's pool. If a
//! connection has died while idle, one call then fails with a retryable error.
//!
//! # PgBouncer
//!
//! | Connection | Transaction mode |
//! | --- | --- |
//! | tokio-postgres | works |
//! | sqlx or diesel-async, through PgBouncer 1.18 | doesn't work, because these drivers rely on prepared statements. Connect directly, or use session mode |
//! | sqlx with its defaults, through PgBouncer 1.25 | works |
//! | the connection for wakeups, with any driver | doesn't work. Connect directly, or use session mode |
//!
//! Keep sqlx's statement cache on, because concurrent pushes fail with
//! `statement-cache-capacity=0`.
//!
//! A `LISTEN` that was sent through PgBouncer in transaction mode stays on one of its server
//! connections. PgBouncer logs "got packet 'A' from server when not linked" until that connection
//! is closed.
//!
//! # Other drivers and pools
//!
//! Implement [`Connection`] on a wrapper type to get `in_tx` and `finish_in`. Implement [`Pool`] to
//! run a store. With another ORM, either run `select mtaio.push(..)` as raw SQL, or wrap the ORM's
//! transaction. This wrapper is for SeaORM 2:
//!
//! ```rs
//! use mtaio_postgres::driver::{Connection, DriverError, Param};
//! use sea_orm::{ConnectionTrait, DatabaseTransaction, DbBackend, Statement, Value};
//!
//! pub struct Sea<'a>(pub &'a DatabaseTransaction); // jobs.push(..).in_tx(&mut Sea(&tx))
//!
//! impl Connection for Sea<'_> {
//!     async fn query(
//!         &mut self,
//!         sql: &str,
//!         params: &[Param<'_>],
//!     ) -> Result<Option<Vec<u8>>, DriverError> {
//!         let values = params.iter().map(|param| match *param {
//!             Param::Int(value) => Value::from(value),
//!             Param::Bytes(value) => Value::from(value.map(<[u8]>::to_vec)),
//!         });
//!         let statement = Statement::from_sql_and_values(DbBackend::Postgres, sql, values);
//!         let row = self.0.query_one_raw(statement).await.map_err(DriverError::other)?;
//!         row.map_or(Ok(None), |row| row.try_get_by_index(0)).map_err(DriverError::other)
//!     }
//! }
//! ```
//!
//! The wrapper drops the SQLSTATE, so `finish_in` returns `FinishError::Postgres` instead of
//! `FinishError::Lost`.

#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool_postgres;
#[cfg(feature = "diesel-async-0_10")]
mod diesel_async;
#[cfg(feature = "sqlx-0_9")]
mod sqlx;
#[cfg(feature = "tokio-postgres-0_7")]
mod tokio_postgres;

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use mtaio::__private::Reason;
use mtaio::with_causes;

pub(crate) const DISK_FULL: &str = "53100";
pub(crate) const LOCK_TIMEOUT: &str = "55P03";
/// The SQLSTATE codes of `idle_in_transaction_session_timeout` and `transaction_timeout`. Both end
/// the session.
pub(crate) const IDLE_IN_TRANSACTION_TIMEOUT: &str = "25P03";
pub(crate) const TRANSACTION_TIMEOUT: &str = "25P04";
const TOO_MANY_CONNECTIONS: &str = "53300";
/// The SQLSTATE code of a `statement_timeout`. A statement that an operator cancels has it too.
const QUERY_CANCELED: &str = "57014";
/// The SQLSTATE class of a wrong password, an unknown role, and a login that `pg_hba.conf` forbids.
const INVALID_AUTHORIZATION: &str = "28";

/// A connection or an open transaction.
pub trait Connection: Send {
    /// Runs one statement, whose placeholders `$1`, `$2`, … stand for `params`, and returns the first column of its first
    /// row. That column is a `bytea`. The result is `None` if it is null or there is no row.
    ///
    /// The implementation must not open a transaction of its own, and must wait until the server has completed the whole
    /// statement, not just until the first row: the commit follows the row, and can still fail. Report the server's errors
    /// with [`DriverError::server`], since the stores act on their SQLSTATE codes.
    fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> impl Future<Output = Result<Option<Vec<u8>>, DriverError>> + Send;
}

/// A connection pool.
///
/// # Examples
///
/// An adapter for deadpool-postgres, as you would write it for a version that has no feature:
///
/// ```
/// # #[cfg(feature = "deadpool-postgres-0_15")]
/// # mod example {
/// use deadpool_postgres::Client;
/// use deadpool_postgres::tokio_postgres::types::{ToSql, Type};
/// use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
///
/// pub struct MyPool(pub deadpool_postgres::Pool); // PostgresJobs::new(rt, MyPool(pool))
/// pub struct MyConnection(Client);
///
/// impl Pool for MyPool {
///     type Connection = MyConnection; // Dropping it returns it to the pool.
///
///     async fn acquire(&self) -> Result<MyConnection, DriverError> {
///         self.0.get().await.map(MyConnection).map_err(DriverError::other)
///     }
///
///     fn max_size(&self) -> usize {
///         self.0.status().max_size
///     }
///
///     fn discard(connection: MyConnection) {
///         drop(Client::take(connection.0)); // Closes it and frees its slot, without waiting for the server.
///     }
/// }
///
/// impl Connection for MyConnection {
///     async fn query(&mut self, sql: &str, params: &[Param<'_>]) -> Result<Option<Vec<u8>>, DriverError> {
///         let params = Vec::from_iter(params.iter().map(|param| match param {
///             Param::Int(value) => (value as &(dyn ToSql + Sync), Type::INT8),
///             Param::Bytes(value) => (value as &(dyn ToSql + Sync), Type::BYTEA),
///         }));
///         // Read all rows, not just the first: the commit follows them, and can still fail.
///         let rows = self.0.query_typed(sql, &params).await.map_err(|error| match error.as_db_error() {
///             Some(error) => DriverError::server(error.code().code(), error.message()),
///             None => DriverError::other(error),
///         })?;
///         rows.first().map_or(Ok(None), |row| row.try_get(0)).map_err(DriverError::other)
///     }
/// }
/// # }
/// # fn main() {}
/// ```
pub trait Pool: Send + Sync + 'static {
    /// A connection that returns to the pool when it is dropped.
    type Connection: Connection + 'static;

    /// Takes a connection that is not in a transaction.
    fn acquire(&self) -> impl Future<Output = Result<Self::Connection, DriverError>> + Send;

    /// Closes a connection instead of returning it to the pool, because its server didn't reply or is not the primary.
    fn discard(connection: Self::Connection);

    /// Returns the maximum number of connections. A store reads it once, to tell when the pool has
    /// a queue, so that it can [recover after an outage](crate::PostgresNode#recovery-after-an-outage).
    fn max_size(&self) -> usize;

    /// Returns what [`listen`](crate::PostgresJobsBuilder::listen) uses. The default is `None`: the pool can't listen.
    fn listener(&self) -> Option<Arc<dyn Listener>> {
        None
    }

    /// Returns a connection to the pool. If that involves the server, it returns the rest as a future, which the store runs
    /// in the background. Dropping the future must close the connection and free its slot.
    #[doc(hidden)]
    fn begin_release(connection: Self::Connection) -> Option<BoxFuture<'static, ()>> {
        drop(connection);
        None
    }
}

/// Opens connections that receive notifications, for [`listen_with`](crate::PostgresJobsBuilder::listen_with).
pub trait Listener: Send + Sync + 'static {
    /// Opens a connection that takes up no slot of a pool, and runs `LISTEN` on it. `channel` needs no quotes.
    ///
    /// The store applies timeouts, tests the connection and reconnects, so the implementation needn't.
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>>;
}

/// The payloads of a channel's notifications. A lost connection is an error, and the end of the stream is an orderly
/// shutdown. Dropping it closes the connection.
pub type Notifications = BoxStream<'static, Result<String, DriverError>>;

/// A parameter of a statement. `None` is SQL's null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Param<'a> {
    /// A `bigint`.
    Int(Option<i64>),
    /// A `bytea`.
    Bytes(Option<&'a [u8]>),
}

/// An error from the driver or the server.
#[derive(Debug)]
pub struct DriverError {
    sqlstate: Option<Box<str>>,
    cause: Box<dyn Error + Send + Sync>,
}

impl DriverError {
    /// Creates an error that the server reported, from its five-character SQLSTATE code and its message.
    pub fn server(sqlstate: &str, message: &str) -> Self {
        Self { sqlstate: Some(sqlstate.into()), cause: message.into() }
    }

    /// Creates any other error, such as a lost connection.
    pub fn other(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { sqlstate: None, cause: cause.into() }
    }

    #[allow(dead_code, reason = "only the adapters use it, and each is optional")]
    fn connection_closed() -> Self {
        Self::other("the connection was closed")
    }

    /// Returns the [SQLSTATE code](https://www.postgresql.org/docs/current/errcodes-appendix.html), if the server reported
    /// the error.
    pub fn sqlstate(&self) -> Option<&str> {
        self.sqlstate.as_deref()
    }

    pub(crate) fn is_rejected_login(&self) -> bool {
        self.sqlstate().is_some_and(|code| code.starts_with(INVALID_AUTHORIZATION))
    }
}

impl fmt::Display for DriverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match &self.sqlstate {
            Some(sqlstate) => write!(f, "{} (SQLSTATE {sqlstate})", self.cause),
            None => self.cause.fmt(f),
        }
    }
}

impl Error for DriverError {
    /// It stands in for the driver's error, so it has the same source.
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = match self.sqlstate() {
            Some(
                LOCK_TIMEOUT | QUERY_CANCELED | IDLE_IN_TRANSACTION_TIMEOUT | TRANSACTION_TIMEOUT,
            ) => Some(Reason::Timeout),
            Some(DISK_FULL | TOO_MANY_CONNECTIONS) => Some(Reason::Rejection),
            _ => Reason::find(&*self.cause),
        };
        Reason::provide(reason, self.cause.source())
    }
}
