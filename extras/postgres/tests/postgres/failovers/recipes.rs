//! The guide's checks for the handlers' pool, with sqlx and with deadpool-postgres.

use std::collections::BTreeSet;

use anyhow::Result;
use futures_util::future::try_join_all;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_postgres::driver::{Connection, Pool};
use mtaio_test::ms;
use mtaio_tokio::Tokio;

use super::{Deployment, MIN_AGE, PATIENCE, POOL_SIZE, SECOND, Shop, demote, fill, start_server};

mod with_sqlx {
    include!("../../../../../examples/recipes/postgres_sqlx_failover.rs");

    pub(super) fn pool(rt: &mtaio_tokio::Tokio, url: &str) -> sqlx::PgPool {
        let options = follow_primary(rt, crate::handler_pool::guides_options(rt));
        let options = options.max_connections(super::POOL_SIZE).acquire_timeout(super::PATIENCE);
        options.connect_lazy(url).expect("valid URL")
    }
}

mod with_deadpool {
    include!("../../../../../examples/recipes/postgres_deadpool_failover.rs");

    pub(super) fn pool(rt: &mtaio_tokio::Tokio, url: &str) -> deadpool_postgres::Pool {
        let config = url.parse().expect("valid URL");
        let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
        let builder = follow_primary(rt, deadpool_postgres::Pool::builder(manager));
        builder.max_size(super::POOL_SIZE as usize).build().expect("valid settings")
    }
}

async fn follows_a_switch<P: Pool>(pool: fn(&Tokio, &str) -> P) -> Result<()> {
    let deployment = Deployment::start().await?;
    let Deployment { rt, standby, proxy, .. } = &deployment;
    let shop = Shop::open(rt, &proxy.url(), pool(rt, &proxy.url()))?;
    shop.place_order(0).await?;

    // Orders may fail while the connections are young. Their use must not keep them young.
    deployment.switch(&shop.pool).await?;
    let end = rt.now() + MIN_AGE;
    let mut placed = 1;
    while rt.now() < end {
        placed += i64::from(shop.place_order(placed).await.is_ok());
        rt.sleep(ms(250)).await;
    }

    let total = placed + 10;
    try_join_all((placed..total).map(|order| shop.place_order(order))).await?;
    shop.send_receipts().await?;
    assert_eq!(standby.sql("select count(*) from orders where receipts = 1"), total.to_string());
    Ok(())
}

async fn leaves_a_primary_that_vanishes<P: Pool>(pool: fn(&Tokio, &str) -> P) -> Result<()> {
    let deployment = Deployment::start().await?;
    let Deployment { rt, standby, proxy, .. } = &deployment;
    let shop = Shop::open(rt, &proxy.url(), pool(rt, &proxy.url()))?;
    shop.place_order(0).await?;
    fill(&shop.pool, POOL_SIZE).await?;

    deployment.promote().await?;
    deployment.vanish();
    for order in 1..10 {
        timeout(rt, PATIENCE, shop.place_order(order)).await??;
    }

    shop.send_receipts().await?;
    assert_eq!(standby.sql("select count(*) from orders where receipts = 1"), "10");
    Ok(())
}

async fn reads_from_a_read_only_server<P: Pool>(pool: fn(&Tokio, &str) -> P) -> Result<()> {
    let rt = &Tokio::current()?;
    let server = start_server();
    demote(&server);
    let pool = pool(rt, &server.url());

    // Reads until its first connection is too old, and returns the session of each read.
    let reader = async |_| {
        let mut sessions = Vec::new();
        let mut end = None;
        loop {
            let is_last = end.is_some_and(|end| rt.now() > end);
            let read = "select int4send(pg_backend_pid()), count(*) from orders";
            sessions.push(pool.acquire().await?.query(read, &[]).await?);
            if is_last {
                return anyhow::Ok(sessions);
            }
            end.get_or_insert(rt.now() + MIN_AGE + SECOND);
            rt.sleep(ms(20)).await;
        }
    };
    let began = rt.now();
    let reads = try_join_all((0..2 * POOL_SIZE).map(reader)).await?.concat();

    // On an overloaded machine, a check can time out, so a connection may last only a second.
    let sessions = BTreeSet::from_iter(&reads).len() as u64;
    let limit = u64::from(POOL_SIZE) * ((rt.now() - began).as_secs() + 1);
    println!("{} reads used {sessions} connections", reads.len());
    assert!(sessions <= limit, "{sessions} connections, expected at most {limit}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_follows_a_switch() -> Result<()> {
    follows_a_switch(with_sqlx::pool).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deadpool_follows_a_switch() -> Result<()> {
    follows_a_switch(with_deadpool::pool).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_leaves_a_primary_that_vanishes() -> Result<()> {
    leaves_a_primary_that_vanishes(with_sqlx::pool).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deadpool_leaves_a_primary_that_vanishes() -> Result<()> {
    leaves_a_primary_that_vanishes(with_deadpool::pool).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_reads_from_a_read_only_server_with_few_connections() -> Result<()> {
    reads_from_a_read_only_server(with_sqlx::pool).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deadpool_reads_from_a_read_only_server_with_few_connections() -> Result<()> {
    reads_from_a_read_only_server(with_deadpool::pool).await
}
