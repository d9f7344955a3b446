//! Components inside each other, as in the README.

use std::sync::Arc;

use mtaio::error::FlattenErr;
use mtaio::pipeline::pipeline;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, EventEmitter, RuntimeExt, TtlCache};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, runs};

use super::{MINUTE, call, default_policy, flaky};

async fn cached_prices(rt: Tokio) {
    let prices = TtlCache::<String, u32>::new(&rt, 10_000).unwrap();
    let supplier = default_policy(&rt);

    for item in ["tea", "coffee", "tea"] {
        let load = || supplier.run(|_attempt| call());
        prices.get_or_load(item, load).await.flatten_err().unwrap();
    }
    assert_eq!(runs(), 2);
}

async fn shop(rt: Tokio) {
    let supplier = default_policy(&rt);
    let prices = Arc::new(TtlCache::<String, u32>::new(&rt, 10_000).unwrap());

    let checkout = pipeline::<anyhow::Error>().then(async move |item: String| {
        let price = prices.get_or_load(&item, || supplier.run(flaky)).await.flatten_err()?;
        anyhow::Ok(format!("{item} costs {price} EUR"))
    });
    let checkout = Arc::new(checkout.open(&rt).await.unwrap());

    let events = EventEmitter::new();
    let orders = Arc::clone(&checkout);
    events.named("order").on(async move |item: &String| {
        orders.process(item.clone()).await.flatten_err()?;
        anyhow::Ok(())
    });
    assert!(events.emit_named("order", "tea".to_owned()).await.is_ok());

    checkout.shutdown().await.flatten_err().unwrap();
}

async fn periodic_task_with_a_policy(rt: Tokio) {
    let policy = default_policy(&rt);
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    let sync = async move || policy.run(flaky).await.flatten_err().map(drop);
    tasks.try_spawn_every("sync", MINUTE, sync).unwrap();
    rt.sleep(MINUTE / 2).await;
    assert_eq!(runs(), 2);
}

on_a_small_stack!(cached_prices, shop, periodic_task_with_a_policy,);
