//! The adapter for tokio-postgres.

use std::future::ready;
use std::pin::pin;

use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Config, Socket, Transaction};

use super::{Connection, DriverError, Listener, Notifications, Param};

impl Connection for Client {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        query(self, sql, params).await
    }
}

impl Connection for Transaction<'_> {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        query(self.client(), sql, params).await
    }
}

/// The arguments of `Config::connect`. A `Client` alone can't listen: its notifications go to the task that drives it.
impl<T> Listener for (Config, T)
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send,
    T::TlsConnect: Send,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        Box::pin(async move {
            let (config, tls) = self;
            let (client, mut connection) = config.connect(tls.clone()).await.map_err(convert)?;
            let mut payloads = stream::poll_fn(move |cx| connection.poll_message(cx))
                .map_err(convert)
                .try_filter_map(|message| ready(Ok(payload(&message))))
                .chain(stream::once(ready(Err(DriverError::connection_closed()))))
                .boxed();
            // The statement only proceeds while the stream is polled.
            let statement = format!("listen {channel}");
            let drive = payloads.by_ref().filter_map(|payload| ready(payload.err())).into_future();
            match select(pin!(client.batch_execute(&statement)), drive).await {
                Either::Left((result, _)) => result.map_err(convert)?,
                Either::Right(((error, _), _)) => {
                    return Err(error.unwrap_or_else(DriverError::connection_closed));
                }
            }
            // The connection would close without its client.
            Ok(payloads.inspect(move |_| _ = &client).boxed())
        })
    }
}

fn payload(message: &AsyncMessage) -> Option<String> {
    match message {
        AsyncMessage::Notification(notification) => Some(notification.payload().to_owned()),
        _ => None,
    }
}

/// Takes one round trip and leaves no prepared statement behind, so it works through PgBouncer in transaction mode.
pub(super) async fn query(
    client: &Client,
    sql: &str,
    params: &[Param<'_>],
) -> Result<Option<Vec<u8>>, DriverError> {
    let params: Vec<_> = params.iter().map(with_type).collect();
    let rows = client.query_typed(sql, &params).await.map_err(convert)?;
    rows.first().map_or(Ok(None), |row| row.try_get(0)).map_err(convert)
}

fn with_type<'a>(param: &'a Param<'_>) -> (&'a (dyn ToSql + Sync), Type) {
    match param {
        Param::Int(value) => (value, Type::INT8),
        Param::Bytes(value) => (value, Type::BYTEA),
    }
}

pub(super) fn convert(error: tokio_postgres::Error) -> DriverError {
    match error.as_db_error() {
        Some(error) => DriverError::server(error.code().code(), error.message()),
        None => DriverError::other(error),
    }
}
