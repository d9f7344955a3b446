use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::{count_handle, with_max_wait};
use mtaio::ConfigError;
use mtaio::cache::NodeError;
use mtaio::keyed::InUse;
use mtaio::limit::{AcquireError, Limiter, TryAcquireError, WeightError};
use mtaio::settings::{Change, Reload, ServiceSettings};
use mtaio::time::until_deadline;
use mtaio_runtime::Coop;

use super::builder::SharedConcurrencyLimiterBuilder;
use super::lease::{self, FirstWaiter, Lease, Waiter};
use super::server::{SharedLimitStats, check_period};
use crate::protocol::script::ScriptNode;

/// A distributed semaphore that limits concurrency across all instances of a service.
///
/// Each instance leases its permits and renews them in the background. If it crashes, they are freed after the
/// [`ttl`](SharedConcurrencyLimiterBuilder::ttl). Clones share the same state.
///
/// # Guarantees
///
/// At most `limit` permits are in use, with two exceptions: an instance that is disconnected for longer than the
/// `ttl` still finishes its running calls, and calls admitted by a [`Fallback`] are not counted until the outage
/// ends.
///
/// Within an instance, callers are served in FIFO order once they are queued. See
/// [Queues: Order of concurrent calls].
///
/// A waiter that isn't polled for about 100 ms after a wakeup is passed over, so that it can't
/// block the others. See [the module documentation](super#waiters-that-are-not-polled).
///
/// Competing instances get equal shares, and the remainder rotates every second, so each gets a
/// turn even if there are more instances than permits. Other instances notice a freed permit within
/// 200 ms. A caller with a large weight may wait a long time while other instances are busy.
///
/// If an instance crashes while it waits for permits, its share is released after 2 s. Only the
/// server's clock matters, and permits still expire if that clock is set back.
///
/// [`Fallback`]: super::Fallback
///
/// # Examples
///
/// ```
/// use mtaio::limit::LimiterExt;
/// use mtaio_redis::limit::SharedConcurrencyLimiter;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// # async fn export_orders() -> u32 { 120 }
/// // At most 4 at a time, across all instances.
/// let exports = SharedConcurrencyLimiter::builder(&node, "exports", 4).build(&rt)?;
/// let rows = exports.run(export_orders()).await?;
/// assert_eq!(rows, 120);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Queues: Order of concurrent calls]: ../../mtaio/guide/queues/index.html#order-of-concurrent-calls
#[doc(alias = "distributed semaphore")]
#[doc(alias = "bulkhead")]
#[doc(alias = "lease")]
#[derive(Clone)]
pub struct SharedConcurrencyLimiter {
    lease: Arc<Lease>,
    rejects: bool,
    max_wait: Option<Duration>,
}

impl SharedConcurrencyLimiter {
    /// Returns a builder for a limit of `limit` permits.
    ///
    /// All instances that use the same `name` share the limit. If their limits differ, as in a rolling deployment,
    /// the lowest applies.
    pub fn builder<N: ScriptNode + Clone>(
        node: &N,
        name: impl Into<String>,
        limit: u32,
    ) -> SharedConcurrencyLimiterBuilder {
        SharedConcurrencyLimiterBuilder::new(Arc::new(node.clone()), name.into(), limit)
    }

    pub(super) fn new(lease: Lease) -> Self {
        Self { lease: Arc::new(lease), rejects: false, max_wait: None }
    }

    /// Changes this instance's limit at run time.
    ///
    /// The lowest limit of all instances applies. A decrease takes effect within 3 s. An increase takes effect within
    /// 13 s after all instances have applied it, and can take that long even with a single instance.
    ///
    /// Permits in use are not revoked. A waiter that needs more than the new limit is served once no permits are in
    /// use.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` is zero. The old limit stays in effect.
    #[doc(alias = "reload")]
    pub fn set_limit(&self, limit: u32) -> Result<(), ConfigError> {
        lease::check(limit)?;
        self.lease.server.set_terms(lease::terms(limit));
        Ok(())
    }

    /// Makes this handle reject calls with [`AcquireError::Limited`] instead of waiting for permits.
    ///
    /// For 10 ms after a rejection, calls are rejected without a round trip.
    #[must_use = "it changes this handle, not the limiter"]
    #[doc(alias = "load shedding")]
    pub fn without_waiting(mut self) -> Self {
        self.rejects = true;
        self
    }

    /// Limits how long callers of this handle wait, including the round trips to the server. After that, they get
    /// [`AcquireError::Elapsed`], which is retryable. Default: no limit.
    ///
    /// Set it if callers have a deadline, and leave enough of that for the call itself. Otherwise, an overload makes
    /// the queue grow until every permit goes to a call that has no time left.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` isn't between 10 ms and a day.
    pub fn max_wait(mut self, limit: Duration) -> Result<Self, ConfigError> {
        check_period("max_wait", limit)?;
        self.max_wait = Some(limit);
        Ok(self)
    }

    /// Waits for one permit.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::limit::AcquireError;
    /// use mtaio_redis::limit::SharedConcurrencyLimiter;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
    /// # let rt = net.host("api");
    /// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
    /// let exports = SharedConcurrencyLimiter::builder(&node, "exports", 1)
    ///     .build(&rt)?
    ///     .max_wait(Duration::from_secs(1))?;
    ///
    /// let permit = exports.acquire().await?;
    /// std::assert_matches!(exports.acquire().await, Err(AcquireError::Elapsed(_)));
    ///
    /// drop(permit);
    /// assert!(exports.acquire().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// - [`AcquireError::Elapsed`] if the inherited [`Deadline`](mtaio::time::Deadline) or
    ///   [`max_wait`](Self::max_wait) passes.
    /// - [`AcquireError::Limited`] if no permit is free and this handle is
    ///   [`without_waiting`](Self::without_waiting).
    /// - [`AcquireError::Unavailable`] if the server is unreachable and the fallback is
    ///   [`Refuse`](super::Fallback::Refuse).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, and releases any permit that it was granted.
    pub async fn acquire(&self) -> Result<SharedPermit, AcquireError> {
        self.acquire_many(1).await
    }

    /// Like [`acquire`](Self::acquire), but waits for `weight` permits.
    ///
    /// # Errors
    ///
    /// Also [`AcquireError::Weight`] if `weight` is zero or more than the limit.
    ///
    /// # Cancel safety
    ///
    /// The same as for [`acquire`](Self::acquire).
    pub async fn acquire_many(&self, weight: u32) -> Result<SharedPermit, AcquireError> {
        with_max_wait(self.lease.server.runtime(), self.max_wait, self.take_permits(weight)).await
    }

    async fn take_permits(&self, weight: u32) -> Result<SharedPermit, AcquireError> {
        let (lease, rejects) = (&self.lease, self.rejects);
        WeightError::check(weight, lease.limit())?;
        Coop::new().await;
        let _waiter = Waiter::new(lease, weight);
        if !lease.has_waiters() && lease.take(weight) {
            return Ok(SharedPermit { lease: Arc::clone(lease), weight });
        }

        Coop::new().await;
        let rt = lease.server.runtime();
        let place = lease.queue.join(weight);
        loop {
            lease.turn(&place, rejects).await?;
            let first = FirstWaiter { lease, ticket: place.ticket, weight, rejects };
            let take = pin!(until_deadline(rt, poll_fn(|_| first.poll_take())));
            if let Some(taken) = place.while_first(take).await {
                taken??;
                return Ok(SharedPermit { lease: Arc::clone(lease), weight });
            }
        }
    }

    /// Takes permits without a round trip, which only works within 10 ms of another local caller releasing them.
    /// While the server is unreachable, the [`Fallback`](super::Fallback) applies.
    ///
    /// # Errors
    ///
    /// [`TryAcquireError::Limited`] if too few permits are available or other callers are waiting, and
    /// [`TryAcquireError::Weight`] if `weight` is zero or more than the limit.
    pub fn try_acquire_many(&self, weight: u32) -> Result<SharedPermit, TryAcquireError> {
        WeightError::check(weight, self.lease.limit())?;
        if self.lease.has_waiters() {
            return Err(TryAcquireError::Limited { retry_after: None });
        }
        if self.lease.take(weight) {
            return Ok(SharedPermit { lease: Arc::clone(&self.lease), weight });
        }
        Err(TryAcquireError::Limited { retry_after: self.lease.server.next_attempt() })
    }

    /// Returns the statistics of this instance.
    pub fn stats(&self) -> SharedLimitStats {
        self.lease.server.stats(&self.lease.queue, Some(self.lease.in_use()))
    }

    /// Returns the error of the last call to the server, or `None` if it succeeded.
    pub fn last_error(&self) -> Option<Arc<NodeError>> {
        self.lease.server.last_error()
    }
}

/// Reloads the `limit` of the concurrency limit with the given name.
impl Reload for SharedConcurrencyLimiter {
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError> {
        let limit = new.concurrency_limit(name)?.limit;
        if old.concurrency_limits.get(name).is_some_and(|old| old.limit == limit) {
            return Ok(Box::new(|| ()));
        }

        lease::check(limit)?;
        Ok(Box::new(move || self.lease.server.set_terms(lease::terms(limit))))
    }
}

impl Limiter for SharedConcurrencyLimiter {
    type Permit<'a> = SharedPermit;

    fn try_acquire_many(&self, weight: u32) -> Result<SharedPermit, TryAcquireError> {
        self.try_acquire_many(weight)
    }

    fn acquire_many(
        &self,
        weight: u32,
    ) -> impl Future<Output = Result<SharedPermit, AcquireError>> + Send {
        self.acquire_many(weight)
    }

    fn refund(&self, permit: SharedPermit, _weight: u32) {
        drop(permit);
    }

    fn rank(&self) -> Option<u64> {
        Some(self.lease.rank)
    }
}

impl InUse for SharedConcurrencyLimiter {
    fn is_in_use(&self) -> bool {
        count_handle(&self.lease);
        let stats = self.stats();
        stats.waiting > 0 || stats.in_use.is_some_and(|permits| permits > 0)
    }

    fn is_shareable(&self) -> bool {
        true
    }
}

impl fmt::Debug for SharedConcurrencyLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedConcurrencyLimiter")
            .field("limit", &self.lease.limit())
            .field("settings", &self.lease.settings)
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

/// Permits from a [`SharedConcurrencyLimiter`], released on drop.
#[must_use = "the permit is released when it is dropped"]
pub struct SharedPermit {
    lease: Arc<Lease>,
    weight: u32,
}

impl SharedPermit {
    /// Returns the number of permits.
    pub const fn weight(&self) -> u32 {
        self.weight
    }
}

impl Drop for SharedPermit {
    fn drop(&mut self) {
        self.lease.release(self.weight);
    }
}

impl fmt::Debug for SharedPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedPermit").field("weight", &self.weight).finish_non_exhaustive()
    }
}
