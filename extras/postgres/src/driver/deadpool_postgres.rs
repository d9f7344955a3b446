//! The adapter for deadpool-postgres.

use deadpool_postgres::{Client, PoolError, Transaction};

use super::tokio_postgres::{convert, query};
use super::{Connection, DriverError, Param, Pool};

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

impl Pool for deadpool_postgres::Pool {
    type Connection = Client;

    fn max_size(&self) -> usize {
        self.status().max_size
    }

    async fn acquire(&self) -> Result<Client, DriverError> {
        self.get().await.map_err(|error| match error {
            PoolError::Backend(error) => convert(error),
            error => DriverError::other(error),
        })
    }

    fn discard(connection: Client) {
        drop(Client::take(connection));
    }
}
