//! Calls that are abandoned while the server can't commit.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join_all, try_join3};
use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio::time::timeout;
use mtaio::{Retryable, Runtime, RuntimeExt, with_causes};
use mtaio_jobs::JobQueue;
use mtaio_postgres::driver::{Connection, Param, Pool};
use mtaio_postgres::{PostgresJobs, PostgresNode, Schema};
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, sqlx_pool};

const PATIENCE: Duration = Duration::from_mins(2);
const SHORT: Duration = Duration::from_millis(300);
const POOL_SIZE: usize = 4;

/// New calls are held back once four are stuck. Until the store has noticed, each connection can add two more.
const MAX_STUCK: u64 = 3 + 2 * POOL_SIZE as u64;

/// Counts the backends of an application that wait for the standby, or for a lock that such a backend holds.
async fn stuck(admin: &impl Pool, application: &str) -> Result<u64> {
    let sql = "select int8send(count(*)) from pg_stat_activity
        where (wait_event = 'SyncRep' or wait_event_type = 'Lock')
        and application_name = convert_from($1, 'UTF8')";
    let params = [Param::Bytes(Some(application.as_bytes()))];
    let reply = admin.acquire().await?.query(sql, &params).await?;
    Ok(u64::from_be_bytes(reply.unwrap_or_default().as_slice().try_into()?))
}

/// Makes calls on every connection until four are stuck, and then enough to exceed the limit. Returns the backends that
/// are stuck by then.
async fn keep_calling<T>(
    rt: &impl Runtime,
    admin: &impl Pool,
    application: &str,
    call: impl AsyncFn() -> T,
) -> Result<u64> {
    let (deadline, mut rounds) = (rt.now().saturating_add(PATIENCE), 0);
    while rounds < 6 {
        assert!(rt.now() < deadline, "{application}: no call got stuck");
        join_all((0..POOL_SIZE).map(|_| call())).await;
        rounds += u32::from(stuck(admin, application).await? >= 4);
    }
    stuck(admin, application).await
}

async fn until(rt: &impl Runtime, what: &str, condition: impl AsyncFn() -> bool) {
    let deadline = rt.now().saturating_add(PATIENCE);
    while !condition().await {
        assert!(rt.now() < deadline, "timed out waiting until {what}");
        rt.sleep(Duration::from_millis(25)).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn abandoned_calls_do_not_use_up_the_servers_connections() -> Result<()> {
    let (rt, server) = (&Tokio::current()?, Server::start());
    server.sql(&Schema::default().migration_sql());
    let url = |application| format!("{}?application_name={application}", server.url());
    let admin = &deadpool(&server.url(), 1);
    let counter = AtomicU32::new(0);
    let unique = || counter.fetch_add(1, Ordering::Relaxed).to_string();

    let jobs = PostgresJobs::builder(sqlx_pool(&url("jobs"), POOL_SIZE as u32));
    let jobs = jobs.timeout(SHORT).build(rt)?;
    let push = async || {
        let queue = JobQueue::<u32>::builder(unique()).build(rt, jobs.clone());
        queue.expect("valid settings").push(&1).await
    };
    let node = |application, timeout| {
        PostgresNode::builder(deadpool(&url(application), POOL_SIZE)).timeout(timeout).build(rt)
    };
    let once = Once::builder(&node("leases", SHORT)?, "once").timeout(PATIENCE).build(rt)?;
    let claim = async || once.claim(&unique()).await.is_ok();
    // These calls never time out: their caller drops them.
    let cache = node("cache", PATIENCE)?;
    let insert = async || {
        let result = timeout(rt, SHORT, cache.insert(unique().as_bytes(), b"", None)).await;
        matches!(result, Ok(Ok(())))
    };

    let require_standby = |name| {
        server.sql(&format!("alter system set synchronous_standby_names = '{name}'"));
        server.sql("select pg_reload_conf()");
    };
    require_standby("absent");
    let stuck = try_join3(
        keep_calling(rt, admin, "jobs", &push),
        keep_calling(rt, admin, "leases", &claim),
        keep_calling(rt, admin, "cache", &insert),
    );
    let stuck = <[u64; 3]>::from(stuck.await?);
    assert!(stuck.iter().all(|count| *count <= MAX_STUCK), "{stuck:?}");
    until(rt, "an error explains it", async || {
        let error = push().await.expect_err("should time out");
        assert!(error.is_retryable());
        with_causes(&error).contains("earlier calls that timed out or were cancelled")
    })
    .await;

    require_standby("");
    let all_work = async || push().await.is_ok() && claim().await && insert().await;
    until(rt, "calls succeed again", all_work).await;
    Ok(())
}
