//! The outage drill. The page's own tests pass it, and each of these services fails it.

use std::cell::Cell;

use mtaio::cache::TtlCacheBuilder;

use crate::support::{MINUTE, SECOND};

recipe!("examples/recipes/testing_outage_drill.rs");

async fn drill_a_busy_key(prices: TtlCacheBuilder<u64, ()>) {
    let supplier = Outage::new();
    let prices = Arc::new(prices.build(&Tokio::current().unwrap()).unwrap());
    let request = async |_| {
        let supplier = supplier.clone();
        prices.get_or_refresh(&7, move || supplier.call()).await
    };
    supplier.assert_recovers(request).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_hung_load_is_replaced_passes_the_drill() {
    drill_a_busy_key(TtlCache::builder(100)).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "requests still fail"]
async fn a_key_that_a_hung_load_blocks_fails_the_drill() {
    drill_a_busy_key(TtlCache::builder(100).load_patience(None)).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "the dependency is no longer called"]
async fn a_background_task_without_a_timeout_fails_the_drill() {
    let supplier = Outage::new();
    let dependency = supplier.clone();
    tokio::spawn(async move {
        loop {
            drop(dependency.clone().call().await);
            sleep(MINUTE).await;
        }
    });
    supplier.assert_recovers(async |_| io::Result::Ok(())).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "no call has hung"]
async fn a_service_that_never_meets_the_hang_fails_the_drill() {
    let supplier = Outage::new();
    let request =
        async |second| if second < 1_200 { Ok(()) } else { supplier.clone().call().await };
    supplier.assert_recovers(request).await;
}

#[tokio::test(start_paused = true)]
async fn the_result_shows_whether_a_fallback_has_served_every_request() {
    let supplier = Outage::new();
    let served = supplier.assert_recovers(async |_| supplier.clone().call().await).await;
    assert_eq!(served.iter().filter(|is_served| !**is_served).count(), 19 * 60);

    let supplier = Outage::new();
    let last_good = Cell::new(None);
    let request = async |_| {
        if let Ok(Ok(price)) = timeout(SECOND, supplier.clone().call()).await {
            last_good.set(Some(price));
        }
        last_good.get().ok_or("no price yet")
    };
    assert!(!supplier.assert_recovers(request).await.contains(&false));
}
