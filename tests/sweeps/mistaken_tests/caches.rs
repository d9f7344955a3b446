//! Caches that refresh, and loads that outlive their callers.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Context;
use futures::future::join_all;
use mtaio::time::timeout;
use mtaio::{RuntimeExt, TtlCache};
use mtaio_sim::{Diagnosis, Explore, Sim};

use super::world::{Polls, Table, World, ms, secs};

mistakes! {
    a_refresh_unwraps_a_deleted_row: Panicked after "the row should exist" in "cache refresh";
    a_write_does_not_invalidate: Panicked after "the new price should be served";
    readers_bypass_get_or_load: Panicked after "the readers should share one load";
    a_load_outlives_the_test: Leak in "mtaio cache load";
    a_hash_map_orders_the_warm_up: Nondeterminism after "should be loaded in order";
}

fn prices(w: &World) -> Arc<TtlCache<u32, usize>> {
    let cache = TtlCache::builder(100).default_ttl(secs(60)).ttl_jitter(0.1).refresh_ahead(0.5);
    Arc::new(cache.finish_loads_within(secs(5)).build(&w.rt).unwrap())
}

/// Each of the 30 refreshes panics.
async fn a_refresh_unwraps_a_deleted_row(w: World) {
    let prices = prices(&w);
    for item in 0..30 {
        prices.get_or_refresh(&item, async || anyhow::Ok(4)).await.unwrap();
    }

    w.rt.sleep(secs(45)).await;
    for item in 0..30 {
        let w = w.clone();
        let deleted_row = [].first().copied();
        let load = async move || {
            w.query().await;
            if w.is_fixed {
                deleted_row.context("no such item")
            } else {
                Ok(deleted_row.expect("the row should exist"))
            }
        };
        assert_eq!(prices.get_or_refresh(&item, load).await.unwrap(), 4);
    }
    w.rt.sleep(secs(1)).await;
}

async fn a_write_does_not_invalidate(w: World) {
    let prices = prices(&w);
    let changes = Table::default();
    let read = async || {
        let w = w.clone();
        let changes = changes.clone();
        let load = async move || {
            w.query().await;
            anyhow::Ok(changes.len())
        };
        prices.get_or_refresh(&7, load).await.unwrap()
    };

    read().await;
    w.rt.sleep(secs(45)).await;
    changes.insert("a new price");
    if w.is_fixed {
        prices.remove(&7);
    }
    assert_eq!(read().await, 1, "the new price should be served");
}

async fn readers_bypass_get_or_load(w: World) {
    let prices = prices(&w);
    let loads = Table::default();
    let load = async || {
        loads.insert("load");
        w.query().await;
        anyhow::Ok(4)
    };
    let read = async |_| {
        w.query().await;
        if w.is_fixed {
            prices.get_or_load(&7, load).await.unwrap();
        } else if prices.get(&7).is_none() {
            prices.insert(7, load().await.unwrap());
        }
    };
    join_all((0..5).map(read)).await;
    assert_eq!(loads.len(), 1, "the readers should share one load");
}

/// Stops waiting for a load of a second after 100 ms.
async fn impatient_read(w: &World) -> anyhow::Result<usize> {
    let slow = w.rt.sleep(secs(1));
    let load = async move || {
        slow.await;
        anyhow::Ok(4)
    };
    Ok(timeout(&w.rt, ms(100), prices(w).get_or_refresh(&7, load)).await?.unwrap())
}

async fn a_load_outlives_the_test(w: World) {
    assert!(impatient_read(&w).await.is_err());
    if w.is_fixed {
        w.rt.sleep(secs(1)).await;
    }
}

async fn a_hash_map_orders_the_warm_up(w: World) {
    let popular: HashMap<u32, usize> = (0..30).map(|item| (item, 4)).collect();
    let mut items = Vec::from_iter(popular.keys().copied());
    if w.is_fixed {
        items.sort_unstable();
    }

    let prices = prices(&w);
    for item in &items {
        let load = async || {
            w.rt.sleep(ms(u64::from(*item) + 1)).await;
            anyhow::Ok(popular[item])
        };
        prices.get_or_load(item, load).await.unwrap();
    }
    assert!(items.is_sorted(), "the items should be loaded in order");
}

#[test]
fn the_report_of_a_leak_says_how_to_see_the_scenarios_error() {
    let scenario = async |sim| {
        let w = World::new(sim, false, &Polls::default());
        impatient_read(&w).await.context("no price")?;
        anyhow::Ok(())
    };
    let failure = Sim::try_run(3, scenario).unwrap_err();
    assert_eq!(failure.diagnosis(), Diagnosis::Leak);
    let report = failure.to_string();
    assert!(report.contains("may hide an error"), "{report}");
    assert!(report.contains("`Explore::new().allow_leaks().run_seed(3, ..)`"), "{report}");

    let result = Explore::new().allow_leaks().run_seed(3, scenario).unwrap();
    assert_eq!(result.unwrap_err().to_string(), "no price");
}
