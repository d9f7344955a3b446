use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::{
    MaxWaitWarning, RunToCompletion, count_handle, owns_all_handles, with_max_wait_or_warn,
};
use mtaio::cache::NodeError;
use mtaio::keyed::InUse;
use mtaio::limit::{
    AcquireError, Limiter, MAX_PAUSE, Metered, Rate, RateLimiter, RateSettings, Reservation,
    TryAcquireError, WeightError,
};
use mtaio::settings::{Change, Reload, ServiceSettings};
use mtaio::time::until_deadline;
use mtaio::{ConfigError, Retryable};
use mtaio_runtime::{Ambient, Coop, DynRuntime, Instant, Runtime};

use super::agreement::Terms;
use super::bucket::{AHEAD, Bucket, Demand, Fetch, Granted, Settings, Waiter};
use super::builder::{Fallback, SharedRateLimiterBuilder};
use super::handover::Handover;
use super::keys::Keys;
use super::queue::Ticket;
use super::server::{Server, SharedLimitStats, check_period};
use crate::log;
use crate::protocol::script::ScriptNode;

/// A distributed token bucket that limits the call rate across all instances of a service.
///
/// The bucket holds `burst` tokens, starts full, and refills at a constant [`Rate`] according to the server's clock.
/// Each admitted call takes as many tokens as its weight. Clones share the same state.
///
/// [`acquire`](Self::acquire) takes one round trip. Local callers that arrive during a round trip share the next one.
///
/// # Guarantees
///
/// In any window `w`, all instances together admit at most `burst + rate * (w + d)` calls, where `d` is the timer and
/// network delay. Tokens left over from a [`batch`](SharedRateLimiterBuilder::batch) or a dropped caller go to the
/// instance's next callers, and expire after the bucket's refill time.
///
/// Tokens are reserved up to 200 ms in advance, so a crashed instance wastes at most 200 ms of the rate.
///
/// Within an instance, callers get their tokens in FIFO order once they are queued. Each then waits
/// on its own timer, so neighbors can swap. There is no ordering between instances. See
/// [Queues: Order of concurrent calls].
///
/// A waiter that isn't polled for about 100 ms after a wakeup is passed over, so that it can't
/// block the others. See [the module documentation](super#waiters-that-are-not-polled).
///
/// # While the server is unreachable
///
/// The [`Fallback`] applies. See the [module documentation](super#while-the-server-is-unreachable).
///
/// # Examples
///
/// ```
/// use mtaio::limit::{AcquireError, Rate};
/// use mtaio_redis::limit::SharedRateLimiter;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// # let other_node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// let rate = Rate::per_minute(60)?;
/// let partner = SharedRateLimiter::builder(&node, "partner", rate, 5).build(&rt)?;
/// partner.acquire_many(5).await?;
///
/// // Another instance finds the bucket empty.
/// let partner = SharedRateLimiter::builder(&other_node, "partner", rate, 5).build(&rt)?;
/// let result = partner.without_waiting().acquire().await;
/// std::assert_matches!(result, Err(AcquireError::Limited { .. }));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Queues: Order of concurrent calls]: ../../mtaio/guide/queues/index.html#order-of-concurrent-calls
#[doc(alias = "distributed rate limiter")]
#[doc(alias = "token bucket")]
#[doc(alias = "GCRA")]
#[doc(alias = "throttle")]
#[derive(Clone)]
pub struct SharedRateLimiter {
    bucket: Arc<Bucket>,
    rejects: bool,
    max_wait: Option<Duration>,
    warning: MaxWaitWarning,
    /// Counts the clones. `bucket` can't, because calls to the server hold it too.
    handles: Arc<()>,
    keys: Arc<Keys>,
}

/// Who admitted a call.
#[derive(Clone, Copy)]
enum Source {
    Server,
    Fallback,
}

impl SharedRateLimiter {
    /// Returns a builder for a limit of `rate` with bursts of up to `burst`.
    ///
    /// All instances that use the same `name` share the limit. If their settings differ, as in a rolling deployment,
    /// the lowest rate and burst apply. A lower burst can [stop all calls for a while](Self::apply),
    /// so see [Deploying changes: Limits, leases and streams] first.
    ///
    /// [Deploying changes: Limits, leases and streams]: ../../mtaio/guide/deploying/index.html#limits-leases-and-streams
    pub fn builder<N: ScriptNode + Clone>(
        node: &N,
        name: impl Into<String>,
        rate: Rate,
        burst: u32,
    ) -> SharedRateLimiterBuilder {
        SharedRateLimiterBuilder::new(Arc::new(node.clone()), name.into(), rate, burst)
    }

    pub(super) fn new(server: Server, settings: Settings) -> Result<Self, ConfigError> {
        let bucket = Arc::new(Bucket::new(server, settings)?);
        Ok(Self {
            bucket,
            rejects: false,
            max_wait: None,
            warning: MaxWaitWarning::default(),
            handles: Arc::default(),
            keys: Arc::default(),
        })
    }

    /// Returns a limiter with a separate bucket for `key`, such as a user, address or tenant.
    ///
    /// Call it for each request. This limiter keeps up to 100,000 keys that are in use. The server
    /// limits further keys too, but during an outage they share one local bucket. An outage seen by
    /// one key applies to all. The server forgets a key once its bucket is full again.
    ///
    /// Unlike the limiter's own bucket, these buckets can't be written while the server's memory is
    /// full, because remote clients could add any number of them. That counts as an outage.
    ///
    /// # Examples
    ///
    /// A per-user limit for incoming requests, which rejects instead of waiting:
    ///
    /// ```
    /// use mtaio::limit::{AcquireError, Rate};
    /// use mtaio_redis::limit::SharedRateLimiter;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
    /// # let rt = net.host("api");
    /// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
    /// let users = SharedRateLimiter::builder(&node, "search", Rate::per_minute(60)?, 5)
    ///     .build(&rt)?
    ///     .without_waiting();
    ///
    /// users.for_key("ada")?.acquire_many(5).await?;
    /// std::assert_matches!(users.for_key("ada")?.acquire().await, Err(AcquireError::Limited { .. }));
    /// assert!(users.for_key("grace")?.acquire().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `key` is longer than 256 bytes.
    pub fn for_key(&self, key: &str) -> Result<Self, ConfigError> {
        let bucket = self.keys.bucket(&self.bucket, key)?;
        Ok(Self { bucket, handles: Arc::default(), ..self.clone() })
    }

    /// Like [`for_key`](Self::for_key), but gives the key this rate and burst, such as those of a
    /// tenant's plan. Call it for each request, since an idle key is forgotten with its settings.
    ///
    /// New settings apply immediately, and the tokens that the key has taken still count. So after
    /// a downgrade, a busy key can be rejected until its old bucket would have been full.
    ///
    /// While requests name different plans, the key gets at most the higher rate and the higher
    /// burst. **A few requests with an outdated plan can be enough to get its rate**, because the
    /// server refills the bucket at each request's rate, for all the time since the last token.
    ///
    /// A [`Fallback::Local`] rate is scaled, so that it is the same fraction of each key's rate.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::limit::Rate;
    /// use mtaio_redis::limit::SharedRateLimiter;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
    /// # let rt = net.host("api");
    /// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
    /// let (free, paid) = (Rate::per_minute(1)?, Rate::per_second(100)?);
    /// let tenants = SharedRateLimiter::builder(&node, "events", free, 10).build(&rt)?;
    /// let tenants = tenants.without_waiting();
    ///
    /// tenants.for_key_with("ada", free, 10)?.acquire_many(10).await?;
    /// assert!(tenants.for_key_with("ada", free, 10)?.acquire().await.is_err());
    /// assert!(tenants.for_key_with("ada", paid, 500)?.acquire_many(490).await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `key` is longer than 256 bytes, or if `burst` is zero or takes more than
    /// 100 years to refill.
    #[doc(alias("plan", "quota per key", "override"))]
    pub fn for_key_with(&self, key: &str, rate: Rate, burst: u32) -> Result<Self, ConfigError> {
        let limiter = self.for_key(key)?;
        let settings = RateSettings { rate, burst };
        if limiter.bucket.server.key_terms() != Some(terms(&settings)) {
            // A batch is capped at the key's burst.
            check(self.bucket.server.runtime(), &settings, 1)?;
            limiter.bucket.set_key_terms(terms(&settings));
        }
        Ok(limiter)
    }

    /// Changes this instance's rate and burst at run time, for all keys that don't have their own.
    ///
    /// The lowest rate and burst of all instances apply. A decrease takes effect within 3 s. An increase takes effect
    /// within 13 s after all instances have applied it, and can take that long even with a single instance.
    ///
    /// **After a decrease of the burst, a busy limiter admits no calls** for up to the difference
    /// divided by the new rate. That is because the tokens that were already taken still count.
    /// Lower the burst in small steps. See [Deploying changes: Limits, leases and streams].
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::ConfigError;
    /// use mtaio::limit::RateSettings;
    /// use mtaio_redis::limit::SharedRateLimiter;
    ///
    /// fn slow_down(partner: &SharedRateLimiter) -> Result<(), ConfigError> {
    ///     partner.apply(&RateSettings { rate: "50/s".parse()?, burst: 5 })
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the burst is zero, is less than the [`batch`](SharedRateLimiterBuilder::batch), or takes
    /// more than 100 years to refill. The old settings stay in effect.
    ///
    /// [Deploying changes: Limits, leases and streams]: ../../mtaio/guide/deploying/index.html#limits-leases-and-streams
    #[doc(alias = "reload")]
    pub fn apply(&self, settings: &RateSettings) -> Result<(), ConfigError> {
        self.check(settings)?;
        self.bucket.server.set_terms(terms(settings));
        Ok(())
    }

    fn check(&self, settings: &RateSettings) -> Result<(), ConfigError> {
        let Settings { batch, fallback } = self.bucket.settings;
        check(self.bucket.server.runtime(), settings, batch)?;
        if let Some(Fallback::Local(rate)) = fallback {
            RateLimiter::new(self.bucket.server.runtime(), rate, settings.burst)?;
        }
        Ok(())
    }

    /// Makes this handle reject calls with [`AcquireError::Limited`] instead of waiting for tokens.
    ///
    /// Until the next token is due, calls are rejected without a round trip. While the server is
    /// unreachable, each instance enforces the whole limit by itself, unless you set a
    /// [`fallback`](SharedRateLimiterBuilder::fallback).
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
    /// the queue grow until every token goes to a call that has no time left.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` isn't between 10 ms and a day.
    pub fn max_wait(mut self, limit: Duration) -> Result<Self, ConfigError> {
        check_period("max_wait", limit)?;
        self.max_wait = Some(limit);
        Ok(self)
    }

    /// Waits for one token.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::Runtime;
    /// use mtaio::limit::Rate;
    /// use mtaio_redis::limit::SharedRateLimiter;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
    /// # let rt = net.host("api");
    /// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
    /// let rate = Rate::per_second(1)?;
    /// let partner = SharedRateLimiter::builder(&node, "partner", rate, 1).build(&rt)?;
    ///
    /// // The first call uses the burst, and the others wait a second each.
    /// let start = rt.now();
    /// for _ in 0..3 {
    ///     partner.acquire().await?;
    /// }
    /// assert_eq!((rt.now() - start).as_secs(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// - [`AcquireError::Elapsed`] if the token is due after the inherited [`Deadline`](mtaio::time::Deadline)
    ///   or [`max_wait`](Self::max_wait).
    /// - [`AcquireError::Limited`] if there is no token and this handle is
    ///   [`without_waiting`](Self::without_waiting).
    /// - [`AcquireError::Unavailable`] if the server is unreachable and the
    ///   [`fallback`](SharedRateLimiterBuilder::fallback) refuses calls.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue. Any tokens granted to it go to later callers.
    pub async fn acquire(&self) -> Result<(), AcquireError> {
        self.acquire_many(1).await
    }

    /// Like [`acquire`](Self::acquire), but waits for `weight` tokens.
    ///
    /// # Errors
    ///
    /// Also [`AcquireError::Weight`] if `weight` is zero or more than the burst.
    ///
    /// # Cancel safety
    ///
    /// The same as for [`acquire`](Self::acquire).
    pub async fn acquire_many(&self, weight: u32) -> Result<(), AcquireError> {
        self.admit(weight).await.map(drop)
    }

    /// Waits for `estimate` tokens, for a call whose real cost is known only afterwards. See [`Reservation`].
    ///
    /// A background task sends the difference to the server, so it applies to all instances after one round trip. It
    /// is lost if the server is unreachable or the runtime shuts down first. A call that a [`Fallback::Local`] admitted
    /// is settled with that local limiter.
    ///
    /// # Errors
    ///
    /// The same as [`acquire_many`](Self::acquire_many).
    ///
    /// # Cancel safety
    ///
    /// The same as for [`acquire`](Self::acquire).
    pub async fn reserve(&self, estimate: u32) -> Result<Reservation, AcquireError> {
        let source = self.admit(estimate).await?;
        let bucket = Arc::clone(&self.bucket);
        Ok(Reservation::new(estimate, move |cost| match (source, bucket.fallback()) {
            (Source::Server, _) => bucket.send_change(i64::from(cost) - i64::from(estimate)),
            (Source::Fallback, Fallback::Local(limiter)) => limiter.settle(estimate, cost),
            (Source::Fallback, _) => {}
        }))
    }

    /// Admits no calls before `until`, on any instance. Use it when a service responds with `Retry-After`.
    ///
    /// The pause is capped at [`MAX_PAUSE`], and no later pause or refund shortens it. It applies to this instance
    /// immediately, even during an outage. A background task sends it to the server, and other instances stop once they
    /// have used the tokens that they already hold. It empties the bucket, so calls resume at the rate, up to 200 ms
    /// after `until`.
    ///
    /// Refunds are discarded during a pause, but not during a suspension with `suspend_for`. The
    /// server stores a pause as missing tokens, so changing the rate meanwhile changes its length
    /// for other instances.
    ///
    /// If a pause or a suspension outlasts a waiting caller's deadline, the call fails immediately
    /// with `AcquireError::Elapsed`, which has no `retry_after`. A `without_waiting()` handle
    /// returns `Limited` with the time left.
    #[doc(alias = "Retry-After")]
    pub fn pause_until(&self, until: Instant) {
        let now = self.bucket.server.runtime().now();
        if until > now {
            let until = until.min(now.saturating_add(MAX_PAUSE));
            self.bucket.pause(until);
            log::limit_paused(self.bucket.server.name(), until - now);
        }
        if let Fallback::Local(limiter) = self.fallback() {
            limiter.pause_until(until);
        }
    }

    async fn admit(&self, weight: u32) -> Result<Source, AcquireError> {
        let server = &self.bucket.server;
        // A handle that doesn't wait has no use for `max_wait`.
        let warning = if self.rejects { &MaxWaitWarning::NEVER } else { &self.warning };
        let wait = pin!(self.take_tokens(weight));
        with_max_wait_or_warn(server.runtime(), self.max_wait, warning, server.name(), wait).await
    }

    async fn take_tokens(&self, weight: u32) -> Result<Source, AcquireError> {
        // Yield periodically, because calls during an outage never wait.
        Coop::new().await;
        let server = &self.bucket.server;
        WeightError::check(weight, server.terms().burst)?;
        self.respect_pause().await?;
        let granted = if server.is_down() {
            None
        } else if self.rejects {
            self.take_now(weight).await?
        } else {
            self.wait_for(weight).await?
        };
        let Some(granted) = granted else {
            self.respect_pause().await?;
            return self.fall_back(weight).await.map(|()| Source::Fallback);
        };
        self.bucket.sleep(granted.due(), granted.due()).await?;
        // A pause may have begun during the wait.
        self.respect_pause().await?;
        granted.spend();
        Ok(Source::Server)
    }

    /// Waits for the end of this instance's pause, or rejects the call if this handle doesn't wait.
    async fn respect_pause(&self) -> Result<(), AcquireError> {
        match self.bucket.pause_left() {
            None => Ok(()),
            retry_after if self.rejects => Err(AcquireError::Limited { retry_after }),
            Some(_) => Ok(self.bucket.sleep_while_paused().await?),
        }
    }

    /// Takes `weight` previously fetched tokens, without a round trip.
    ///
    /// This only admits calls if the limiter has a [`batch`](SharedRateLimiterBuilder::batch) and other callers use
    /// [`acquire`](Self::acquire). To reject calls at the limit, use [`without_waiting`](Self::without_waiting)
    /// instead. While the server is unreachable, the [`Fallback`] applies.
    ///
    /// # Errors
    ///
    /// [`TryAcquireError::Limited`] if there are too few tokens, and [`TryAcquireError::Weight`] if `weight` is zero or
    /// more than the burst.
    pub fn try_acquire_many(&self, weight: u32) -> Result<(), TryAcquireError> {
        let server = &self.bucket.server;
        WeightError::check(weight, server.terms().burst)?;
        if let Some(left) = self.bucket.pause_left() {
            return Err(TryAcquireError::Limited { retry_after: Some(left) });
        }
        if let Some(left) = server.next_attempt() {
            let decided = match self.fallback() {
                Fallback::Local(limiter) => limiter.try_acquire_many(weight),
                Fallback::Admit => Ok(()),
                Fallback::Refuse => Err(TryAcquireError::Limited { retry_after: Some(left) }),
            };
            // Don't count a rejection here: a policy then calls `acquire`, which counts it.
            if decided.is_ok() {
                server.count_fallback();
            }
            return decided;
        }
        if self.bucket.take_ready(weight) {
            return Ok(());
        }
        Err(TryAcquireError::Limited { retry_after: self.bucket.retry_after(weight) })
    }

    /// Puts back `weight` unused tokens, for later callers in this instance.
    pub fn refund(&self, weight: u32) {
        let server = &self.bucket.server;
        match self.fallback() {
            Fallback::Local(limiter) if server.is_down() => limiter.refund(weight),
            // The call took no tokens, so there is nothing to refund.
            Fallback::Admit if server.is_down() => {}
            _ => self.bucket.release(weight),
        }
    }

    /// Returns the statistics of this instance. They include all keys, unless this is a key's handle.
    pub fn stats(&self) -> SharedLimitStats {
        let mut stats = self.bucket.server.stats(&self.bucket.queue, None);
        stats.waiting += self.key_buckets().iter().map(|key| key.queue.waiting()).sum::<u64>();
        stats
    }

    /// Returns the error of the last call to the server, or `None` if it succeeded.
    pub fn last_error(&self) -> Option<Arc<NodeError>> {
        self.bucket.server.last_error()
    }

    /// Takes tokens that are available now. Returns `None` if the server is unreachable.
    async fn take_now(&self, weight: u32) -> Result<Option<Granted>, AcquireError> {
        let bucket = &self.bucket;
        if bucket.take_ready(weight) {
            return Ok(Some(Granted::new(bucket, weight, Instant::ZERO)));
        }
        if bucket.may_have(weight) {
            let demand = Demand { wanted: weight, least: weight, ahead: Duration::ZERO };
            match until_deadline(bucket.server.runtime(), self.fetch(weight, demand)).await? {
                Some(granted) if bucket.is_due(granted.due()) => return Ok(Some(granted)),
                _ if bucket.server.is_down() => return Ok(None),
                _ => {}
            }
        }
        let retry_after = bucket.retry_after(weight).max(bucket.pause_left());
        Err(AcquireError::Limited { retry_after })
    }

    /// Takes tokens that may be due a little later. Returns `None` if the server is unreachable.
    async fn wait_for(&self, weight: u32) -> Result<Option<Granted>, AcquireError> {
        let bucket = &self.bucket;
        let _waiter = Waiter::new(bucket, weight);
        Coop::new().await;
        if bucket.queue.first().is_none()
            && let Some(granted) = bucket.take(weight)
        {
            return Ok(Some(granted));
        }

        let place = bucket.queue.join(weight);
        loop {
            place.turn().await?;
            let take = pin!(self.take_as_first(place.ticket, weight));
            if let Some(taken) = place.while_first(take).await {
                return taken;
            }
        }
    }

    async fn take_as_first(
        &self,
        ticket: Ticket,
        weight: u32,
    ) -> Result<Option<Granted>, AcquireError> {
        let bucket = &self.bucket;
        let handover = Handover { bucket, ticket };
        if let Some(call) = handover.inherit() {
            // The grant has the other waiter's weight, so put it back.
            drop(handover.run(call).await?);
        }

        loop {
            if let Some(granted) = bucket.take(weight) {
                return Ok(Some(granted));
            }
            if bucket.server.is_down() {
                return Ok(None);
            }
            bucket.sleep_while_paused().await?;
            bucket.sleep_until_some_are_free().await?;
            let demand = Demand { wanted: bucket.missing(), least: 1, ahead: AHEAD };
            if let Some(granted) = handover.run(self.fetch(weight, demand)).await? {
                return Ok(Some(granted));
            }
        }
    }

    /// Fetches tokens, then takes `weight` of them if there are enough.
    ///
    /// The call doesn't inherit the caller's deadline, because it may fetch tokens for other callers too. If the future
    /// is dropped, a background task completes the call.
    fn fetch(&self, weight: u32, demand: Demand) -> Fetch {
        let rt = self.bucket.server.runtime();
        let call = Arc::clone(&self.bucket).fetch(weight, demand);
        let call = Ambient::current().without_deadline().attach(call);
        RunToCompletion::new(rt, "mtaio-redis rate limit request", call)
    }

    fn fallback(&self) -> &Fallback<RateLimiter> {
        // By default, a handle that waits guards somebody else's quota, and its callers can retry.
        if self.rejects || self.bucket.settings.fallback.is_some() {
            self.bucket.fallback()
        } else {
            &Fallback::Refuse
        }
    }

    /// The buckets of the keys, unless this is the handle of one.
    fn key_buckets(&self) -> Vec<Arc<Bucket>> {
        if self.bucket.server.is_subkey() { Vec::new() } else { self.keys.all() }
    }

    async fn fall_back(&self, weight: u32) -> Result<(), AcquireError> {
        self.bucket.server.count_fallback();
        match self.fallback() {
            Fallback::Local(limiter) if self.rejects => {
                limiter.try_acquire_many(weight).map_err(|error| match error {
                    TryAcquireError::Weight(refused) => refused.into(),
                    error => AcquireError::Limited { retry_after: error.retry_after() },
                })
            }
            Fallback::Local(limiter) => limiter.acquire_many(weight).await,
            Fallback::Admit => Ok(()),
            Fallback::Refuse => Err(self.bucket.server.refusal()),
        }
    }
}

/// Reloads the rate limit with the given name.
impl Reload for SharedRateLimiter {
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError> {
        let old = old.rate_limits.get(name);
        let new = new.rate_limit(name)?;
        if old == Some(new) {
            return Ok(Box::new(|| ()));
        }

        let own = self.bucket.server.terms();
        let mut edited = terms(new);
        if old.is_some_and(|old| old.rate == new.rate) {
            edited.rate = own.rate;
        }
        if old.is_some_and(|old| old.burst == new.burst) {
            edited.burst = own.burst;
        }

        self.check(&RateSettings { rate: Rate::hertz(edited.rate)?, burst: edited.burst })?;
        Ok(Box::new(move || self.bucket.server.set_terms(edited)))
    }
}

impl Limiter for SharedRateLimiter {
    /// Tokens are consumed, so there is nothing to release.
    type Permit<'a> = ();

    fn try_acquire_many(&self, weight: u32) -> Result<(), TryAcquireError> {
        self.try_acquire_many(weight)
    }

    fn acquire_many(&self, weight: u32) -> impl Future<Output = Result<(), AcquireError>> + Send {
        self.acquire_many(weight)
    }

    fn refund(&self, (): (), weight: u32) {
        self.refund(weight);
    }

    /// The highest rank, because a rate limiter waits for time to pass, not for other callers.
    fn rank(&self) -> Option<u64> {
        Some(u64::MAX)
    }

    fn is_recovering(&self) -> bool {
        owns_all_handles(&self.handles) && self.is_in_use()
    }
}

impl Metered for SharedRateLimiter {
    fn reserve(
        &self,
        estimate: u32,
    ) -> impl Future<Output = Result<Reservation, AcquireError>> + Send {
        self.reserve(estimate)
    }

    fn pause_for(&self, delay: Duration) {
        self.pause_until(self.bucket.server.runtime().now().saturating_add(delay));
    }

    fn suspend_for(&self, delay: Duration) {
        let delay = delay.min(MAX_PAUSE);
        if !delay.is_zero() {
            self.bucket.suspend(self.bucket.server.runtime().now().saturating_add(delay));
            log::limit_paused(self.bucket.server.name(), delay);
        }
        if let Fallback::Local(limiter) = self.fallback() {
            limiter.suspend_for(delay);
        }
    }
}

/// A limiter is in use while its [`Fallback::Local`] bucket is, because dropping the limiter would lose that bucket.
/// The shared bucket is safe on the server.
impl InUse for SharedRateLimiter {
    fn is_in_use(&self) -> bool {
        count_handle(&self.handles);
        self.bucket.is_in_use() || self.key_buckets().iter().any(|key| key.is_in_use())
    }

    fn is_shareable(&self) -> bool {
        true
    }
}

impl fmt::Debug for SharedRateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedRateLimiter")
            .field("terms", &self.bucket.server.terms())
            .field("settings", &self.bucket.settings)
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

pub(super) fn terms(settings: &RateSettings) -> Terms {
    Terms { rate: settings.rate.to_hertz(), burst: settings.burst }
}

pub(super) fn check(
    rt: &DynRuntime,
    settings: &RateSettings,
    batch: u32,
) -> Result<(), ConfigError> {
    // The local limiter has the same valid ranges.
    settings.build(rt)?;
    if batch == 0 || batch > settings.burst {
        return Err(ConfigError::new("batch", batch.to_string(), "1 to the burst"));
    }
    Ok(())
}
