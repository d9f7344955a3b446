//! Writing in the background, in batches.
//!
//! Callers (`put.rs`, `write.rs` and `flush.rs`) add items or wait for them, and one task
//! (`task.rs`) writes the oldest items. They meet in `state.rs`, whose rules neither wait nor read
//! a clock: `backlog.rs` keeps the items, `room.rs` decides whether an item is accepted,
//! `pacing.rs` when a call is due, and `search.rs` which items are invalid.

mod backlog;
mod builder;
mod callers;
#[cfg(feature = "scope")]
mod close;
mod error;
mod failure;
mod flush;
mod limits;
mod pacing;
mod put;
mod receipt;
mod room;
mod search;
mod shared;
mod state;
mod stats;
mod task;
mod warnings;
mod write;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use mtaio_runtime::{Coop, Runtime};

pub use self::builder::BatchWriterBuilder;
pub use self::error::{FlushError, WriteError};
use self::flush::Flush;
use self::put::Put;
use self::shared::{Handle, Shared};
pub use self::stats::BatchWriterStats;
#[cfg(feature = "keyed")]
use crate::keyed::InUse;
use crate::macros::{clone_fields, debug_shows};
use crate::queue::PutError;
use crate::sync::lock;

/// Buffers items, and writes them in batches in the background. Use it for analytics events, audit
/// logs, usage records and other small writes.
///
/// A batch is written once it is full, or once its first item has waited for
/// [`max_delay`](BatchWriterBuilder::max_delay). Clones share the buffer. To wait until an item is
/// stored, use [`write`](Self::write). If each caller needs a value, use a
/// [`Batcher`](crate::batch::Batcher) instead.
///
/// See [Background writes: Recipes] for HTTP APIs, PostgreSQL and `tracing`.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::batch::BatchWriter;
///
/// #[derive(Debug, thiserror::Error)]
/// #[error("the server responded with {0}")]
/// struct Status(u16);
///
/// async fn upload(events: Vec<String>) -> Result<(), Status> {
///     assert_eq!(events, ["signup", "login"]);
///     Ok(())
/// }
///
/// fn is_invalid(error: &Status) -> bool {
///     matches!(error.0, 400 | 413 | 422)
/// }
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let events = BatchWriter::builder(&rt, 100).name("events").build(upload, is_invalid)?;
/// for event in ["signup", "login"] {
///     if let Err(error) = events.try_put(event.to_owned()) {
///         eprintln!("an event was rejected: {error}");
///     }
/// }
///
/// events.shutdown(Duration::from_secs(5)).await?;
/// assert_eq!(events.stats().written, 2);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
///
/// # Retries
///
/// Batches are written one at a time, in order. A call that fails, panics or times out is retried,
/// possibly in parts, so **make the write idempotent for each item**. That includes a
/// [`GiveUp`](crate::GiveUp), and errors that aren't [`Retryable`](crate::Retryable). Later items
/// wait meanwhile. If an error is [invalid](BatchWriterBuilder::build), or a call panics, the
/// writer halves the batch until it has found the items that cause it.
///
/// A [`RetryAfter`](crate::RetryAfter) delays the next call by up to an hour, even if that call is
/// for a later batch. Neither a flush nor a shutdown shortens that delay. A retry adds its
/// backoff as jitter, up to half of the delay. A flush removes the jitter from one retry, and a
/// shutdown from all.
///
/// The writer can't see your own error's [`retry_after`](crate::Retryable::retry_after), so wrap
/// that error in a `RetryAfter`.
///
/// # Lost items
///
/// A full writer *rejects* new items, or makes them wait, and keeps those that it has accepted. It
/// *discards* accepted items only in these cases:
///
/// - The sink refuses the item as [invalid](BatchWriterBuilder::build). Valid items next to it can
///   go with it, if a long run of such items is about to make [`try_put`](Self::try_put) fail, or if
///   a shutdown has no time to search.
/// - A call fails after the item's [`write`](Self::write) has ended.
/// - A call with only this item panics, or calls have failed for ten minutes.
///   [Background writes: Invalid items] has the conditions.
/// - Its batch still fails after a [`max_retry_time`](BatchWriterBuilder::max_retry_time) that you
///   have set.
/// - A shutdown runs out of time, or the runtime shuts down.
///
/// Discarded items are [counted](Self::stats), and passed to
/// [`on_discard`](BatchWriterBuilder::on_discard). With the `tracing` feature, failed calls,
/// discards and rejections each cause a warning, about once a minute at most. If only one item is
/// discarded in the minute after a warning, the log may report it only with the next loss, or when
/// the writer stops.
///
/// # Shutting down
///
/// Items are only in memory, so **await [`shutdown`](Self::shutdown) before the process exits**, or
/// [add](crate::ResourceScope::add) a clone to a scope, which does that even after an early `?`.
/// Stop the producers first, and close the connections that the writer uses last.
///
/// Dropping the last clone logs a warning if items are pending, and begins a shutdown. Its limit is
/// the [`timeout`](BatchWriterBuilder::timeout) that you set, or else 30 s. Nothing waits for that
/// shutdown, so an exit can lose the items without a call of `on_discard`. A
/// [`Registry`](crate::monitor::Registry) that watches the writer holds a clone.
///
/// [Background writes: Invalid items]: ../../mtaio/guide/background_writes/index.html#invalid-items
/// [Background writes: Recipes]: ../../mtaio/guide/background_writes/index.html#recipes
#[doc(alias("BatchSpanProcessor", "BulkIngester", "exporter", "inserter", "write-behind"))]
pub struct BatchWriter<T>(Arc<Handle<T>>);

impl<T> BatchWriter<T> {
    /// Returns a builder for a writer whose batches have up to `max_size` items.
    ///
    /// **Batches are full after an outage**, however small they usually are, so choose a size that
    /// the sink accepts. The writer's throughput is at most `max_size` items per round trip.
    pub fn builder<R: Runtime>(rt: &R, max_size: usize) -> BatchWriterBuilder<T> {
        BatchWriterBuilder::new(rt, max_size)
    }

    /// Adds an item without waiting.
    ///
    /// It works in synchronous code, on any thread. It never logs, so a `tracing` layer may call
    /// it.
    ///
    /// # Errors
    ///
    /// The error contains the item, which counts as [rejected](BatchWriterStats::rejected).
    ///
    /// - [`PutError::Full`] if the writer has reached
    ///   [`max_pending`](BatchWriterBuilder::max_pending) or
    ///   [`max_pending_weight`](BatchWriterBuilder::max_pending_weight). Its message is "the queue
    ///   is full".
    /// - [`PutError::Closed`] if a shutdown has begun, or the runtime has shut down. Its message is
    ///   "the queue is closed".
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::BatchWriter;
    /// use mtaio::queue::PutError;
    ///
    /// # async fn upload(_: Vec<&str>) -> std::io::Result<()> { Ok(()) }
    /// # fn is_invalid(_: &std::io::Error) -> bool { false }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let events = BatchWriter::builder(&rt, 100).max_pending(1).build(upload, is_invalid)?;
    /// events.try_put("signup")?;
    /// assert_eq!(events.try_put("login"), Err(PutError::Full("login")));
    ///
    /// events.shutdown(Duration::from_secs(5)).await?;
    /// assert_eq!((events.stats().written, events.stats().rejected), (1, 1));
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[doc(alias("push", "enqueue"))]
    pub fn try_put(&self, item: T) -> Result<(), PutError<T>> {
        Put::new(self.shared(), item).now()
    }

    /// Adds an item, and waits for room if the writer is full. `Ok` means that the item was
    /// accepted, not that it was written.
    ///
    /// **The wait can last as long as an outage**, and ignores the inherited deadline, so a request
    /// handler needs a [`timeout`](crate::time::timeout) around it. Waiting puts get room first in,
    /// first out, and later puts can't take that room.
    ///
    /// # Errors
    ///
    /// [`PutError::Closed`] if a shutdown has begun, or the runtime has shut down, even while this
    /// call waits. The error contains the item, which counts as
    /// [rejected](BatchWriterStats::rejected).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, the item is never written. It is dropped, and
    /// counts as rejected.
    pub fn put(&self, item: T) -> impl Future<Output = Result<(), PutError<T>>> {
        let mut put = Put::new(self.shared(), item);
        let mut coop = Coop::new();
        poll_fn(move |cx| {
            ready!(coop.poll_proceed(cx));
            put.poll(Some(cx.waker()))
        })
    }

    /// Adds an item, and waits until the sink has stored it. Use it before you acknowledge a
    /// request, or commit an offset.
    ///
    /// The item doesn't wait for its batch to fill, but items that arrive during a call share the
    /// next one (*group commit*). Concurrent writes keep the order of their first polls. The wait,
    /// also for room, ends after `limit`, or at the inherited deadline. A valid write can time out
    /// in the backoffs that follow a run of invalid puts. So a consumer that retries its writes
    /// needs a limit of twice the time of such a run.
    ///
    /// # Errors
    ///
    /// [`WriteError`] if this item is [invalid](WriteError::is_invalid) or was discarded for
    /// another reason, the time ran out, or the writer has shut down. Only this call reports the
    /// item, so no flush or shutdown fails for its loss.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or its time runs out before the item
    /// [was sent](WriteError::was_sent), the item is withdrawn: it is never written, and counts as
    /// rejected. An item that was sent may still be written. If it is among the oldest items when a
    /// call fails, it is discarded, so that it can't block later ones.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::BatchWriter;
    ///
    /// # async fn insert(rows: Vec<i64>) -> std::io::Result<()> {
    /// #     if rows.contains(&-1) { Err(std::io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    /// # }
    /// # fn is_invalid(_: &std::io::Error) -> bool { true }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let limit = Duration::from_secs(2);
    /// let usage = BatchWriter::builder(&rt, 100).build(insert, is_invalid)?;
    ///
    /// let (negative, valid) = futures::join!(usage.write(-1, limit), usage.write(42, limit));
    /// assert!(negative.is_err_and(|error| error.is_invalid()));
    /// valid?; // This row is stored.
    /// usage.shutdown(limit).await?;
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[doc(alias("group commit", "acknowledge"))]
    pub async fn write(&self, item: T, limit: Duration) -> Result<(), WriteError> {
        write::write(self.shared(), item, limit).await
    }

    /// Writes the pending items without waiting for their batch to fill, and waits for the result.
    /// `Ok` means that every item that a put has added so far was written. It says nothing
    /// about rejected items, so check the result of each put.
    ///
    /// **After one discard, every later flush fails.** Never call it in a loop until it succeeds.
    /// To learn the result of your own items, use [`write`](Self::write).
    ///
    /// It waits for at most `limit`, or until the inherited deadline, and never for batches of
    /// later items. If calls are failing, it shortens one backoff to the
    /// [first delay](BatchWriterBuilder::backoff), but not a [`RetryAfter`](crate::RetryAfter).
    ///
    /// # Errors
    ///
    /// [`FlushError`] if the time ran out, or if a put's item was ever discarded. Items that
    /// are still pending stay in the writer, so putting them again would write them twice.
    ///
    /// # Cancel safety
    ///
    /// The flush begins at the first poll. Dropping the future ends only the wait.
    #[doc(alias = "force_flush")]
    pub async fn flush(&self, limit: Duration) -> Result<(), FlushError> {
        Flush::begin(self.shared()).finish(limit).await
    }

    /// Rejects new items on all clones, and writes the pending ones for at most `limit`. `Ok` means
    /// that every item that a put has ever added was written. Rejected items don't count.
    ///
    /// It ends the current backoff, and retries until the time is up, with backoffs that are
    /// shortened to fit, down to 100 ms. Then it cancels the running call, and discards the
    /// remaining items. It discards them immediately if the last backoff or a
    /// [`RetryAfter`](crate::RetryAfter) ends too late.
    ///
    /// If there is no time both to search a refused batch of puts and to write the later batches,
    /// it discards that batch whole, up to eight in a row. If calls have failed for ten minutes, it
    /// searches in its last 30 s for one item that blocks the others, and discards it.
    ///
    /// If the running call has already taken 10 s, and ten times as long as successful calls, it
    /// gets a third of the limit. It is then cancelled and retried. Any other call that hangs uses
    /// up the limit, unless its own [`timeout`](BatchWriterBuilder::timeout) ends first.
    ///
    /// An inherited deadline doesn't shorten the wait. If several shutdowns overlap, the one whose
    /// limit ends first ends them all. When this returns, `on_discard` has returned, and the write
    /// function has been dropped, with everything that it captured.
    ///
    /// The exception is a call that blocks its thread. This then returns a second after the limit,
    /// and the error counts the items as pending. That needs another thread that runs timers, so
    /// don't block a single-threaded runtime.
    ///
    /// # Errors
    ///
    /// [`FlushError`] if a put's item was ever discarded, even long before the shutdown. A
    /// call that was cancelled may have stored its items, although they count as discarded.
    ///
    /// # Cancel safety
    ///
    /// The shutdown begins at the first poll. If the future is dropped, the shutdown continues in
    /// the background, with the same limit.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::BatchWriter;
    ///
    /// # async fn upload(_: Vec<&str>) -> std::io::Result<()> {
    /// #     Err(std::io::Error::other("down"))
    /// # }
    /// # fn is_invalid(_: &std::io::Error) -> bool { false }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let events = BatchWriter::builder(&rt, 100).build(upload, is_invalid)?;
    /// events.try_put("signup")?;
    ///
    /// // The server stays down for longer than the limit.
    /// let error = events.shutdown(Duration::from_secs(5)).await.unwrap_err();
    /// assert_eq!(error.discarded, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[doc(alias("close", "drain", "graceful shutdown"))]
    pub async fn shutdown(&self, limit: Duration) -> Result<(), FlushError> {
        let shared = self.shared();
        shared.await_stop(shared.close(limit)).await
    }

    /// Returns the number of pending items, and the writer's counters.
    ///
    /// To export them as metrics, return them from a closure of
    /// [`Registry::watch`](crate::monitor::Registry::watch).
    pub fn stats(&self) -> BatchWriterStats {
        let shared = self.shared();
        let now = shared.rt.now();
        lock(&shared.state).stats(now)
    }

    fn shared(&self) -> &Shared<T> {
        &self.0.0
    }
}

#[cfg(feature = "keyed")]
impl<T> InUse for BatchWriter<T> {
    // Also counts this clone, and reports any lost puts, for the `PerKey` that asks.
    fn is_in_use(&self) -> bool {
        crate::sync::count_handle(&self.0);
        let state = lock(&self.shared().state);
        if state.has_losses_to_report() {
            crate::sync::note_losses();
        }
        state.room.pending() > 0
    }

    fn is_shareable(&self) -> bool {
        true
    }
}

clone_fields! { [T] BatchWriter[T] { 0 } }
debug_shows! { [T] BatchWriter[T] { stats: stats() } }
