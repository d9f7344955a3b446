//! Callers that stop polling, or that leave during a hang, hold up no other caller.

#[path = "../../../jobs/tests/jobs/support/unpolled.rs"]
mod jobs;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join;
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio_jobs::JobQueue;
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_runtime::DynRuntime;
use mtaio_test::callers::Callers;
use mtaio_test::ms;
use mtaio_test::unpolled::Sweep;
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, unique_schema};

const PATIENCE: Duration = Duration::from_mins(2);

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn unpolled_calls_hold_only_their_connections() -> Result<()> {
    let rt = &DynRuntime::new(&Tokio::current()?);
    let server = Server::shared();
    let schema = unique_schema();
    server.sql(&schema.migration_sql());
    let pool = deadpool(&server.url(), 4);

    let store = PostgresJobs::builder(pool.clone()).schema(schema.clone()).timeout(PATIENCE);
    jobs::sweep_jobs(rt, Arc::new(store.build(rt)?), PATIENCE).await;

    let node = PostgresNode::builder(pool).schema(schema).timeout(PATIENCE).build(rt)?;
    let once = Once::builder(&node, "once").timeout(PATIENCE).build(rt)?;
    let lease = Lease::builder(&node, "lease").ttl(10 * PATIENCE).timeout(PATIENCE).build(rt)?;
    let reuse = async || ();
    Sweep::new(rt, PATIENCE)
        .with("PostgresNode::insert", reuse, async |()| node.insert(b"key", b"value", None).await)
        .with("PostgresNode::get", reuse, async |()| node.get(b"key").await)
        .with("Once::claim", reuse, async |()| once.claim("id").await)
        .with("Lease::try_acquire", reuse, async |()| lease.try_acquire().await)
        .run()
        .await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_job_store_recovers_from_a_held_lock_while_callers_leave() -> Result<()> {
    let rt = &Tokio::current()?;
    let server = Server::shared();
    let schema = unique_schema();
    server.sql(&schema.migration_sql());
    let table = format!("{}.queue", schema.name());
    let blocked =
        format!("select from pg_locks where relation = '{table}'::regclass and not granted");
    let admin = deadpool(&server.url(), 1).get().await?;

    let store = PostgresJobs::builder(deadpool(&server.url(), 3)).schema(schema).timeout(PATIENCE);
    let queue = JobQueue::<u64>::builder("queue").build(rt, store.build(rt)?)?;
    // Pushes share one task, while other calls run in their caller's future.
    let call = async |number: u64| match number % 2 {
        0 => anyhow::Ok(queue.push(&number).await?.is_new),
        _ => Ok(queue.resume().await?),
    };
    let callers = |leave_after| Callers { every: ms(20), leave_after, during: ms(200) };

    for _ in 0..2 {
        admin.batch_execute(&format!("begin; lock table {table}")).await?;
        // The store holds calls back once four abandoned ones are blocked. On a slow machine, the
        // server's lock timeout may fail a call first.
        let mut leave_after = ms(30);
        while admin.query(&blocked, &[]).await?.len() < 4 {
            assert!(leave_after < PATIENCE, "the calls should reach the server");
            let tally = callers(leave_after).run(rt, call).await.arrived(..);
            assert_eq!(tally.served, 0, "the lock should block every call");
            if tally.failed > 0 {
                break;
            }
            leave_after *= 2;
        }

        admin.batch_execute("commit").await?;
        // A push shares the error of the one in flight, which may have just timed out.
        if queue.push(&0).await.is_err() {
            queue.push(&0).await?;
        }

        let leaving = callers(ms(5)).run(rt, call);
        let (_, patient) = join(leaving, callers(PATIENCE).run(rt, call)).await;
        patient.assert_served(..);
    }
    Ok(())
}
