//! The whole shop in the simulator, through an outage of its vendor.

mod common;

use std::time::Duration;

use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use shop::fake_vendor::FakeVendor;

use crate::common::{get, post, start_shop, start_vendor};

#[test]
fn an_order_survives_a_long_outage() -> anyhow::Result<()> {
    Sim::run(0, async |sim| {
        let net = Net::new(&sim);
        let client = net.host("client");
        let vendor = FakeVendor::default();
        start_vendor(&net.host("vendor"), vendor.routes())?;
        start_shop(&net.host("shop")).await?;
        assert_eq!(get(&client, "http://shop/prices/tea").await?.1, "450");

        net.partition(["shop"], ["vendor"]);
        sim.advance(Duration::from_mins(30)).await; // The price expires.
        assert_eq!(get(&client, "http://shop/prices/tea").await?.1, "450");
        let order = r#"{"id": "a1", "item": "tea", "quantity": 2}"#;
        assert_eq!(post(&client, "http://shop/orders", order).await?, 202);
        sim.advance(Duration::from_hours(8)).await;
        assert!(vendor.shipped().is_empty());

        net.heal();
        sim.advance(Duration::from_mins(1)).await;
        assert_eq!(vendor.shipped(), ["a1"]);
        Ok(())
    })
}
