//! The adapter for sqlx.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use sqlx::pool::PoolConnection;
use sqlx::postgres::PgListener;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Postgres, Row, Transaction};

use crate::driver::{Connection, DriverError, Listener, Notifications, Param, Pool};

impl Connection for PgConnection {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        // The only input in a statement is the schema name, which is validated.
        let mut query = sqlx::query(AssertSqlSafe(sql));
        for param in params {
            query = match *param {
                Param::Int(value) => query.bind(value),
                Param::Bytes(value) => query.bind(value),
            };
        }
        // `fetch_optional` may return before the commit, which follows the row.
        let rows = query.fetch_all(self).await.map_err(convert)?;
        rows.first().map_or(Ok(None), |row| row.try_get(0)).map_err(convert)
    }
}

impl Connection for PoolConnection<Postgres> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        PgConnection::query(self, sql, params).await
    }
}

impl Connection for Transaction<'_, Postgres> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        PgConnection::query(self, sql, params).await
    }
}

impl Pool for PgPool {
    type Connection = PoolConnection<Postgres>;

    fn max_size(&self) -> usize {
        self.options().get_max_connections().try_into().unwrap_or(usize::MAX)
    }

    async fn acquire(&self) -> Result<Self::Connection, DriverError> {
        Self::acquire(self).await.map_err(convert)
    }

    fn discard(connection: Self::Connection) {
        drop(connection.detach());
    }

    fn listener(&self) -> Option<Arc<dyn Listener>> {
        Some(Arc::new(self.clone()))
    }

    /// Dropping the connection would spawn the same future, which pings the server without a timeout. sqlx hides
    /// the method from its documentation, but has no other way to limit that ping.
    fn begin_release(mut connection: Self::Connection) -> Option<BoxFuture<'static, ()>> {
        Some(Box::pin(connection.return_to_pool()))
    }
}

impl Listener for PgPool {
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        Box::pin(async move {
            // A `PgListener` occupies a slot of its pool, so it gets a pool of its own, with the same hooks.
            let options = self.options().clone().min_connections(0).max_connections(1);
            let options = options.max_lifetime(None).idle_timeout(None);
            let pool = options.connect_lazy_with((*self.connect_options()).clone());
            let mut listener = PgListener::connect_with(&pool).await.map_err(convert)?;
            listener.eager_reconnect(false);
            listener.listen(channel).await.map_err(convert)?;
            let payloads = stream::try_unfold(listener, |mut listener| async {
                let received = listener.try_recv().await.map_err(convert)?;
                let notification = received.ok_or_else(DriverError::connection_closed)?;
                Ok(Some((notification.payload().to_owned(), listener)))
            });
            Ok(payloads.take_until(self.close_event()).boxed())
        })
    }
}

fn convert(error: sqlx::Error) -> DriverError {
    let reported = error.as_database_error().and_then(|error| {
        error.code().map(|sqlstate| DriverError::server(&sqlstate, error.message()))
    });
    reported.unwrap_or_else(|| DriverError::other(error))
}
