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
