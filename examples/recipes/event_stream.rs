// Reads events as a stream. With `Overflow::Block`, `emit` waits while the stream is full. `close`
// ends the stream after the events that it holds, so a shutdown loses none.
//
// It also needs the `futures` crate.

use futures::StreamExt;
use mtaio::queue::Overflow;
use mtaio::{EventEmitter, RuntimeExt};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let emitter = EventEmitter::new();
    let readings = emitter.named::<u32>("reading").stream(Overflow::Block(100))?;
    // A task that emits into a full stream that only it reads deadlocks, so read in another task.
    let reader = Tokio::current()?.spawn(readings.count());

    for reading in 0..1_000_u32 {
        emitter.emit_named("reading", reading).await;
    }

    emitter.close(); // Once the producers have stopped.
    assert_eq!(reader.await?, 1_000);
    Ok(())
}
