//! `Lease` and `Once`. Tests move a row's times instead of waiting for them.

use std::assert_matches;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use mtaio::cache::{CacheNode, NodeError};
use mtaio::lease::{Lease, LeaseError, Once};
use mtaio::time::timeout;
use mtaio::{DynRuntime, RuntimeExt};
use mtaio_postgres::PostgresNode;
use mtaio_smol::Smol;

use super::{Driver, HOUR, PATIENCE, Setup, on_both_drivers};
use crate::server::Server;

on_both_drivers!(
    holders_exclude_each_other_and_tokens_grow,
    an_expired_lease_is_taken_over,
    each_id_is_claimed_once,
);

fn lease(setup: &Setup<'_>, node: &PostgresNode, ttl: Duration) -> Lease {
    let builder = Lease::builder(node, "nul\0'; --").ttl(ttl).timeout(PATIENCE);
    builder.build(&setup.rt).expect("valid settings")
}

fn once(setup: &Setup<'_>, node: &PostgresNode, ttl: Duration) -> Once {
    let builder = Once::builder(node, "reports").ttl(ttl).timeout(PATIENCE);
    builder.build(&setup.rt).expect("valid settings")
}

fn on_tokio() -> Setup<'static> {
    Setup::new(Driver::DeadpoolOnTokio, Server::shared())
}

async fn holders_exclude_each_other_and_tokens_grow(setup: &Setup<'_>) -> Result<()> {
    let (is_held, last_fence) = (&AtomicBool::new(false), &AtomicU64::new(0));
    let work = async |fence| {
        assert!(!is_held.swap(true, Ordering::SeqCst), "the lease has two holders");
        assert!(last_fence.swap(fence, Ordering::SeqCst) < fence, "the token didn't grow");
        setup.rt.sleep(Duration::from_millis(2)).await;
        is_held.store(false, Ordering::SeqCst);
    };
    let leases = setup.instances().map(|node| lease(setup, &node, HOUR));
    // In each round, nine callers race for a free lease that has no row.
    for _ in 0..5 {
        let held = try_join_all(leases.iter().cycle().take(9).map(Lease::try_acquire)).await?;
        let [held] = <[_; 1]>::try_from(Vec::from_iter(held.into_iter().flatten()))
            .expect("exactly one caller should win");
        held.run(work(held.fence())).await?;
        held.release().await;
        setup.sql("delete from mtaio.lease");
    }
    try_join_all(leases.iter().cycle().take(9).map(|lease| lease.run(work))).await?;
    assert_eq!(leases.iter().map(|lease| lease.stats().taken).sum::<u64>(), 5 + 9);
    Ok(())
}

async fn an_expired_lease_is_taken_over(setup: &Setup<'_>) -> Result<()> {
    let [first, second, third] = setup.instances().map(|node| lease(setup, &node, HOUR));
    let stale = first.acquire().await?;
    assert!(second.try_acquire().await?.is_none());

    setup.sql("update mtaio.lease set ends_at = ends_at - ttl");
    let current = second.try_acquire().await?.context("it has expired")?;
    assert!(current.fence() > stale.fence());
    stale.release().await;
    assert!(third.try_acquire().await?.is_none(), "a former holder released the lease");
    current.release().await;
    third.try_acquire().await?.context("it was released")?.release().await;
    Ok(())
}

async fn each_id_is_claimed_once(setup: &Setup<'_>) -> Result<()> {
    let instances = setup.instances().map(|node| once(setup, &node, HOUR));
    for id in ["", "a", "a\0", "a\0b", "'\\", &"ä".repeat(128)] {
        let claims = try_join_all(instances.iter().cycle().take(9).map(|it| it.claim(id))).await?;
        assert_eq!(claims.iter().flatten().count(), 1, "{id:?}");
    }
    let [first, second, _] = &instances;
    first.claim("failed").await?.context("it is new")?.release().await?;
    assert!(second.claim("failed").await?.is_some());

    let brief = once(setup, &setup.instance(), Duration::from_millis(10));
    assert!(brief.claim("a").await?.is_none(), "a shorter TTL ended another claim");
    assert!(brief.claim("brief").await?.is_some());
    setup.rt.sleep(Duration::from_millis(20)).await;
    assert!(first.claim("brief").await?.is_some(), "the claim didn't expire");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_renewal_extends_the_lease_unless_it_was_taken_over() -> Result<()> {
    let setup = on_tokio();
    let (node, mut ttl) = (setup.instance(), Duration::from_millis(600));
    let held = loop {
        let held = lease(&setup, &node, ttl).acquire().await?;
        let renewed = setup.until("it is renewed", async || {
            setup.sql("select ends_at - ttl > fence from mtaio.lease") == "t"
        });
        match held.run(renewed).await {
            Ok(()) => break held,
            // An overloaded machine needs more time.
            Err(_) => ttl *= 2,
        }
    };

    setup.sql("lock mtaio.lease; update mtaio.lease set holder = 'successor', fence = fence + 1");
    assert_matches!(held.run(pending::<()>()).await, Err(LeaseError::Lost));
    assert_eq!(setup.sql("select holder from mtaio.lease"), "successor");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_holder_that_stalls_is_replaced_and_can_lead_again() -> Result<()> {
    let setup = on_tokio();
    let node = setup.instance();
    let stalled = lease(&setup, &node, Duration::from_millis(600)).acquire().await?;

    let take_over = || {
        let rival = Setup {
            rt: DynRuntime::new(&Smol::global()),
            server: setup.server,
            schema: setup.schema.clone(),
            driver: Driver::SqlxOnSmol,
        };
        let lease = lease(&rival, &rival.instance(), HOUR);
        smol::block_on(timeout(&rival.rt, PATIENCE, lease.acquire()))
    };
    // This blocks tokio's only thread, and so the renewals, until the lease has expired.
    let successor = thread::scope(|scope| scope.spawn(take_over).join()).expect("no panic")??;
    assert!(successor.fence() > stalled.fence());
    assert!(!stalled.is_valid());
    let work = timeout(&setup.rt, PATIENCE, stalled.run(pending::<()>())).await?;
    assert_matches!(work, Err(LeaseError::Lost));

    stalled.release().await;
    let resumed = lease(&setup, &node, HOUR);
    assert!(resumed.try_acquire().await?.is_none(), "a former holder released the lease");
    successor.release().await;
    resumed.try_acquire().await?.context("it was released")?.release().await;
    Ok(())
}

/// Calls the procedure directly, with a clock that stands still between calls.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn waiters_take_turns_and_a_repeated_request_keeps_its_token() {
    let setup = on_tokio();
    setup.sql(
        "create sequence mtaio.clock;
        create or replace function mtaio.now_micros() returns bigint language sql as $$ select nextval('mtaio.clock') $$",
    );
    // Returns the fencing token, if any. A lease lasts for 1,000,000 ticks, and a place in the queue for 1,000.
    let call = |action: &str, holder: &str| {
        let arguments = format!("'{action}', 'key', '{holder}', 0, 1000000, 1000, 0");
        let reply = setup.sql(&format!("call mtaio.lease_hold(1, 60000, 2, {arguments})"));
        let reply = u64::from_str_radix(&reply[2..], 16).expect("expected hex digits") as i64;
        (reply > 0).then_some(reply)
    };
    let fence = call("acquire", "holder").expect("should be available");
    assert_eq!(call("acquire", "holder"), Some(fence));

    for waiter in ["impatient", "first", "crashed", "last", "first"] {
        assert_eq!(call("acquire", waiter), None);
    }
    call("withdraw", "impatient");
    call("withdraw", "holder");
    assert_eq!(call("acquire", "last"), None);
    assert!(call("acquire", "first") > Some(fence));
    call("withdraw", "first");
    assert_eq!(call("acquire", "last"), None);
    setup.sql("select setval('mtaio.clock', 2000)");
    assert!(call("acquire", "last").is_some());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_clock_that_went_back_extends_no_lease_and_shrinks_no_token() -> Result<()> {
    let setup = on_tokio();
    let lease = lease(&setup, &setup.instance(), HOUR);
    lease.acquire().await?.release().await;
    // A holder with a TTL of 20 ms crashed when the clock was a day ahead.
    let fence = setup.sql(
        "update mtaio.lease set fence = fence + 86400e6, ends_at = fence + 86400e6, ttl = 20000 returning fence",
    );
    let held = timeout(&setup.rt, PATIENCE, lease.acquire()).await??;
    assert_eq!(held.fence(), fence.parse::<u64>()? + 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_delete_expired_rows_in_small_batches() -> Result<()> {
    let setup = on_tokio();
    setup.sql("insert into mtaio.lease select int4send(n), 1, 'gone', 1, 1, '{}', 1 from generate_series(1, 100) n");
    let node = setup.instance();
    lease(&setup, &node, HOUR).acquire().await?.release().await;
    assert_eq!(setup.sql("select count(*) from mtaio.lease where holder = 'gone'"), "36");

    let once = once(&setup, &node, HOUR);
    for id in 0..20 {
        once.claim(&id.to_string()).await?.context("it is new")?;
    }
    // The claims remain, and so does the released lease with its token.
    assert_eq!(setup.sql("select count(*) from mtaio.lease"), "21");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_missing_schema_is_a_clear_error() -> Result<()> {
    let setup = on_tokio();
    setup.server.sql(&format!("drop schema {} cascade", setup.schema.name()));
    let node = setup.instance();
    let error = lease(&setup, &node, HOUR)
        .acquire()
        .await
        .expect_err("a missing schema should be an error");
    let LeaseError::Server(NodeError::Refused { reason }) = error else { panic!("{error:?}") };
    assert!(reason.contains("call `migrate`"), "{reason}");
    assert!(node.ping().await.is_err());

    node.migrate().await?;
    Ok(node.ping().await?)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn leases_claims_and_entries_survive_a_crash_of_the_server() -> Result<()> {
    let server = Server::start();
    let setup = Setup::new(Driver::DeadpoolOnTokio, &server);
    // With this default, the crash would lose the latest commits.
    let node = setup.instance_at(&format!("{}?options=-csynchronous_commit%3Doff", server.url()));
    let (lease, once) = (lease(&setup, &node, HOUR), once(&setup, &node, HOUR));
    let held = lease.acquire().await?;
    once.claim("monday").await?.context("it is new")?;
    node.insert(b"key", b"value", None).await?;

    server.kill();
    let error = once.claim("tuesday").await.expect_err("should fail during the outage");
    assert_matches!(error, LeaseError::Server(NodeError::Unavailable { .. }));
    server.restart();
    setup.until("it reconnects", async || node.ping().await.is_ok()).await;

    assert_eq!(node.get(b"key").await?.as_deref(), Some(&b"value"[..]));
    assert!(once.claim("monday").await?.is_none());
    assert!(lease.try_acquire().await?.is_none());
    let fence = held.fence();
    held.release().await;
    assert!(lease.try_acquire().await?.context("it was released")?.fence() > fence);
    Ok(())
}
