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
