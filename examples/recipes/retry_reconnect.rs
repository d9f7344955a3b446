// Reconnects forever, with a backoff that starts over once a connection has worked for a while.

use std::{convert::Infallible, time::Duration};

use mtaio::time::{Backoff, Delays, Jitter, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_tokio::Tokio;

// Up to 60 s.
const BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1)).with_jitter(Jitter::Equal);

async fn stay_connected(rt: Tokio) {
    let mut delays = BACKOFF.clamped_delays(&rt);
    loop {
        let Err(error) = follow(&rt, &mut delays).await;
        let delay = delays.next_delay();
        eprintln!("{error:#}; reconnecting in {delay:?}");
        rt.sleep(delay).await;
    }
}

async fn follow(rt: &Tokio, delays: &mut Delays<Tokio>) -> anyhow::Result<Infallible> {
    let mut connection = timeout(rt, Duration::from_secs(10), connect()).await??;
    let stable_at = rt.now() + Duration::from_secs(5);
    loop {
        // A dead connection can stay open and silent, so allow a few of the server's heartbeats.
        let message = timeout(rt, Duration::from_secs(90), receive(&mut connection)).await??;
        // Don't reset as soon as you connect or get a first message. An overloaded server may
        // accept the connection, send a greeting, and close it. The backoff would then never grow.
        if rt.now() >= stable_at {
            delays.reset();
        }
        println!("{message}");
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let _feed = rt.spawn_isolated(stay_connected(rt.clone())); // Dropping the task stops it.
    rt.sleep(Duration::from_millis(100)).await; // The rest of your program.
    Ok(())
}

// Your client. `receive` fails once the connection is closed.
struct Connection;
async fn connect() -> anyhow::Result<Connection> {
    Ok(Connection)
}
async fn receive(_connection: &mut Connection) -> anyhow::Result<String> {
    anyhow::bail!("connection closed")
}
