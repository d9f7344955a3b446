// Makes your handlers' sqlx pool follow the primary after a failover. The check replaces a
// connection if the server is silent, or if the server is read-only and the connection is 5 s old.
// Reads keep working meanwhile. Pass the options of postgres_sqlx_ping.rs through this function.
//
// Don't use the check on a pool for a read replica, which would then reconnect every 5 s. In
// transaction mode, PgBouncer keeps its own connections to the former primary, so send it
// `RECONNECT`. `target_session_attrs` is no substitute: sqlx ignores it.

use std::time::Duration;

use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime};
use sqlx::Row;
use sqlx::postgres::PgPoolOptions;

fn follow_primary(rt: &impl Runtime, options: PgPoolOptions) -> PgPoolOptions {
    let rt = DynRuntime::new(rt);
    options.test_before_acquire(false).before_acquire(move |connection, meta| {
        let rt = rt.clone();
        Box::pin(async move {
            let show = sqlx::raw_sql("show transaction_read_only").fetch_one(connection);
            let row = timeout(&rt, Duration::from_secs(1), show).await;
            let row = row.unwrap_or(Err(sqlx::Error::PoolTimedOut))?;
            Ok(row.try_get::<&str, _>(0)? == "off" || meta.age < Duration::from_secs(5))
        })
    })
}
