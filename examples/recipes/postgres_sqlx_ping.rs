// Keeps your handlers' sqlx pool working after the server has vanished, as in a failover. When a
// connection returns to its pool, sqlx pings it without a timeout. Those pings then hang for about
// 15 minutes, and the pool can't replace the connections meanwhile.
//
// The timeout covers only returned connections. For queries in progress, give the queue a `timeout`
// too.

use std::time::Duration;

use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime};
use sqlx::Connection;
use sqlx::postgres::PgPoolOptions;

fn pool_options(rt: &impl Runtime) -> PgPoolOptions {
    let rt = DynRuntime::new(rt);
    PgPoolOptions::new().after_release(move |connection, _| {
        let rt = rt.clone();
        Box::pin(async move {
            let ping = timeout(&rt, Duration::from_secs(5), connection.ping()).await;
            ping.unwrap_or(Err(sqlx::Error::PoolTimedOut)).map(|()| true)
        })
    })
}
