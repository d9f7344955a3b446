//! Lookups in a slow and unreliable service, with a cache, timeouts, retries, a circuit breaker,
//! and limits for concurrency and rate.

use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::LoadError;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{CircuitBreaker, Policy, PolicyError, Retry};
use mtaio::{ConfigError, Retryable, Runtime, RuntimeExt, TtlCache};

use super::faults::{Fault, Faults};
use super::tables::{Aircraft, Tables};

/// The capacity of each cache.
const CACHE_CAPACITY: usize = 512;

/// The maximum number of concurrent calls.
const MAX_CALLS: u32 = 48;

/// The maximum number of calls per second, and the burst size.
const RATE: u32 = 200_000;
const BURST: u32 = 1_000;

/// The attempt timeout, longer than any successful call.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(20);

const ATTEMPTS: u32 = 4;

/// How long the breaker stays open, and rejected callers wait.
const BREAKER_OPEN_FOR: Duration = Duration::from_millis(20);

/// The error of a lookup: all attempts failed, or the breaker is open. Concurrent lookups of the
/// same key share one load and its error.
pub type LookupError = LoadError<PolicyError<Fault>>;

/// A client of the service. It also caches "not found" results.
pub struct Lookups<R> {
    service: Arc<Service<R>>,
    policy: Policy<Fault>,
    rate: RateLimiter,
    permits: ConcurrencyLimiter,
    known_aircraft: TtlCache<String, Option<Aircraft>>,
    known_airlines: TtlCache<String, Option<String>>,
}

struct Service<R> {
    rt: R,
    tables: Tables,
    faults: Faults,
}

impl<R: Runtime> Lookups<R> {
    pub fn new(rt: &R, tables: Tables, faults: Faults) -> Result<Self, ConfigError> {
        let retry = Retry::builder()
            .first_delay(Duration::from_millis(1))
            .max_attempts(ATTEMPTS)
            .only_retryable()
            .build()?;
        // The service is still useful if half of the calls fail.
        let breaker = CircuitBreaker::builder(rt)
            .name("service")
            .window(200)
            .failure_rate(0.8)
            .open_for(BREAKER_OPEN_FOR)
            .build()?;
        let rate = RateLimiter::new(rt, Rate::per_second(RATE)?, BURST)?;
        let permits = ConcurrencyLimiter::new(rt, MAX_CALLS)?;
        let policy = Policy::builder(rt)
            .retry(retry)
            .breaker(&breaker)
            .rate_limit(&rate)
            .concurrency_limit(&permits)
            .timeout(ATTEMPT_TIMEOUT)
            .build()?
            .named("service")?;
        let service = Arc::new(Service { rt: rt.clone(), tables, faults });
        Ok(Self {
            service,
            policy,
            rate,
            permits,
            // The service's tables don't change, so cached results never expire.
            known_aircraft: TtlCache::builder(CACHE_CAPACITY)
                .name("aircraft")
                .default_ttl(None)
                .build(rt)?,
            known_airlines: TtlCache::builder(CACHE_CAPACITY)
                .name("airlines")
                .default_ttl(None)
                .build(rt)?,
        })
    }

    /// Adds the metrics of the caches, the limits and the policy to a registry.
    pub fn register_metrics(self: &Arc<Self>, registry: &Registry) -> Result<(), ConfigError> {
        let seen = || Arc::downgrade(self);
        let lookups = seen();
        registry.watch("aircraft", move || Some(lookups.upgrade()?.known_aircraft.stats()))?;
        let lookups = seen();
        registry.watch("airlines", move || Some(lookups.upgrade()?.known_airlines.stats()))?;
        let lookups = seen();
        registry.watch("service", move || Some(lookups.upgrade()?.rate.stats()))?;
        let lookups = seen();
        registry.watch("service", move || Some(lookups.upgrade()?.permits.stats()))?;
        registry.watch_policy("service", &self.policy)?;
        Ok(())
    }

    /// The aircraft with this tail number, if it is known.
    pub async fn aircraft(&self, tailnum: &str) -> Result<Option<Aircraft>, LookupError> {
        let service = &self.service;
        let ask = || self.policy.run(async move |_| service.aircraft(tailnum).await);
        self.known_aircraft.get_or_load(tailnum, ask).await
    }

    /// The name of the airline with this code, if it is known.
    pub async fn airline(&self, carrier: &str) -> Result<Option<String>, LookupError> {
        let service = &self.service;
        let ask = || self.policy.run(async move |_| service.airline(carrier).await);
        self.known_airlines.get_or_load(carrier, ask).await
    }

    /// The number of aircraft that were loaded from the service.
    #[cfg(test)]
    pub fn aircraft_loads(&self) -> u64 {
        self.known_aircraft.stats().loads
    }

    /// Waits for a while if the breaker rejected the lookup. Returns whether it did.
    pub async fn wait_if_rejected(&self, error: &LookupError) -> bool {
        let is_refused = error.failure().is_some_and(PolicyError::is_refused);
        if is_refused {
            let after = error.retry_after().unwrap_or_default();
            self.service.rt.sleep(after.max(BREAKER_OPEN_FOR)).await;
        }
        is_refused
    }
}

impl<R: Runtime> Service<R> {
    async fn aircraft(&self, tailnum: &str) -> Result<Option<Aircraft>, Fault> {
        self.faults.call(&self.rt).await?;
        Ok(self.tables.aircraft(tailnum))
    }

    async fn airline(&self, carrier: &str) -> Result<Option<String>, Fault> {
        self.faults.call(&self.rt).await?;
        Ok(self.tables.airline(carrier))
    }
}
