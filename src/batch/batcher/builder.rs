use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use mtaio_runtime::{DynRuntime, Runtime};

use super::Batcher;
use super::error::BatcherError;
use super::shared::{Call, Settings, Shared};
use crate::callback::Callback;
use crate::config::{ConfigError, check, check_period};
use crate::macros::debug_shows;

/// Builds a [`Batcher`].
#[must_use = "a builder does nothing until it is built"]
pub struct BatcherBuilder<In, Out, E>(Settings<In, Out, E>);

impl<In: Send + 'static, Out: Send + 'static, E: Send + 'static> Batcher<In, Out, E> {
    /// Returns a builder for a batcher that matches results to callers by position. `f` gets the
    /// inputs in the order of the calls, and must return their results in the same order.
    ///
    /// A database returns rows in any order, so use [`builder_keyed`](Batcher::builder_keyed) for
    /// lookups.
    pub fn builder_in_order<R, F>(rt: &R, f: F) -> BatcherBuilder<In, Out, E>
    where
        R: Runtime,
        F: Callback<Vec<In>, Output = Vec<Result<Out, E>>, Future: Send + 'static>
            + Send
            + Sync
            + 'static,
    {
        let wrap_errors = |results: Vec<Result<Out, E>>| {
            results.into_iter().map(|result| result.map_err(BatcherError::Failed)).collect()
        };
        let f = move |inputs| f.clone().call(inputs).map(wrap_errors).boxed();
        BatcherBuilder::new(DynRuntime::new(rt), Box::new(f))
    }
}

impl<In, Out, E> BatcherBuilder<In, Out, E> {
    pub(super) fn new(rt: DynRuntime, f: Box<Call<In, Out, E>>) -> Self {
        Self(Settings {
            rt,
            f,
            max_size: 100,
            max_weight: usize::MAX,
            weigh: None,
            max_delay: Duration::from_millis(10),
            concurrency: None,
            timeout: None,
        })
    }

    /// Sets the maximum number of inputs in a batch, from 1 to 1,000,000. Default: 100.
    pub const fn max_size(mut self, inputs: usize) -> Self {
        self.0.max_size = inputs;
        self
    }

    /// Limits the total weight of each batch, such as its size in bytes or tokens. Default: no limit.
    ///
    /// An input that doesn't fit starts the next batch, and one that exceeds `max_weight` by itself
    /// goes alone. `weigh` is called once per input. If it panics, only that call fails.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::batch::Batcher;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let join = async |lines: Vec<&str>| vec![Ok::<_, String>(lines.join("+")); lines.len()];
    /// let builder = Batcher::builder_in_order(&rt, join);
    /// let batcher = builder.max_weight(5, |line| line.len()).build()?;
    ///
    /// let calls = ["ab", "cd", "too heavy", "ef"].map(|line| batcher.call(line));
    /// let batches = futures::future::try_join_all(calls).await.unwrap();
    /// assert_eq!(batches, ["ab+cd", "ab+cd", "too heavy", "ef"]);
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "max_bytes")]
    pub fn max_weight(
        mut self,
        max_weight: usize,
        weigh: impl Fn(&In) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.0.max_weight = max_weight;
        self.0.weigh = Some(Box::new(weigh));
        self
    }

    /// Sets how long the first caller of a batch waits for others. Default: 10 ms.
    pub const fn max_delay(mut self, delay: Duration) -> Self {
        self.0.max_delay = delay;
        self
    }

    /// Limits the concurrent calls of the batch function, from 1 to 1,000,000. Default: no limit.
    ///
    /// It requires a [`timeout`](Self::timeout), since calls that hang would occupy every slot.
    ///
    /// While the limit is reached, the next batch keeps filling past its
    /// [`max_delay`](Self::max_delay), so batches grow with the load. A limiter inside the function
    /// doesn't have that effect, because it only sees batches that have already been sent. Full
    /// batches wait until a running call ends, and the oldest batch is sent first. With a limit of
    /// 1, the function gets all inputs in order.
    ///
    /// The batcher holds the input of every waiting caller, however many there are. To shed load,
    /// call the batcher under a [`ConcurrencyLimiter`](crate::limit::ConcurrencyLimiter) with
    /// `max_waiting`.
    ///
    /// The function must not call its own batcher, since it would wait for itself.
    pub const fn concurrency(mut self, calls: usize) -> Self {
        self.0.concurrency = Some(calls);
        self
    }

    /// Cancels a call of the batch function after `limit`, which frees its slot for the next batch.
    /// All callers of that batch get [`Elapsed`](crate::batch::BatcherError::Elapsed). Default: no
    /// limit, unless you set a [`concurrency`](Self::concurrency), which requires one.
    ///
    /// The time starts when the function is called, so a batch's wait for more callers or for a
    /// slot doesn't count. A circuit breaker inside the function doesn't see this timeout, so give
    /// its policy a shorter one.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::{Batcher, BatcherError};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let hang = async |_: Vec<u32>| std::future::pending::<Vec<Result<(), String>>>().await;
    /// let batcher = Batcher::builder_in_order(&rt, hang).timeout(Duration::from_secs(2)).build()?;
    ///
    /// std::assert_matches!(batcher.call(1).await, Err(BatcherError::Elapsed(_)));
    /// assert_eq!(batcher.stats().timed_out, 1);
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.0.timeout = Some(limit);
        self
    }

    /// Validates the settings and builds the batcher.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the size or the concurrency is not between 1 and 1,000,000, if the weight
    /// is zero, if the delay or the timeout is zero or more than 100 years, or if there is a
    /// concurrency without a timeout.
    pub fn build(self) -> Result<Batcher<In, Out, E>, ConfigError> {
        let Settings { max_size, max_weight, max_delay, concurrency, timeout, .. } = self.0;
        check((1..=1_000_000).contains(&max_size), "max_size", max_size, "1 to 1000000")?;
        check(max_weight > 0, "max_weight", max_weight, "1 or more")?;
        check_period("max_delay", max_delay)?;
        check_period("timeout", timeout)?;

        if let Some(calls) = concurrency {
            check((1..=1_000_000).contains(&calls), "concurrency", calls, "1 to 1000000")?;
            let expected = "one with `concurrency`, so that a hung batch frees its slot";
            check(timeout.is_some(), "timeout", "none", expected)?;
        }
        Ok(Batcher(Arc::new(Shared::new(self.0))))
    }
}

debug_shows! {
    [In, Out, E] BatcherBuilder[In, Out, E] { max_size: 0.max_size, max_delay: 0.max_delay }
}
