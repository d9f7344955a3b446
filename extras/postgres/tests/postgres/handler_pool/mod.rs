//! The guide's options for the sqlx pool of handlers, when a connection in use goes silent.

use anyhow::Result;
use mtaio_tokio::Tokio;
use sqlx::PgPool;

use crate::proxy::Proxy;
use crate::server::Server;

include!("../../../../../examples/recipes/postgres_sqlx_ping.rs");

const PATIENCE: Duration = Duration::from_mins(2);

pub(crate) fn guides_options(rt: &Tokio) -> PgPoolOptions {
    pool_options(rt)
}

/// Returns a pool whose only connection has gone silent just before it was returned.
async fn after_a_failover(proxy: &Proxy, options: PgPoolOptions) -> Result<PgPool> {
    let pool = options.max_connections(1).acquire_timeout(PATIENCE).connect(&proxy.url()).await?;
    proxy.fall_silent_after(b"last words");
    sqlx::raw_sql("select 'last words'").execute(&pool).await?;
    assert!(proxy.has_fallen_silent());
    Ok(pool)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_silent_connection_frees_its_slot_only_with_the_guides_options() -> Result<()> {
    let rt = &Tokio::current()?;
    let proxy = Proxy::start(rt, Server::shared().port()).await?;
    let plain = after_a_failover(&proxy, PgPoolOptions::new()).await?;

    let guarded = after_a_failover(&proxy, pool_options(rt)).await?;
    sqlx::raw_sql("select 1").execute(&guarded).await?;

    let acquired = timeout(rt, Duration::from_secs(1), plain.acquire()).await;
    assert!(acquired.is_err(), "without the options, the slot should still be taken");
    Ok(())
}
