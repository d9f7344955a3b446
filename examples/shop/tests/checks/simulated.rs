//! Bad input, a flood, lost responses, alerts and a shutdown, in the simulator.

use std::future::{pending, ready};
use std::time::Duration;

use anyhow::Result;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{map_request, map_response};
use mtaio::cache::{CacheNode, MemoryNode};
use mtaio::limit::{Rate, RateLimiter};
use mtaio::{Network, Runtime, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_jobs::store::JobStore;
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use shop::fake_vendor::FakeVendor;

use crate::common::{config, get, post, start_shop, start_vendor};
use crate::{flood, order, with_status};

const ORDERS: &str = "http://shop/orders";
const MINUTE: Duration = Duration::from_mins(1);

/// Starts the shop and the vendor. Returns them with a client's host.
async fn start(sim: &Sim) -> Result<(Net, FakeVendor, Host)> {
    let net = Net::new(sim);
    let vendor = FakeVendor::default();
    start_vendor(&net.host("vendor"), vendor.routes())?;
    start_shop(&net.host("shop")).await?;

    let client = net.host("client");
    Ok((net, vendor, client))
}

#[test]
fn bad_input_is_rejected_before_it_is_stored() -> Result<()> {
    Sim::run(0, async |sim| {
        let (_net, vendor, client) = start(&sim).await?;
        for (body, status) in [
            (order("a1", "tea", 1), 202),
            (order("a1", "tea", 2), 409),
            (order("", "tea", 1), 422),
            (order(&"a".repeat(65), "tea", 1), 422),
            (order("a2", "tea", 0), 422),
            (order("a2", "tea", -1), 422),
            (order("a2", "tea", 101), 422),
            (order("a2", "coffee", 1), 422),
            (order("a2", "../prices/tea", 1), 422),
            (order("a2", &"a".repeat(5_000), 1), 413),
            ("{".to_owned(), 400),
        ] {
            assert_eq!(post(&client, ORDERS, &body).await?, status, "{body}");
        }
        for item in ["coffee", "tea%3F"] {
            assert_eq!(get(&client, &format!("http://shop/prices/{item}")).await?.0, 404);
        }

        sim.advance(MINUTE).await;
        assert_eq!(vendor.shipped(), ["a1"]);
        Ok(())
    })
}

#[test]
fn another_order_is_shipped_if_it_reuses_an_id_that_the_shop_has_forgotten() -> Result<()> {
    Sim::run(0, async |sim| {
        let (_net, vendor, client) = start(&sim).await?;
        assert_eq!(post(&client, ORDERS, &order("a1", "tea", 1)).await?, 202);
        sim.advance(Duration::from_hours(25)).await;
        assert_eq!(post(&client, ORDERS, &order("a1", "tea", 2)).await?, 202);

        sim.advance(MINUTE).await;
        assert_eq!(vendor.shipped(), ["a1", "a1"]);
        Ok(())
    })
}

#[test]
fn metrics_and_the_admin_page_are_not_public() -> Result<()> {
    Sim::run(0, async |sim| {
        let (_net, _vendor, client) = start(&sim).await?;
        for (url, status) in [
            ("http://shop/prices/tea", 200),
            ("http://shop/metrics", 404),
            ("http://shop/admin", 404),
            ("http://shop:9090/admin", 401),
        ] {
            assert_eq!(get(&client, url).await?.0, status, "{url}");
        }

        let (_, metrics) = get(&client, "http://shop:9090/metrics").await?;
        for label in ["/prices/{item}", "prices", "lookups", "shipments", "order"] {
            assert!(metrics.contains(&format!("=\"{label}\"")), "{label}: {metrics}");
        }
        Ok(())
    })
}

#[test]
fn a_flood_is_shed_and_the_accepted_orders_are_shipped() -> Result<()> {
    Sim::run(0, async |sim| {
        let (net, vendor, client) = start(&sim).await?;
        net.partition(["shop"], ["vendor"]);
        let results = flood(&client, ORDERS, 300).await;
        assert_eq!(with_status(&results, 202).len(), 256);
        assert_eq!(with_status(&results, 429).len(), 44);

        sim.advance(2 * MINUTE).await;
        net.heal();
        sim.advance(2 * MINUTE).await;
        assert_eq!(vendor.shipped(), with_status(&results, 202));
        Ok(())
    })
}

#[test]
fn an_order_is_shipped_once_if_the_vendor_fails_after_shipping_it() -> Result<()> {
    Sim::run(0, async |sim| {
        let net = Net::new(&sim);
        let vendor = FakeVendor::default();
        let fail = map_response(async |_: axum::response::Response| StatusCode::BAD_GATEWAY);
        start_vendor(&net.host("vendor"), vendor.routes().layer(fail))?;
        start_shop(&net.host("shop")).await?;

        assert_eq!(post(&net.host("client"), ORDERS, &order("a1", "tea", 1)).await?, 202);
        sim.advance(5 * MINUTE).await;
        assert_eq!(vendor.shipped(), ["a1"]);
        Ok(())
    })
}

#[test]
fn a_backlog_is_shipped_at_about_the_vendors_quota() -> Result<()> {
    Sim::run(0, async |sim| {
        let net = Net::new(&sim);
        let vendor = FakeVendor::default();
        let quota = RateLimiter::new(&sim, Rate::per_second(5)?, 5)?;
        let throttle = map_request(move |request: Request| {
            let rejection = (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")]);
            ready(quota.try_acquire().map(|()| request).map_err(|_| rejection))
        });
        start_vendor(&net.host("vendor"), vendor.routes().layer(throttle))?;
        start_shop(&net.host("shop")).await?;

        let results = flood(&net.host("client"), ORDERS, 250).await;
        sim.advance(MINUTE).await;
        assert_eq!(vendor.shipped().len(), 250, "the quota should allow 300 in a minute");
        assert_eq!(vendor.shipped(), with_status(&results, 202));
        Ok(())
    })
}

#[test]
fn orders_wait_and_raise_an_alert_while_the_vendors_quota_is_used_up() -> Result<()> {
    for retry_after in ["soon", "7200"] {
        let (_guard, lines) = record_log()?;
        Sim::run(0, async move |sim| {
            let net = Net::new(&sim);
            let vendor = FakeVendor::default();
            let (clock, reset) = (sim.clone(), sim.now() + 60 * MINUTE);
            let throttle = map_request(move |request: Request| {
                let rejection = (StatusCode::TOO_MANY_REQUESTS, [("retry-after", retry_after)]);
                ready(if clock.now() < reset { Err(rejection) } else { Ok(request) })
            });
            start_vendor(&net.host("vendor"), vendor.routes().layer(throttle))?;
            start_shop(&net.host("shop")).await?;

            let results = flood(&net.host("client"), ORDERS, 3).await;
            sim.advance(59 * MINUTE).await;
            assert_eq!(lines(&[" shop: ", "orders_failing"]), 1, "Retry-After: {retry_after}");

            sim.advance(5 * MINUTE).await;
            assert_eq!(vendor.shipped().len(), 3, "Retry-After: {retry_after}");
            assert_eq!(vendor.shipped(), with_status(&results, 202));
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

/// Records the log. The function counts the lines that contain all of its words.
fn record_log() -> Result<(impl Sized, impl Fn(&[&str]) -> usize)> {
    let folder = mtaio_test::TempDir::new();
    let file = std::fs::File::create(folder.join("log"))?;
    let guard =
        mtaio_test::log::set_subscriber(tracing_subscriber::fmt().with_writer(file).finish());
    let count = move |words: &[&str]| {
        let log = std::fs::read_to_string(folder.join("log")).unwrap();
        log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
    };
    Ok((guard, count))
}

#[test]
fn the_log_says_why_a_lookup_failed() -> Result<()> {
    let (_guard, lines) = record_log()?;

    Sim::run(0, async |sim| {
        let net = Net::new(&sim);
        let vendor = axum::Router::new().fallback(async || StatusCode::UNAUTHORIZED);
        start_vendor(&net.host("vendor"), vendor)?;
        start_shop(&net.host("shop")).await?;

        assert_eq!(get(&net.host("client"), "http://shop/prices/tea").await?.0, 503);
        assert!(lines(&["lookups", "the vendor responded with 401"]) > 0);
        Ok(())
    })
}

#[test]
fn an_outage_and_a_refused_order_each_raise_an_alert() -> Result<()> {
    let (_guard, lines) = record_log()?;
    let alerts = |rule: &str| lines(&[" shop: ", rule]);

    Sim::run(0, async |sim| {
        let (net, vendor, client) = start(&sim).await?;
        net.partition(["shop"], ["vendor"]);
        for (id, item) in [("a1", "tea"), ("a2", "coffee")] {
            assert_eq!(post(&client, ORDERS, &order(id, item, 1)).await?, 202);
        }
        sim.advance(4 * MINUTE).await;
        assert_eq!(alerts("orders_failing"), 0);
        sim.advance(26 * MINUTE).await;
        assert_eq!((alerts("orders_failing"), alerts("orders_dead")), (1, 0));

        net.heal();
        sim.advance(3 * MINUTE).await;
        assert_eq!(alerts("orders_failing"), 2, "the alert should have resolved");
        assert_eq!(alerts("orders_dead"), 1);
        assert_eq!(alerts("unknown_metric"), 0);
        assert_eq!(vendor.shipped(), ["a1"]);
        Ok(())
    })
}

#[test]
fn a_shutdown_finishes_its_last_request_while_the_vendor_hangs() -> Result<()> {
    Sim::run(0, async |sim| {
        let net = Net::new(&sim);
        let (host, client) = (net.host("shop"), net.host("client"));
        let vendor = axum::Router::new().fallback(pending::<()>);
        start_vendor(&net.host("vendor"), vendor)?;

        let node = MemoryNode::new(&host, 1 << 20)?;
        let clock = host.clone();
        let signal = async move { clock.sleep(MINUTE).await };
        let shop =
            host.spawn(shop::serve(host.clone(), config(), MemoryStore::new(), node, signal));

        sim.advance(MINUTE + Duration::from_millis(900)).await;
        assert_eq!(get(&client, "http://shop/ready").await?.0, 503);
        assert_eq!(post(&client, ORDERS, &order("a1", "tea", 1)).await?, 202);
        shop.await?
    })
}

#[expect(dead_code, reason = "it checks that the page's lines for Redis compile")]
fn on_redis(rt: impl Network, url: &str) -> Result<(impl JobStore, impl CacheNode)> {
    let node = RedisNode::builder(url.parse()?).connect(&rt)?;
    let store = RedisJobs::new(&node);
    Ok((store, node))
}
