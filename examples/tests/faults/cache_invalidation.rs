use std::cell::Cell;

use futures::future::join;

use crate::support::{Caller, Fault, MILLISECOND, SECOND, Service, call, simulate, sleep};

example!("cache_invalidation");

const DATABASE: Service = Service("the database");

thread_local!(static PRICE: Cell<u32> = const { Cell::new(1) });

/// Reads the price first, so that a slow response is outdated.
async fn query_price(_database: &Database, _product: &str) -> anyhow::Result<u32> {
    let price = PRICE.get();
    call(DATABASE, price).await?;
    Ok(price)
}

async fn coffee(shop: &Shop<impl Runtime>) -> Option<u32> {
    shop.price(&Database::new(), "coffee").await.ok()
}

async fn raise_price(emitter: &EventEmitter, change: PricesChanged) {
    PRICE.update(|price| price + 1);
    assert!(emitter.emit(change).await.is_ok());
}

fn changes() -> [PricesChanged; 2] {
    [PricesChanged::Products(vec!["coffee".to_owned()]), PricesChanged::All]
}

#[test]
fn a_slow_load_does_not_cache_a_price_that_has_changed_meanwhile() {
    simulate(async |rt| {
        let emitter = EventEmitter::new();
        let shop = Shop::new(rt, &emitter).unwrap();
        DATABASE.start_incident(Fault::Delay(2 * SECOND));

        for change in changes() {
            raise_price(&emitter, PricesChanged::All).await;
            let during_the_load = async {
                sleep(SECOND).await;
                raise_price(&emitter, change).await;
            };
            join(coffee(&shop), during_the_load).await;
            assert_eq!(coffee(&shop).await, Some(PRICE.get()));
        }
    });
}

async fn recovers_without_serving_an_old_price(rt: impl Runtime, fault: Fault) {
    let emitter = EventEmitter::new();
    let shop = Shop::new(rt, &emitter).unwrap();
    let mut cached = coffee(&shop).await;

    for change in changes() {
        DATABASE.start_incident(fault);
        assert_eq!(coffee(&shop).await, cached, "a cached price should need no database");
        raise_price(&emitter, change).await;
        assert_eq!(join(coffee(&shop), coffee(&shop)).await, (None, None));

        DATABASE.recover();
        cached = coffee(&shop).await;
        assert_eq!(cached, Some(PRICE.get()));
    }
}

#[test]
fn prices_return_after_queries_have_failed() {
    simulate(|rt| recovers_without_serving_an_old_price(rt, Fault::Fail));
}

#[test]
fn prices_return_after_queries_have_hung() {
    simulate(|rt| recovers_without_serving_an_old_price(rt, Fault::Hang));
}

#[test]
fn customers_that_leave_are_served_again_after_queries_have_hung() {
    simulate(async |rt| {
        let emitter = EventEmitter::new();
        let shop = Shop::new(rt, &emitter).unwrap();
        let database = Database::new();

        for caller in Caller::IMPATIENT {
            raise_price(&emitter, PricesChanged::All).await;
            DATABASE.start_incident(Fault::Hang);
            let recover = || DATABASE.start_incident(Fault::Delay(300 * MILLISECOND));
            caller.assert_recovery(async || shop.price(&database, "coffee").await, recover).await;
        }
    });
}
