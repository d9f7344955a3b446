//! What the guide warns of, and whether its advice helps.
//!
//! The gate leaves these out. `.ci/run postgres-more` runs them.

use std::assert_matches;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join, try_join3};
use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio::time::timeout;
use mtaio_postgres::PostgresNode;
use mtaio_postgres::driver::Pool;
use mtaio_tokio::Tokio;

use super::{Deployment, MIN_AGE, PATIENCE, POOL_SIZE, SECOND, Shop, fill, start_server, until};
use crate::proxy::{Delays, Proxy};
use crate::server::{Server, deadpool, sqlx_pool};

async fn stays_on_the_former_primary<P: Pool>(pool: fn(&str) -> P) -> Result<()> {
    let deployment = Deployment::start().await?;
    let Deployment { rt, proxy, .. } = &deployment;
    let shop = Shop::open(rt, &proxy.url(), pool(&proxy.url()))?;
    shop.place_order(0).await?;

    deployment.switch(&shop.pool).await?;
    rt.sleep(2 * MIN_AGE).await;
    for order in 1..20 {
        let error = shop.place_order(order).await.expect_err("the order should fail");
        assert!(format!("{error:#}").contains("read-only transaction"), "{error:#}");
    }

    shop.send_receipts().await?;
    assert_eq!(shop.receipts.counts().await?.dead, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn without_the_check_a_pool_stays_on_the_former_primary() -> Result<()> {
    stays_on_the_former_primary(|url| sqlx_pool(url, POOL_SIZE)).await?;
    stays_on_the_former_primary(|url| deadpool(url, POOL_SIZE as usize)).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn without_the_check_a_pool_waits_for_a_primary_that_has_vanished() -> Result<()> {
    let deployment = Deployment::start().await?;
    let Deployment { rt, proxy, .. } = &deployment;
    let with_sqlx = Shop::open(rt, &proxy.url(), sqlx_pool(&proxy.url(), 1))?;
    let with_deadpool = Shop::open(rt, &proxy.url(), deadpool(&proxy.url(), 1))?;
    with_sqlx.place_order(0).await?;
    with_deadpool.place_order(1).await?;

    deployment.promote().await?;
    deployment.vanish();
    let first = timeout(rt, 15 * SECOND, with_sqlx.place_order(2));
    let second = timeout(rt, 15 * SECOND, with_deadpool.place_order(3));
    let results = join(first, second).await;
    assert_matches!(results, (Err(_), Err(_)), "both should hang: {results:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_lease_survives_a_vanished_primary_with_two_connections_but_not_with_four() -> Result<()>
{
    // Three times the defaults, so that an overloaded machine doesn't change the result.
    const TTL: Duration = Duration::from_secs(30);
    const TIMEOUT: Duration = Duration::from_secs(3);

    let rt = &Tokio::current()?;
    let server = start_server();
    let proxy = Proxy::start(rt, server.port()).await?;
    let acquire = async |size: u32| {
        let pool = sqlx_pool(&proxy.url(), size);
        fill(&pool, size).await?;
        let lease = Lease::builder(&PostgresNode::new(rt, pool), format!("pool of {size}"));
        anyhow::Ok(lease.ttl(TTL).timeout(TIMEOUT).build(rt)?.acquire().await?)
    };
    let with_two = acquire(2).await?;
    let with_four = acquire(4).await?;

    // The shortest failover: the same server is immediately available at another address.
    let new_address = Proxy::start(rt, server.port()).await?;
    rt.sleep(TIMEOUT).await;
    proxy.let_vanish(server.port());
    proxy.redirect(new_address.port());

    let work = || rt.sleep(TTL + 2 * TIMEOUT);
    let results = join(with_two.run(work()), with_four.run(work())).await;
    assert_matches!(results, (Ok(()), Err(_)));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_node_that_only_reads_stays_on_the_former_primary_until_it_writes() -> Result<()> {
    let deployment = Deployment::start().await?;
    let Deployment { rt, standby, proxy, .. } = &deployment;
    let node = |pool| PostgresNode::builder(pool).timeout(PATIENCE).build(rt);
    let pool = sqlx_pool(&proxy.url(), POOL_SIZE);
    let reader = node(pool.clone())?;
    reader.insert(b"ada", b"36", None).await?;

    deployment.switch(&pool).await?;
    node(sqlx_pool(&standby.url(), 1))?.insert(b"ada", b"37", None).await?;
    for _ in 0..10 {
        assert_eq!(reader.get(b"ada").await?.as_deref(), Some(&b"36"[..]));
        rt.sleep(SECOND).await;
    }

    until(rt, async || {
        reader.insert(b"bob", b"1", None).await.is_ok()
            && reader.get(b"ada").await.is_ok_and(|value| value.as_deref() == Some(b"37"))
    })
    .await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pushes_reach_a_restored_server_only_once_the_old_one_has_stopped() -> Result<()> {
    let rt = &Tokio::current()?;
    let old = start_server();
    let proxy = Proxy::start(rt, old.port()).await?;
    let queue = Shop::open(rt, &proxy.url(), deadpool(&proxy.url(), 1))?.receipts;
    queue.push(&1).await?;

    let restored = Server::start();
    restored.restore(&old.dump(&[]));
    proxy.redirect(restored.port());
    queue.push(&2).await?;
    old.kill();
    proxy.disconnect();
    until(rt, async || queue.push(&3).id("third").await.is_ok()).await?;

    assert_eq!(restored.sql("select payload from mtaio.jobs order by payload"), "1\n3");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_claim_survives_a_stall_only_if_its_node_waits_too() -> Result<()> {
    const STALL: Duration = Duration::from_secs(7);
    const LONG: Duration = Duration::from_secs(15);

    let rt = &Tokio::current()?;
    let server = start_server();
    let proxy = Proxy::start(rt, server.port()).await?;
    proxy.disconnect_and_delay(Delays { statement: STALL, ..Delays::default() });
    let once = |url: &str, node_timeout, timeout| {
        let node = PostgresNode::builder(deadpool(url, 1)).timeout(node_timeout).build(rt)?;
        Once::builder(&node, "reports").timeout(timeout).build(rt)
    };
    let is_granted = async |id, node_timeout, timeout| {
        let claim = once(&proxy.url(), node_timeout, timeout)?.claim(id).await;
        anyhow::Ok(matches!(claim, Ok(Some(_))))
    };

    let granted = try_join3(
        is_granted("a short claim", LONG, 3 * SECOND),
        is_granted("a short node", 5 * SECOND, LONG),
        is_granted("both long", LONG, LONG),
    );
    assert_eq!(granted.await?, (false, false, true));

    // The calls that failed have claimed their ids anyway.
    until(rt, async || server.sql("select count(*) from mtaio.lease") == "3").await?;
    let retry = once(&server.url(), PATIENCE, PATIENCE)?;
    assert!(retry.claim("a short node").await?.is_none());
    Ok(())
}
