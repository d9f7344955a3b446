// Gives a slow handler its own task and a bounded buffer, so that it doesn't delay `emit`.

use std::time::Duration;

use mtaio::EventEmitter;
use mtaio::event::{BufferedSubscription, Event};
use mtaio::queue::Overflow;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

struct Order {
    id: u32,
}

impl Event for Order {
    const NAME: &'static str = "order";
}

fn subscribe(rt: &Tokio, emitter: &EventEmitter) -> anyhow::Result<BufferedSubscription> {
    // A call that hangs would block all later events.
    let clock = rt.clone();
    let send = async move |order: &Order| {
        timeout(&clock, Duration::from_secs(10), send_receipt(order)).await?
    };
    // An `emit` that finds the buffer full reports a failure. To lose no event, use
    // `Overflow::Block`. A handler that emits into its own buffer can then deadlock.
    Ok(emitter.of::<Order>().subscribe_buffered(rt, Overflow::Error(1_000), send)?)
}

async fn send_receipt(order: &Order) -> anyhow::Result<()> {
    println!("receipt for order {}", order.id); // Your mail server.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let emitter =
        EventEmitter::builder().on_error(|_event, failure| eprintln!("{failure:#}")).build();
    let receipts = subscribe(&rt, &emitter)?;

    for id in 1..=3 {
        emitter.emit(Order { id }).await; // Doesn't wait for the mail.
    }

    // Dropping the subscription would discard the buffered events, and cancel the running call.
    Ok(receipts.shutdown(Duration::from_secs(8)).await?) // Handles the rest of the buffer.
}
