//! The adapter for diesel-async.

use std::pin::pin;
use std::sync::Arc;

use diesel::deserialize::{self, QueryableByName};
use diesel::pg::Pg;
use diesel::result::{ConnectionError, Error};
use diesel::row::{Field, NamedRow, Row};
use diesel::sql_types::{BigInt, Binary, Nullable};
use diesel_async::pooled_connection::{PoolError, deadpool};
use diesel_async::{AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};

use super::{Connection, DriverError, Listener, Notifications, Param, Pool};

impl Connection for AsyncPgConnection {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let mut query = diesel::sql_query(sql).into_boxed();
        for param in params {
            query = match *param {
                Param::Int(value) => query.bind::<Nullable<BigInt>, _>(value),
                Param::Bytes(value) => query.bind::<Nullable<Binary>, _>(value),
            };
        }
        // `get_result` would return before the commit, which follows the row.
        let rows = query.load::<FirstColumn>(self).await.map_err(convert)?;
        Ok(rows.into_iter().next().and_then(|row| row.0))
    }
}

impl Connection for deadpool::Object<AsyncPgConnection> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        AsyncPgConnection::query(self, sql, params).await
    }
}

impl Pool for deadpool::Pool<AsyncPgConnection> {
    type Connection = deadpool::Object<AsyncPgConnection>;

    fn max_size(&self) -> usize {
        self.status().max_size
    }

    async fn acquire(&self) -> Result<Self::Connection, DriverError> {
        self.get().await.map_err(|error| match error {
            deadpool::PoolError::Backend(
                PoolError::QueryError(error)
                | PoolError::ConnectionError(ConnectionError::CouldntSetupConfiguration(error)),
            ) => convert(error),
            error => DriverError::other(error),
        })
    }

    fn discard(connection: Self::Connection) {
        drop(deadpool::Object::take(connection));
    }

    fn listener(&self) -> Option<Arc<dyn Listener>> {
        Some(Arc::new(self.clone()))
    }
}

impl Listener for deadpool::Pool<AsyncPgConnection> {
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        Box::pin(async move {
            let mut connection = deadpool::Object::take(self.acquire().await?);
            connection.batch_execute(&format!("listen {channel}")).await.map_err(convert)?;
            let payloads = stream::try_unfold(connection, |mut connection| async {
                let received = pin!(connection.notifications_stream()).next().await;
                let notification = received.ok_or_else(DriverError::connection_closed)?;
                Ok(Some((notification.map_err(convert)?.payload, connection)))
            });
            Ok(payloads.boxed())
        })
    }
}

/// A `bytea` in the first column, whatever its name.
struct FirstColumn(Option<Vec<u8>>);

impl QueryableByName<Pg> for FirstColumn {
    fn build<'a>(row: &impl NamedRow<'a, Pg>) -> deserialize::Result<Self> {
        let field = Row::get(row, 0).ok_or("the row has no columns")?;
        Ok(Self(field.value().map(|value| value.as_bytes().to_vec())))
    }
}

fn convert(error: Error) -> DriverError {
    let reported = match &error {
        Error::DatabaseError(_, info) => {
            info.sqlstate().map(|sqlstate| DriverError::server(sqlstate.as_str(), info.message()))
        }
        _ => None,
    };
    reported.unwrap_or_else(|| DriverError::other(error))
}
