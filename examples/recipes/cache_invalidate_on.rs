// Removes keys when an event is emitted, so that the code that changes data doesn't need to know
// which caches exist.
//
// If you pipe events, pass the first emitter to `invalidate_on`. If one cache loads from another,
// call `invalidate_on` on the inner cache first. Otherwise, a read can copy the old value back into
// the outer cache, for a whole TTL.

use mtaio::cache::Invalidate;
use mtaio::event::Event;
use mtaio::{EventEmitter, TtlCache};
use mtaio_tokio::Tokio;

enum PricesChanged {
    Products(Vec<u32>),
    All,
}

impl Event for PricesChanged {
    const NAME: &'static str = "prices.changed";
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let emitter = EventEmitter::new();
    let prices = TtlCache::<u32, u64>::new(&Tokio::current()?, 10_000)?;
    prices.invalidate_on(&emitter, |change: &PricesChanged| match change {
        PricesChanged::Products(ids) => Invalidate::Keys(ids.clone()),
        PricesChanged::All => Invalidate::All,
    });
    prices.insert_many([(1, 400), (2, 250)]);

    assert!(emitter.emit(PricesChanged::Products(vec![1])).await.is_ok());
    assert_eq!((prices.get(&1), prices.get(&2)), (None, Some(250)));
    assert!(emitter.emit(PricesChanged::All).await.is_ok());
    assert_eq!(prices.get(&2), None);
    Ok(())
}
