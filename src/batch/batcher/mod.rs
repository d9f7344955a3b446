//! Request batching.

mod builder;
#[cfg(feature = "scope")]
mod close;
mod error;
mod keyed;
mod shared;
mod state;
mod stats;

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use mtaio_runtime::Coop;

pub use self::builder::BatcherBuilder;
pub use self::error::BatcherError;
use self::shared::Shared;
pub use self::stats::BatcherStats;
use crate::macros::{clone_fields, debug_shows};

/// Combines individual calls into one call to a batch function, such as a single query for many
/// keys. Each caller gets its own result.
///
/// For lookups, use [`builder_keyed`](Batcher::builder_keyed), which matches results to callers by
/// key. For writes and model inference, use [`builder_in_order`](Self::builder_in_order), which
/// matches them by position.
///
/// A batch is sent when it is full, or when its first caller has waited for
/// [`max_delay`](BatcherBuilder::max_delay). By default, any number of batches can run concurrently.
/// If the function's backend takes only a few at a time, set
/// [`concurrency`](BatcherBuilder::concurrency).
///
/// The function runs in its own task, without any caller's deadline. Dropping a call withdraws its
/// input, unless the batch has already been sent, and doesn't affect other calls. A batch without
/// callers is not sent.
///
/// Clones share the batches. To retry or limit batch calls, run a [`Policy`](crate::policy::Policy) inside
/// the function. To finish the batches before the process exits, await
/// [`shutdown`](Self::shutdown), or [add](crate::ResourceScope::add) a clone to a scope.
///
/// # Examples
///
/// ```
/// use mtaio::batch::Batcher;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let double = async |numbers: Vec<u32>| numbers.iter().map(|n| Ok::<_, String>(n * 2)).collect::<Vec<_>>();
/// let batcher = Batcher::builder_in_order(&rt, double).build()?;
/// let (one, two) = futures::join!(batcher.call(1), batcher.call(2)); // One call of `double`.
/// assert_eq!((one, two, batcher.stats().batches), (Ok(2), Ok(4), 1));
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias = "request batching")]
#[doc(alias = "DataLoader")]
#[doc(alias = "coalescing")]
pub struct Batcher<In, Out, E>(Arc<Shared<In, Out, E>>);

impl<In, Out, E> Batcher<In, Out, E>
where
    In: Send + 'static,
    Out: Send + 'static,
    E: Send + 'static,
{
    /// Adds `input` to a batch, and returns its result.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::batch::{Batcher, BatcherError};
    ///
    /// # async fn send_emails(to: Vec<&str>) -> Vec<Result<(), String>> {
    /// #     let send = |to: &str| if to.contains('@') { Ok(()) } else { Err("no domain".into()) };
    /// #     to.into_iter().map(send).collect()
    /// # }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let emails = Batcher::builder_in_order(&rt, send_emails).build()?;
    ///
    /// // One bad input doesn't fail the rest of its batch.
    /// let (good, bad) = futures::join!(emails.call("ada@example.com"), emails.call("bob"));
    /// assert_eq!(good, Ok(()));
    /// std::assert_matches!(bad, Err(BatcherError::Failed(_)));
    /// assert_eq!(emails.stats().batches, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`BatcherError`] if this input failed, if the whole batch did, or after a
    /// [`shutdown`](Self::shutdown).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future withdraws the input, unless the batch has been sent. Other calls are
    /// unaffected.
    pub fn call(&self, input: In) -> BatcherCall<In, Out, E> {
        let shared = Arc::clone(&self.0);
        let result = async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            let rejection = match shared.join(input, waker) {
                Ok(mut place) => return place.result().await,
                Err(rejection) => rejection,
            };
            // A loop of rejected calls would otherwise never yield.
            Coop::new().await;
            Err(rejection)
        };
        BatcherCall { result: Mutex::new(Box::pin(result)), batcher: PhantomData }
    }
}

impl<In, Out, E> Batcher<In, Out, E> {
    /// Sends the current batch without waiting for more callers. It still counts against the
    /// [`concurrency`](BatcherBuilder::concurrency).
    pub fn flush(&self) {
        self.0.flush();
    }

    /// Rejects new calls, sends the current batch without waiting for more callers, and waits for
    /// every batch to end. It waits even for a batch whose callers were cancelled.
    ///
    /// From the first poll on, calls that haven't joined a batch fail with
    /// [`BatcherError::ShutDown`], on all clones. All others get their results as usual.
    ///
    /// If the batch function can hang, set a [`timeout`](BatcherBuilder::timeout). The function must
    /// not await this method, since it would wait for itself.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the shutdown continues even if the future is dropped. Call it again to wait.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::batch::{Batcher, BatcherError};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let write = async |entries: Vec<&str>| vec![Ok::<(), String>(()); entries.len()];
    /// let audit = Batcher::builder_in_order(&rt, write).build()?;
    ///
    /// let (written, ()) = futures::join!(audit.call("login"), audit.shutdown());
    /// assert_eq!(written, Ok(()));
    /// assert_eq!(audit.call("logout").await, Err(BatcherError::ShutDown));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias("close", "drain", "graceful shutdown"))]
    pub async fn shutdown(&self) {
        self.0.shutdown().await;
    }

    /// Returns the batcher's counters.
    pub fn stats(&self) -> BatcherStats {
        self.0.stats()
    }
}

/// The future returned by [`Batcher::call`]. The first poll adds the input to a batch.
#[must_use = "futures do nothing unless polled"]
pub struct BatcherCall<In, Out, E> {
    // The mutex is never locked. It makes the call `Sync`, for callers that keep a reference to it.
    result: Mutex<BoxFuture<'static, Result<Out, BatcherError<E>>>>,
    batcher: PhantomData<fn(In)>,
}

impl<In, Out, E> Future for BatcherCall<In, Out, E> {
    type Output = Result<Out, BatcherError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = self.result.get_mut().unwrap_or_else(PoisonError::into_inner);
        result.as_mut().poll(cx)
    }
}

clone_fields! { [In, Out, E] Batcher[In, Out, E] { 0 } }
debug_shows! {
    [In, Out, E] Batcher[In, Out, E] { stats: stats() }
    [In, Out, E] BatcherCall[In, Out, E] {}
}
