use std::time::Duration;

use mtaio::cache::{CacheStats, Invalidate, LoadError};
use mtaio::event::Event;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::Registry;
use mtaio::policy::{CircuitBreaker, Policy, PolicyError, Retry};
use mtaio::{ConfigError, EventEmitter, Runtime, TtlCache};

use crate::store::{Fault, Store};

/// Sent when the seats of an aircraft have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AircraftChanged {
    /// The aircraft.
    pub tailnum: String,
    /// Its new number of seats.
    pub seats: u32,
}

impl Event for AircraftChanged {
    const NAME: &'static str = "aircraft.changed";
}

/// The error of a [`Backend`].
pub type BackendError = LoadError<PolicyError<Fault>>;

/// The store behind a cache and a policy.
///
/// A load from the store needs one of a few permits, has a timeout, and is retried. If the store
/// keeps failing, a circuit breaker stops the calls, and the cache returns stale results.
#[derive(Clone)]
pub struct Backend {
    store: Store,
    cache: TtlCache<String, Option<u32>>,
    policy: Policy<Fault>,
    calls: ConcurrencyLimiter,
    emitter: EventEmitter,
}

impl Backend {
    /// The TTL of cached results. It is short, so that the self-test ends within seconds.
    pub const TTL: Duration = Duration::from_millis(500);

    /// Creates a backend on `rt`. It sends an event to `emitter` when an aircraft changes, and
    /// removes the aircraft from its cache when it receives one.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid, which would be a bug in this example.
    pub fn new<R: Runtime>(
        rt: &R,
        store: &Store,
        emitter: &EventEmitter,
    ) -> Result<Self, ConfigError> {
        let cache = TtlCache::builder(10_000)
            .name("seats")
            .ttl_jitter(0.1)
            .default_ttl(Self::TTL)
            // Clients choose the keys, so caching `None` would let them evict the stale results.
            .ttl_of(|_, seats: &Option<u32>| seats.is_none().then_some(Duration::ZERO))
            .stale_on_error(Duration::from_mins(10))
            .build(rt)?;
        cache
            .invalidate_on(emitter, |change: &AircraftChanged| Invalidate::keys([&change.tailnum]));

        let retry = Retry::builder()
            .first_delay(Duration::from_millis(2))
            .max_attempts(6)
            .only_retryable()
            .build()?;
        let breaker = CircuitBreaker::builder(rt)
            .name("store")
            .window(20)
            .failure_rate(0.8)
            .open_for(Duration::from_millis(300))
            .probes(1)
            .build()?;
        let calls =
            ConcurrencyLimiter::new(rt, 6)?.max_waiting(12).max_wait(Duration::from_millis(200))?;
        let policy = Policy::builder(rt)
            .deadline(Duration::from_millis(400))
            .concurrency_limit(&calls)
            .retry(retry)
            .breaker(&breaker)
            .timeout(Duration::from_millis(100))
            .build()?
            .named("store")?;
        Ok(Self { store: store.clone(), cache, policy, calls, emitter: emitter.clone() })
    }

    /// Returns the seats of an aircraft, or `None` if the store doesn't know it.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if all attempts failed or timed out, and no stale result is cached.
    pub async fn seats(&self, tailnum: &str) -> Result<Option<u32>, BackendError> {
        let store = &self.store;
        let load = || self.policy.run(async move |_| store.seats(tailnum).await);
        self.cache.get_or_load(tailnum, load).await
    }

    /// Changes the seats of an aircraft and returns them, or `None` if the store doesn't know it.
    ///
    /// # Errors
    ///
    /// [`PolicyError`] if all attempts failed or timed out.
    pub async fn change(
        &self,
        tailnum: &str,
        seats: u32,
    ) -> Result<Option<u32>, PolicyError<Fault>> {
        let store = &self.store;
        let changed = self.policy.run(async move |_| store.change(tailnum, seats).await).await?;
        if changed.is_some() {
            self.emitter.emit(AircraftChanged { tailnum: tailnum.to_owned(), seats }).await;
        }
        Ok(changed)
    }

    /// The number of in-flight calls to the store.
    pub(crate) fn calls(&self) -> u64 {
        self.calls.stats().in_use
    }

    /// Statistics of the cache.
    pub fn stats(&self) -> CacheStats {
        self.cache.stats()
    }

    /// Registers its components' metrics with `registry`.
    pub(crate) fn show(&self, registry: &Registry) -> Result<(), ConfigError> {
        let Self { cache, calls, emitter, .. } = self.clone();
        registry.watch("seats", move || cache.stats())?;
        registry.watch("store", move || calls.stats())?;
        registry.watch_policy("store", &self.policy)?;
        registry.watch("events", move || emitter.stats())?;
        Ok(())
    }
}
