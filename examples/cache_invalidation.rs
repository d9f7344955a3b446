//! Event-driven cache invalidation: a shop caches prices, and code that changes them emits an event
//! without knowing which caches exist.
//!
//! ```text
//! cargo run --example cache_invalidation -- --runtime smol
//! ```

mod common;

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use mtaio::cache::Invalidate;
use mtaio::error::FlattenErr;
use mtaio::event::Event;
use mtaio::time::timeout;
use mtaio::{EventEmitter, Runtime, TtlCache};

/// A table of prices, in dollars.
type Database = HashMap<&'static str, u32>;

enum PricesChanged {
    Products(Vec<String>),
    All,
}

impl Event for PricesChanged {
    const NAME: &'static str = "prices.changed";
}

/// Stands in for a query.
async fn query_price(database: &Database, product: &str) -> anyhow::Result<u32> {
    println!("  cache miss: querying the price of {product}");
    database.get(product).copied().context("no such product")
}

struct Shop<R> {
    rt: R,
    prices: TtlCache<String, u32>,
}

impl<R: Runtime> Shop<R> {
    fn new(rt: R, emitter: &EventEmitter) -> anyhow::Result<Self> {
        let prices = TtlCache::new(&rt, 1_000)?;
        // This also keeps a load that is in flight from caching an outdated price.
        prices.invalidate_on(emitter, |change: &PricesChanged| match change {
            PricesChanged::Products(products) => Invalidate::keys(products),
            PricesChanged::All => Invalidate::All,
        });
        Ok(Self { rt, prices })
    }

    async fn price(&self, database: &Database, product: &str) -> anyhow::Result<u32> {
        // Callers share a load, so one that hangs would block them all.
        let limit = Duration::from_secs(5);
        let load = async || timeout(&self.rt, limit, query_price(database, product)).await?;
        Ok(self.prices.get_or_load(product, load).await.flatten_err()?)
    }

    async fn show_prices(&self, database: &Database) -> anyhow::Result<()> {
        let coffee = self.price(database, "coffee").await?;
        let tea = self.price(database, "tea").await?;
        println!("  coffee costs ${coffee}, tea costs ${tea}");
        Ok(())
    }
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let mut database = Database::from([("coffee", 12), ("tea", 8)]);
    let emitter = EventEmitter::new();
    let shop = Shop::new(rt, &emitter)?;

    println!("two customers visit the shop");
    shop.show_prices(&database).await?;
    shop.show_prices(&database).await?;

    // A request handler can be dropped between a write and its event, so it should run both in a
    // task, like `rename_user` in the `layered_cache` example.
    println!("the price of coffee rises");
    database.insert("coffee", 14);
    let report = emitter.emit(PricesChanged::Products(vec!["coffee".to_owned()])).await;
    ensure!(report.is_ok(), "a handler failed: {:?}", report.failures);
    shop.show_prices(&database).await?;

    println!("a sale halves all prices");
    database.values_mut().for_each(|price| *price /= 2);
    let report = emitter.emit(PricesChanged::All).await;
    ensure!(report.is_ok(), "a handler failed: {:?}", report.failures);
    shop.show_prices(&database).await
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
