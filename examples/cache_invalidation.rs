//! Event-driven cache invalidation: a shop caches prices, and code that changes them emits an event
//! without knowing which caches exist.
//!
//! ```text
//! cargo run --example cache_invalidation -- --runtime smol
//! ```

mod common;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use anyhow::ensure;
use mtaio::cache::Invalidate;
use mtaio::error::FlattenErr;
use mtaio::event::Event;
use mtaio::{EventEmitter, Runtime, TtlCache};

/// Stands in for a table of prices, in dollars.
type Database = HashMap<&'static str, u32>;

enum PricesChanged {
    Products(Vec<String>),
    All,
}

impl Event for PricesChanged {
    const NAME: &'static str = "prices.changed";
}

async fn query_price(database: &Database, product: &str) -> io::Result<u32> {
    println!("  cache miss: querying the price of {product}");
    database.get(product).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
}

async fn show_prices(cache: &TtlCache<String, u32>, database: &Database) -> anyhow::Result<()> {
    let coffee =
        cache.get_or_load("coffee", || query_price(database, "coffee")).await.flatten_err()?;
    let tea = cache.get_or_load("tea", || query_price(database, "tea")).await.flatten_err()?;
    println!("  coffee costs ${coffee}, tea costs ${tea}");
    Ok(())
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let mut database = Database::from([("coffee", 12), ("tea", 8)]);
    let emitter = EventEmitter::new();
    let cache = Arc::new(TtlCache::<String, u32>::new(&rt, 1_000)?);
    // This also keeps a load that is in flight from caching an outdated price.
    cache.invalidate_on(&emitter, |change: &PricesChanged| match change {
        PricesChanged::Products(products) => Invalidate::keys(products),
        PricesChanged::All => Invalidate::All,
    });

    println!("two customers visit the shop");
    show_prices(&cache, &database).await?;
    show_prices(&cache, &database).await?;

    println!("the price of coffee rises");
    database.insert("coffee", 14);
    let report = emitter.emit(PricesChanged::Products(vec!["coffee".to_owned()])).await;
    ensure!(report.is_ok(), "a handler failed: {:?}", report.failures);
    show_prices(&cache, &database).await?;

    println!("a sale halves all prices");
    database.values_mut().for_each(|price| *price /= 2);
    let report = emitter.emit(PricesChanged::All).await;
    ensure!(report.is_ok(), "a handler failed: {:?}", report.failures);
    show_prices(&cache, &database).await
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
