use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use mtaio_runtime::{DynRuntime, Runtime};

use super::BatchWriter;
use super::failure::CallError;
use super::limits::Limits;
use super::shared::{Handle, Shared, Weigh};
use super::task::{self, OnDiscard, Sink, Write};
use super::write::Bell;
use crate::callback::Callback;
use crate::config::ConfigError;
use crate::macros::debug_shows;
use crate::time::Backoff;

/// Builds a [`BatchWriter`]. [`BatchWriter::builder`] returns it.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::batch::BatchWriter;
/// use mtaio::with_causes;
///
/// # async fn upload(_: Vec<String>) -> std::io::Result<()> { Ok(()) }
/// # fn is_invalid(_: &std::io::Error) -> bool { false }
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let lines = BatchWriter::builder(&rt, 1_000)
///     .name("logs")
///     .max_weight(1_000_000, String::len) // The server's limit for one request.
///     .on_discard(|lines, error| eprintln!("lost {} lines: {}", lines.len(), with_causes(error)))
///     .build(upload, is_invalid)?;
///
/// lines.try_put("a".repeat(600_000))?;
/// lines.try_put("b".repeat(600_000))?;
/// lines.shutdown(Duration::from_secs(5)).await?;
/// assert_eq!(lines.stats().calls, 2);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[must_use = "a builder does nothing until it is built"]
pub struct BatchWriterBuilder<T> {
    rt: DynRuntime,
    name: Option<String>,
    limits: Limits,
    weigh: Option<Box<Weigh<T>>>,
    on_discard: Option<Box<OnDiscard<T>>>,
}

impl<T> BatchWriterBuilder<T> {
    pub(super) fn new<R: Runtime>(rt: &R, max_size: usize) -> Self {
        let limits = Limits::new(max_size);
        Self { rt: DynRuntime::new(rt), name: None, limits, weigh: None, on_discard: None }
    }

    /// Adds a `writer` field with this name to the writer's log events. Default: no field.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Limits the total weight of each batch, such as its size in bytes. Default: no limit.
    ///
    /// An item that doesn't fit starts the next batch. **An item that exceeds `max_weight` is not
    /// rejected**, but written in a batch of its own.
    ///
    /// It also bounds the writer's memory, through
    /// [`max_pending_weight`](Self::max_pending_weight). Without it, only the number of items is
    /// bounded.
    ///
    /// Each put calls `weigh` once, in the caller's thread. If `weigh` panics, so does the put.
    #[doc(alias = "max_bytes")]
    pub fn max_weight(
        mut self,
        max_weight: usize,
        weigh: impl Fn(&T) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.limits.max_weight = Some(max_weight);
        self.weigh = Some(Box::new(weigh));
        self
    }

    /// Sets how long an item waits for its batch to fill. Default: 1 s.
    ///
    /// The item waits longer while an earlier batch is being written or retried. Zero is an error,
    /// so use 1 ms to write as soon as possible.
    #[doc(alias("linger", "flush_interval"))]
    pub const fn max_delay(mut self, delay: Duration) -> Self {
        self.limits.max_delay = delay;
        self
    }

    /// Sets the maximum number of items that the writer holds, including the batch that is being
    /// written. Default: 10,000, or four batches if that is more.
    ///
    /// To ride out an outage without rejections, allow for all items that arrive during it. At 100
    /// items a second, the default lasts for 100 s.
    #[doc(alias = "capacity")]
    pub const fn max_pending(mut self, items: usize) -> Self {
        self.limits.max_pending = Some(items);
        self
    }

    /// Makes the writer full once its pending items weigh this much. Default: 64 million, or four
    /// batches if that is more, but no limit if you set [`max_pending`](Self::max_pending).
    ///
    /// It needs the function of [`max_weight`](Self::max_weight). The last item that is accepted
    /// may exceed the limit, and [`max_pending`](Self::max_pending) still applies.
    pub const fn max_pending_weight(mut self, weight: usize) -> Self {
        self.limits.max_pending_weight = Some(weight);
        self
    }

    /// Cancels a call after `limit`, and retries it. The call may have stored its items anyway.
    ///
    /// Default: two to four times as long as the previous call took, from 30 s to 6 minutes. Each
    /// writer draws its own factor. A limit that you set doesn't grow. After an outage, every
    /// instance sends a full batch, so **the sink must serve `instances × max_size` items within
    /// `limit`**, or the retries keep it overloaded. The same goes for a timeout inside your
    /// function, so give its HTTP client none.
    ///
    /// After a long hang, the default limit has grown. The writer can then take 6 minutes to notice
    /// that the sink is back.
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.limits.timeout = limit;
        self.limits.max_timeout = limit;
        self
    }

    /// Sets the delays before a batch's retries. Default: exponential from 1 s to 30 s, with full
    /// jitter.
    ///
    /// The delays start over after a successful call, and when a shutdown begins.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.limits.backoff = backoff;
        self
    }

    /// Discards a batch if a call fails after the batch's failed calls and backoffs have taken this
    /// long. Default: no limit.
    ///
    /// Set it if old items are worthless. Each batch gets this much time, so a long outage costs
    /// one batch per `time`. If a call's [`RetryAfter`](crate::RetryAfter) exceeds the backoff,
    /// neither the call nor the wait counts.
    ///
    /// Zero turns retries off, so that no item is sent twice. One invalid item then costs its whole
    /// batch.
    #[doc(alias("max_retries", "max_elapsed_time"))]
    pub fn max_retry_time(mut self, time: impl Into<Option<Duration>>) -> Self {
        self.limits.max_retry_time = time.into();
        self
    }

    /// Calls `hook` with the items that are discarded, in order, and with the reason. Default: the
    /// items are dropped.
    ///
    /// The hook gets the items of one call, which is usually one invalid item, and that call's
    /// error. It can downcast that error, unless the call returned an `anyhow::Error`, which hides
    /// its contents once it is boxed. At the end of a shutdown, the hook gets all remaining items
    /// together, and an error whose source, if any, has the message of the last failure. It never
    /// gets rejected items. A discarded item may have been stored, if its call timed out or was
    /// cancelled.
    ///
    /// The hook runs in the writer's task, or wherever the runtime drops that task. Later batches,
    /// flushes and shutdowns wait for it, so keep it short. If it panics, the writer carries on.
    #[doc(alias("dead letter", "on_error"))]
    pub fn on_discard(
        mut self,
        hook: impl FnMut(Vec<T>, &(dyn Error + 'static)) + Send + 'static,
    ) -> Self {
        self.on_discard = Some(Box::new(hook));
        self
    }
}

impl<T: Clone + Send + 'static> BatchWriterBuilder<T> {
    /// Spawns the writer's task, which passes each batch to `write`. A batch is never empty.
    ///
    /// Each attempt gets a clone of the items, so put large ones, or those that aren't `Clone`, in
    /// an `Arc`.
    ///
    /// `is_invalid` returns whether an item may have caused an error, like a 400 response or a
    /// violated constraint. The writer halves such a batch, in order, and discards an item that is
    /// refused alone. From the third such item in a row, it backs off, since the sink may be
    /// broken. [Background writes: Invalid items] has the rules. Return `false` for outages, and
    /// for anything that an operator can repair, like a 401.
    ///
    /// Every other error is retried, even a [`GiveUp`](crate::GiveUp), so **a put's item that
    /// `is_invalid` misses blocks the writer**. A `write`'s item blocks it until that write and
    /// the earlier ones have ended. Behind a put in the same batch, it blocks the writer as a put's
    /// item does.
    ///
    /// An error with a [`RetryAfter`](crate::RetryAfter) is never invalid, and neither is one for
    /// which `is_invalid` panics. `is_invalid` isn't called after a panic, or after the writer's
    /// own timeout.
    ///
    /// Don't await this writer's own methods inside `write`, since they wait for the running call.
    /// If the runtime has already shut down, the writer rejects all items.
    ///
    /// Don't block the thread inside `write`, or the timeout can't end the call. Use `rt.unblock`.
    /// If you keep a connection in a `Mutex<Option<_>>`, take it out for the call, and put it back
    /// only after a success. A call that times out can leave half a message on it.
    ///
    /// Return an error instead of panicking. If a sink panics, as with `unwrap`, even a brief
    /// failure can lose a valid item, and an outage loses about 20 items in an hour.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] in these cases:
    ///
    /// - A size, a weight, `max_pending`, `max_delay` or `timeout` is zero.
    /// - A duration is more than 100 years.
    /// - `max_pending_weight` is set without `max_weight`.
    /// - `max_size` is so large, like `usize::MAX`, that the default `max_pending` would be no
    ///   limit.
    /// - The backoff is [invalid](Backoff::validate).
    ///
    /// [Background writes: Invalid items]: ../../mtaio/guide/background_writes/index.html#invalid-items
    pub fn build<F, E>(
        self,
        write: F,
        is_invalid: impl Fn(&E) -> bool + Send + Sync + 'static,
    ) -> Result<BatchWriter<T>, ConfigError>
    where
        F: Callback<Vec<T>, Output = Result<(), E>, Future: Send + 'static> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        let is_invalid = Arc::new(is_invalid);
        self.build_boxed(Box::new(move |batch| {
            // Boxed before it is wrapped, so that a large future isn't copied on the stack.
            let call = Box::pin(write.clone().call(batch));
            let is_invalid = Arc::clone(&is_invalid);
            Box::pin(call.map_err(move |error| CallError::judged(error, &*is_invalid)))
        }))
    }

    fn build_boxed(self, write: Box<Write<T>>) -> Result<BatchWriter<T>, ConfigError> {
        let Self { rt, name, limits, weigh, on_discard } = self;
        let limits = limits.with_default_room();
        limits.validate()?;

        let shared = Arc::new_cyclic(|shared| {
            Shared::new(rt, name, limits, weigh, Arc::new(Bell(shared.clone())).into())
        });
        task::spawn(&shared, Sink { write, on_discard });
        Ok(BatchWriter(Arc::new(Handle(shared))))
    }
}

debug_shows! { [T] BatchWriterBuilder[T] { name: name, limits: limits } }
