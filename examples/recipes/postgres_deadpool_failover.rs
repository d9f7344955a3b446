// Makes your handlers' pool of deadpool-postgres 0.15 follow the primary after a failover. The
// check replaces a connection if the server is silent, or if the server is read-only and the
// connection is 5 s old. Reads keep working meanwhile.
//
// The check adds a round trip. deadpool tries every idle connection before it opens one. If the
// server has vanished, a lone caller waits 1 s for each.
//
// Don't use the check on a pool for a read replica, which would then reconnect every 5 s. In
// transaction mode, PgBouncer keeps its own connections to the former primary, so send it
// `RECONNECT`. `target_session_attrs` is no substitute: tokio-postgres checks only new connections.

use std::time::Duration;

use deadpool_postgres::{Hook, HookError, PoolBuilder};
use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime};

fn follow_primary(rt: &impl Runtime, pool: PoolBuilder) -> PoolBuilder {
    let rt = DynRuntime::new(rt);
    pool.pre_recycle(Hook::async_fn(move |client, metrics| {
        let rt = rt.clone();
        Box::pin(async move {
            let show = client.query_typed("show transaction_read_only", &[]);
            let is_young = metrics.age() < Duration::from_secs(5);
            match timeout(&rt, Duration::from_secs(1), show).await {
                Ok(Ok(rows)) if is_young || rows[0].get::<_, &str>(0) == "off" => Ok(()),
                _ => Err(HookError::message("the server is read-only or silent")),
            }
        })
    }))
}
