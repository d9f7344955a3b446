// A retry loop for a call that borrows `&mut self`, which `Retry::run` can't take. Unlike a
// `Retry`, this loop has no retry budget, and ignores the delay in a `RetryAfter`.

use std::time::Duration;

use mtaio::GiveUp;
use mtaio::time::{Backoff, Jitter, sleep, timeout};
use mtaio_tokio::Tokio;

const BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(100)).with_jitter(Jitter::Full);

struct Client {
    rt: Tokio,
    connection: Connection,
}

impl Client {
    async fn query(&mut self, sql: &str) -> anyhow::Result<u32> {
        let mut delays = BACKOFF.clamped_delays(&self.rt).take(3); // Four attempts.
        loop {
            let attempt = send(&mut self.connection, sql);
            let error = match timeout(&self.rt, Duration::from_secs(5), attempt).await {
                Ok(Ok(rows)) => return Ok(rows),
                Ok(Err(error)) if GiveUp::is_in(error.as_ref()) => return Err(error),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
            let Some(delay) = delays.next() else { return Err(error) };
            eprintln!("{error:#}; retrying in {delay:?}");
            sleep(&self.rt, delay).await?; // Ends the loop at the caller's deadline.
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut client = Client { rt: Tokio::current()?, connection: Connection };
    println!("{} rows", client.query("SELECT * FROM prices").await?);
    Ok(())
}

// Your driver. A timeout drops `send` midway, so the connection has to recover from that.
struct Connection;
async fn send(_connection: &mut Connection, _sql: &str) -> anyhow::Result<u32> {
    Ok(3)
}
