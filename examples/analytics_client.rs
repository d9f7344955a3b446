//! An SDK that sends analytics events in the background, on any runtime or from synchronous code.
//!
//! ```text
//! cargo run --example analytics_client -- --runtime smol
//! ```
//!
//! A library would depend on `mtaio` with only the `queue` and `tracing` features, and put its
//! blocking API and `mtaio-smol` behind a feature.
//!
//! If your requests need tokio, as reqwest's do, give the blocking API a multi-threaded tokio
//! runtime in a `static`, and use its `block_on`. Tests that share a client should call `flush`,
//! since `shutdown` stops the client for all of them.

mod common;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::executor::block_on;
use mtaio::batch::{BatchWriter, FlushError};
use mtaio::time::timeout;
use mtaio::{Ambient, DynRuntime, Runtime, RuntimeExt, Task, with_causes};
use mtaio_smol::Smol;

/// The client's errors. Users can match on them without depending on mtaio.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is out of range.
    #[error("invalid settings: {0}")]
    Settings(String),
    /// Too many events are pending, so this one was dropped.
    #[error("too many events are pending")]
    Full,
    /// The client or its runtime has shut down.
    #[error("the client has shut down")]
    Closed,
    /// Events have been lost, or the time ran out before they were sent.
    #[error("{0}")]
    Unsent(String),
    /// All events were sent, but the session couldn't be ended.
    #[error("the session is still open")]
    SessionOpen(#[source] io::Error),
}

/// Sends events in batches. Clones share the events and the background tasks.
#[derive(Clone, Debug)]
pub struct Client(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    rt: DynRuntime,
    events: BatchWriter<String>,
    is_enabled: Arc<AtomicBool>,
    /// Dropping a `Task` cancels it, so this one stops with the last clone.
    poller: Task<()>,
}

impl Client {
    /// Starts a client that sends up to `batch_size` events in each request.
    pub fn new(rt: &impl Runtime, batch_size: usize) -> Result<Self, Error> {
        let rt = DynRuntime::new(rt);
        let events = BatchWriter::builder(&rt, batch_size)
            .name("analytics")
            .max_weight(1_000_000, String::len)
            .build(post_events, |error| matches!(error, ApiError::Status(400 | 413 | 422)))
            .map_err(|error| Error::Settings(error.to_string()))?;

        // The task gets only the flag. With `Shared`, it would keep itself alive.
        let is_enabled = Arc::new(AtomicBool::new(true));
        let poller = rt.spawn_isolated(poll_settings(rt.clone(), Arc::clone(&is_enabled)));
        Ok(Self(Arc::new(Shared { rt, events, is_enabled, poller })))
    }

    /// Queues an event without waiting, unless the server has turned tracking off. The server
    /// stores each `id` once, so a retry creates no duplicates.
    pub fn track(&self, id: u64, name: &str) -> Result<(), Error> {
        if !self.0.is_enabled.load(Ordering::Relaxed) {
            return Ok(());
        }
        let queued = self.0.events.try_put(format!("{id}:{name}"));
        queued.map_err(|error| if error.is_full() { Error::Full } else { Error::Closed })
    }

    /// Sends the queued events now. Once an event has been lost, every flush fails.
    pub async fn flush(&self, limit: Duration) -> Result<(), Error> {
        self.0.events.flush(limit).await.map_err(unsent)
    }

    /// Returns the number of events that were dropped or couldn't be sent.
    pub fn lost_events(&self) -> u64 {
        let stats = self.0.events.stats();
        stats.rejected + stats.discarded
    }

    /// Sends the queued events and ends the session, within `limit`. Await it before you exit.
    pub async fn shutdown(&self, limit: Duration) -> Result<(), Error> {
        let Shared { rt, events, poller, .. } = &*self.0;
        poller.abort();
        let start = rt.now();
        let sent = events.shutdown(limit).await.map_err(unsent);

        // The caller's deadline may have passed already, and would end this `timeout` too.
        let left = limit.saturating_sub(rt.now() - start);
        let end = async { timeout(rt, left, end_session()).await.map_err(io::Error::other)? };
        let ended = Ambient::current().without_deadline().attach(end).await;
        sent.and(ended.map_err(Error::SessionOpen))
    }
}

fn unsent(error: FlushError) -> Error {
    Error::Unsent(with_causes(&error))
}

async fn poll_settings(rt: DynRuntime, is_enabled: Arc<AtomicBool>) {
    loop {
        let fetched = timeout(&rt, Duration::from_secs(10), fetch_is_enabled()).await;
        match fetched.unwrap_or_else(|elapsed| Err(io::Error::other(elapsed))) {
            Ok(setting) => is_enabled.store(setting, Ordering::Relaxed),
            Err(error) => eprintln!("keeping the last settings: {error}"), // Or `tracing::warn!`.
        }
        rt.sleep(Duration::from_mins(1)).await;
    }
}

/// A [`Client`] for synchronous code. Its runtime never ends, so tests can share it in a `static`.
#[derive(Clone, Debug)]
pub struct BlockingClient(Client);

impl BlockingClient {
    /// Like [`Client::new`]. The tasks run on a background thread.
    pub fn new(batch_size: usize) -> Result<Self, Error> {
        Client::new(&Smol::global(), batch_size).map(Self)
    }

    /// Like [`Client::track`].
    pub fn track(&self, id: u64, name: &str) -> Result<(), Error> {
        self.0.track(id, name)
    }

    /// Like [`Client::flush`], but blocks the thread.
    pub fn flush(&self, limit: Duration) -> Result<(), Error> {
        block_on(self.0.flush(limit))
    }

    /// Like [`Client::shutdown`], but blocks the thread.
    pub fn shutdown(&self, limit: Duration) -> Result<(), Error> {
        block_on(self.0.shutdown(limit))
    }
}

#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error("the API responded with status {0}")]
    Status(u16),
    #[error(transparent)]
    Network(#[from] io::Error),
}

/// Stands in for the request that stores a batch.
async fn post_events(events: Vec<String>) -> Result<(), ApiError> {
    if events.iter().any(|event| event.ends_with(':')) {
        return Err(ApiError::Status(422)); // An event has no name.
    }
    println!("the server stored {}", events.join(", "));
    Ok(())
}

/// Stands in for the request that reads the project's settings.
async fn fetch_is_enabled() -> io::Result<bool> {
    Ok(true)
}

/// Stands in for the request that ends the session.
async fn end_session() -> io::Result<()> {
    println!("the session has ended");
    Ok(())
}

const LIMIT: Duration = Duration::from_secs(30);

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let client = Client::new(&rt, 2)?;
    let events = [(1, "signup"), (2, "login"), (3, "purchase")];
    let tracked = events.into_iter().try_for_each(|(id, name)| client.track(id, name));
    client.shutdown(LIMIT).await?;
    println!("{} events were lost", client.lost_events());
    Ok(tracked?)
}

fn run_blocking() -> anyhow::Result<()> {
    let client = BlockingClient::new(2)?;
    let tracked = client.track(4, "export");
    client.shutdown(LIMIT)?;
    Ok(tracked?)
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)?;
    run_blocking()
}
