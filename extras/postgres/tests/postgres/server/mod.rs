//! Servers, schemas and connection pools for the tests.

mod pgbouncer;

use diesel_async::AsyncPgConnection;
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use diesel_async::pooled_connection::deadpool::Pool as DieselPool;
use mtaio_postgres::Schema;
use mtaio_postgres::driver::Listener;
pub(crate) use mtaio_test::postgres::Server;
use mtaio_test::postgres::unique_name;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

pub(crate) use self::pgbouncer::PgBouncer;

/// A schema that no other test uses. It doesn't exist yet.
pub(crate) fn unique_schema() -> Schema {
    Schema::new(&unique_name("test")).expect("valid name")
}

/// A pool of sqlx, which runs on tokio inside a tokio runtime and otherwise on smol.
pub(crate) fn sqlx_pool(url: &str, size: u32) -> PgPool {
    PgPoolOptions::new().max_connections(size).connect_lazy(url).expect("valid URL")
}

pub(crate) fn deadpool(url: &str, size: usize) -> deadpool_postgres::Pool {
    let config = url.parse().expect("valid URL");
    let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
    deadpool_postgres::Pool::builder(manager).max_size(size).build().expect("valid settings")
}

pub(crate) fn diesel_pool(url: &str, size: usize) -> DieselPool<AsyncPgConnection> {
    let manager = AsyncDieselConnectionManager::new(url);
    DieselPool::builder(manager).max_size(size).build().expect("valid settings")
}

/// The listener that goes with [`deadpool`].
pub(crate) fn listener(url: &str) -> impl Listener + use<> {
    (url.parse::<tokio_postgres::Config>().expect("valid URL"), tokio_postgres::NoTls)
}
