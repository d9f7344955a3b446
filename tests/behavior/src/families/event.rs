//! Overlapping emits to handlers that are slow, fail, emit in turn, or have a buffer.

use futures_util::future::{join, join_all};
use mtaio::event::{BufferedSubscription, Event, Priority};
use mtaio::queue::Overflow;
use mtaio::{EventEmitter, RuntimeExt};

use crate::world::{Error, World, ms};

/// The ids from here on belong to orders that a handler has emitted.
const NESTED: u64 = 100;

#[derive(Clone)]
struct Order(u64);

impl Event for Order {
    const NAME: &'static str = "order";
}

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let listener = w.clone();
    let emitter = EventEmitter::builder()
        .on_error(move |_, failure| listener.log("failure", &failure.error))
        .build();
    for name in ["audit", "bill", "mail"].into_iter().take(w.number("handlers", "1 3")) {
        add_handler(w.clone(), &emitter, name);
    }
    let subscription = subscribe_buffered(&w, &emitter)?;

    let emits = join_all((0..w.number("events", "1 4 8")).map(|id| emit(&w, &emitter, id)));
    join(emits, unsubscribe(&w, subscription)).await;
    Ok(())
}

fn subscribe_buffered(
    w: &World,
    emitter: &EventEmitter,
) -> Result<Option<BufferedSubscription>, Error> {
    let overflow = match w.choose("buffer", "none none block drop_oldest drop_newest latest error")
    {
        "block" => Overflow::Block(1),
        "drop_oldest" => Overflow::DropOldest(2),
        "drop_newest" => Overflow::DropNewest(2),
        "latest" => Overflow::Latest,
        "error" => Overflow::Error(1),
        _ => return Ok(None),
    };

    let service = w.clone();
    let index = async move |order: &Order| {
        service.call("index", order.0).await.map(|_| service.deliver("indexed"))
    };
    Ok(Some(emitter.of::<Order>().subscribe_buffered(w, overflow, index)?))
}

async fn unsubscribe(w: &World, subscription: Option<BufferedSubscription>) {
    let Some(subscription) = subscription else { return };
    w.sleep(w.about(ms(w.number("stop_ms", "5000 500 250")), "stop")).await;
    w.fields("buffer", &subscription.stats());

    if let Some(patience) = w.time("drain", "none 10000 150") {
        w.fields("drained", &w.give_up_after(patience, subscription.shutdown()).await);
    }
}

fn add_handler(w: World, emitter: &EventEmitter, name: &'static str) {
    let is_high = w.flag(&format!("{name}_high"));
    let priority = if is_high { Priority::HIGH } else { Priority::default() };
    let weak = emitter.downgrade();

    emitter.on_with(priority, async move |order: &Order| {
        if order.0 < NESTED && w.flag(&format!("{name}_emits")) {
            weak.emit(Order(NESTED + order.0)).await;
        }
        w.call(name, order.0).await.map(drop)
    });
}

async fn emit(w: &World, emitter: &EventEmitter, id: u64) {
    w.sleep(w.about(ms(200), id)).await;

    let patience = ms(w.number("patience", "60000 60000 300"));
    let report = w.give_up_after(patience, emitter.emit(Order(id))).await;
    w.outcome("emitted", id, &report.map(|report| (report.ran, report.failed())).ok_or("left"));
}
