// Emits events from a `Drop` impl or a callback, which can't await `emit`. `try_put` works on any
// thread. The events stay in order, and you can wait for them before the process exits.
//
// Don't poll `emit` with `now_or_never` instead. That cancels the `emit` as soon as a handler has
// to wait. To publish to `Topics` from sync code, call `try_publish`.

use std::sync::Arc;
use std::time::Duration;

use mtaio::queue::Queue;
use mtaio::time::timeout;
use mtaio::{EventEmitter, RuntimeExt};
use mtaio_tokio::Tokio;

struct Session {
    id: u64,
    closed: Arc<Queue<u64>>,
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Err(error) = self.closed.try_put(self.id) {
            eprintln!("no event for session {}: {error}", self.id);
        }
    }
}

async fn forward(rt: Tokio, closed: Arc<Queue<u64>>, emitter: EventEmitter) {
    while let Ok(id) = closed.get().await {
        // A hung handler would block all later events. A write that times out may still commit.
        if let Err(error) =
            timeout(&rt, Duration::from_secs(10), emitter.emit_named("session.closed", id)).await
        {
            eprintln!("session {id}: {error}");
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let emitter =
        EventEmitter::builder().on_error(|_event, failure| eprintln!("{failure:#}")).build();
    emitter.named::<u64>("session.closed").on(async |id: &u64| println!("session {id} has closed"));
    let closed = Arc::new(Queue::bounded(10_000)?);
    let forwarding = rt.spawn(forward(rt.clone(), Arc::clone(&closed), emitter));

    drop(Session { id: 7, closed: Arc::clone(&closed) });

    closed.close();
    Ok(timeout(&rt, Duration::from_secs(20), forwarding).await??) // Emits the rest of the queue.
}
