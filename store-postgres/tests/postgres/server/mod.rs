//! Servers, schemas and connection pools for the tests.

mod cluster;

use mtaio_postgres::Schema;
use mtaio_postgres::driver::Listener;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

pub(crate) use self::cluster::Server;
use self::cluster::unique_name;

/// A schema that no other test uses. It doesn't exist yet.
pub(crate) fn unique_schema() -> Schema {
    Schema::new(&unique_name("test")).expect("the name is valid")
}

/// A pool of sqlx, which runs on tokio inside a tokio runtime and otherwise on smol.
pub(crate) fn sqlx_pool(url: &str, size: u32) -> PgPool {
    PgPoolOptions::new().max_connections(size).connect_lazy(url).expect("the URL is valid")
}

pub(crate) fn deadpool(url: &str, size: usize) -> deadpool_postgres::Pool {
    let config = url.parse().expect("the URL is valid");
    let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
    deadpool_postgres::Pool::builder(manager).max_size(size).build().expect("it has no timeouts")
}

/// The listener that goes with [`deadpool`].
pub(crate) fn listener(url: &str) -> impl Listener + use<> {
    (url.parse::<tokio_postgres::Config>().expect("the URL is valid"), tokio_postgres::NoTls)
}
