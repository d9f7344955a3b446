//! What every driver's adapter has to do.

use std::assert_matches;

use diesel_async::pooled_connection::deadpool::Object;
use diesel_async::{AsyncConnection, AsyncPgConnection};
use mtaio_jobs::{Job, JobState};
use mtaio_postgres::driver::{Connection, Param, Pool};
use mtaio_postgres::{FinishError, PostgresError, PostgresJobs};
use parking_lot::Mutex;

use super::{Setup, builder, ms, run_all, store, until};
use crate::proxy::Proxy;
use crate::server::{deadpool, diesel_pool, sqlx_pool, unique_schema};

/// Runs each scenario with a function that creates a pool of one connection.
macro_rules! with_each_driver {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            with_each_driver!(@test $scenario, sqlx_0_9, sqlx_pool);
            with_each_driver!(@test $scenario, deadpool_postgres, deadpool);
            with_each_driver!(@test $scenario, diesel_async, diesel_pool);
        }
    )*};
    (@test $scenario:ident, $name:ident, $pool:ident) => {
        #[tokio::test]
        #[ignore = "needs PostgreSQL"]
        async fn $name() -> anyhow::Result<()> {
            super::$scenario(super::Setup::new(), |url| super::$pool(url, 1)).await
        }
    };
}

with_each_driver!(
    a_store_migrates_and_runs_jobs,
    errors_keep_their_sqlstate_even_after_the_row,
    a_silent_connection_is_replaced,
);

async fn a_store_migrates_and_runs_jobs<P: Pool>(
    setup: Setup<'_>,
    pool: fn(&str) -> P,
) -> anyhow::Result<()> {
    let (schema, url) = (unique_schema(), setup.server.url());
    let store = store(&setup.rt, &schema, pool(&url));
    let queue = builder().build(&setup.rt, store.clone())?;
    let error = queue.counts().await.expect_err("a missing schema should be an error").to_string();
    assert!(error.contains("call `migrate`"), "{error}");

    store.migrate().await?;
    queue.push(&1).await?;
    store.push_in(&mut pool(&url).acquire().await?, queue.push(&2)).await?;
    assert_eq!(run_all(&queue).await?, [1, 2]);
    Ok(())
}

async fn errors_keep_their_sqlstate_even_after_the_row<P: Pool>(
    setup: Setup<'_>,
    pool: fn(&str) -> P,
) -> anyhow::Result<()> {
    // The constraint is checked by the commit, which follows the row.
    setup.sql(
        "create table mtaio.once (n bigint unique deferrable initially deferred);
        create procedure mtaio.add(n bigint, inout reply bytea) language plpgsql
        as 'begin commit; insert into mtaio.once values (n); end'",
    );
    let mut connection = pool(&setup.server.url()).acquire().await?;
    let sql = setup.qualify("call mtaio.add($1, $2)");
    for reply in [Some(b"\0\xff".as_slice()), None] {
        let params = [Param::Int(Some(reply.is_some().into())), Param::Bytes(reply)];
        assert_eq!(connection.query(&sql, &params).await?.as_deref(), reply);
        let error =
            connection.query(&sql, &params).await.expect_err("a duplicate should be rejected");
        assert_eq!(error.sqlstate(), Some("23505"), "{error}");
    }

    let store = store(&setup.rt, &setup.schema, pool(&setup.server.url_as("no_such_role")));
    let error = store.migrate().await.expect_err("authentication should fail");
    assert_matches!(&error, PostgresError::Refused { source, .. } if source.sqlstate() == Some("28000"));
    Ok(())
}

async fn a_silent_connection_is_replaced<P: Pool>(
    setup: Setup<'_>,
    pool: fn(&str) -> P,
) -> anyhow::Result<()> {
    let (rt, proxy) = (&setup.rt, Proxy::start(&setup.rt, setup.server.port()).await?);
    let store = PostgresJobs::builder(pool(&proxy.url())).schema(setup.schema.clone());
    let queue = builder().build(rt, store.timeout(ms(1_000)).build(rt)?)?;

    // The call gets its reply, and the pool's only connection falls silent before it is released.
    proxy.fall_silent_after(br#""op":"counts""#);
    until(rt, "a call has succeeded", async || queue.counts().await.is_ok()).await;
    assert!(proxy.has_fallen_silent());
    until(rt, "the pool has recovered", async || queue.counts().await.is_ok()).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_diesel_transaction_pushes_and_finishes_jobs() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (store, queue, pool) = (&setup.store, &setup.queue(), diesel_pool(&setup.server.url(), 1));
    let mut connection = pool.get().await?;
    let rolled_back = connection.transaction(async |tx| {
        store.push_in(tx, queue.push(&0)).await?;
        Err::<(), _>(anyhow::anyhow!("roll back"))
    });
    assert_eq!(rolled_back.await.expect_err("the call should fail").to_string(), "roll back");
    let push = async |tx: &mut Object<AsyncPgConnection>| {
        anyhow::Ok(store.push_in(tx, queue.push(&1).id("a")).await?)
    };
    connection.transaction(push).await?;
    drop(connection);

    let second_tries = Mutex::new(Vec::new());
    let run = queue.run(1, async |job: Job<u32>| {
        let finish = async |tx: &mut Object<AsyncPgConnection>| {
            anyhow::Ok(store.finish_in(tx, queue, &job).await?)
        };
        let mut connection = pool.get().await?;
        connection.transaction(finish).await?;
        let again = connection.transaction(finish).await;
        let is_lost = again.is_err_and(|e| matches!(e.downcast_ref(), Some(FinishError::Lost)));
        second_tries.lock().push((*job, is_lost));
        Err::<(), _>(anyhow::anyhow!("too late"))
    });
    run.until_idle().await.into_result()?;
    assert_eq!(second_tries.into_inner(), [(1, true)]);
    assert_eq!(queue.status("a").await?.state, JobState::Succeeded);
    Ok(())
}
