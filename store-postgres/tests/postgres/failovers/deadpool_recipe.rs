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
