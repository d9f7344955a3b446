use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::limit::{Rate, RateSettings};
use mtaio_runtime::{DynRuntime, Runtime};

use super::bucket;
use super::concurrency::SharedConcurrencyLimiter;
use super::lease::{self, Lease};
use super::rate::{self, SharedRateLimiter};
use super::server::{ServerBuilder, check_period};
use crate::protocol::script::ScriptNode;

/// The behavior of a shared limiter while its server is unreachable.
///
/// `T` is a [`Rate`](mtaio::limit::Rate) for a [`SharedRateLimiter`](super::SharedRateLimiter), and a number
/// of permits for a [`SharedConcurrencyLimiter`](super::SharedConcurrencyLimiter).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "fail open")]
#[doc(alias = "fail closed")]
pub enum Fallback<T> {
    /// Applies a local limit, typically this instance's share of the total.
    Local(T),
    /// Admits all calls (fail open).
    Admit,
    /// Rejects all calls with [`AcquireError::Unavailable`](mtaio::limit::AcquireError::Unavailable) (fail
    /// closed).
    Refuse,
}

/// A builder for a [`SharedRateLimiter`], created by [`SharedRateLimiter::builder`].
#[derive(Debug)]
#[must_use = "a builder does nothing until `build`"]
pub struct SharedRateLimiterBuilder {
    server: ServerBuilder,
    rate: RateSettings,
    settings: bucket::Settings,
}

impl SharedRateLimiterBuilder {
    pub(super) fn new(node: Arc<dyn ScriptNode>, name: String, rate: Rate, burst: u32) -> Self {
        let settings = bucket::Settings { batch: 1, fallback: None };
        Self {
            server: ServerBuilder::new(node, name),
            rate: RateSettings { rate, burst },
            settings,
        }
    }

    /// Fetches up to `tokens` per round trip, if they are available. Default: 1.
    ///
    /// An instance keeps spare tokens for as long as the bucket takes to refill. Each instance can therefore admit up
    /// to `tokens - 1` calls on top of the shared burst.
    pub const fn batch(mut self, tokens: u32) -> Self {
        self.settings.batch = tokens;
        self
    }

    /// Sets how long to wait for the server before using the fallback. Default: 500 ms.
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.server.timeout = limit;
        self
    }

    /// Sets what happens to calls while the server is unreachable.
    ///
    /// By default, a handle for incoming requests, which is
    /// [`without_waiting`](SharedRateLimiter::without_waiting), enforces the whole limit in each
    /// instance. Other handles use [`Fallback::Refuse`]. Set that too for a limit on incoming
    /// requests that must never be exceeded, as for logins.
    ///
    /// [`Fallback::Local`] uses a local bucket with the given rate and the same burst.
    pub const fn fallback(mut self, fallback: Fallback<Rate>) -> Self {
        self.settings.fallback = Some(fallback);
        self
    }

    /// Builds the limiter without contacting the server.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the name isn't 1 to 128 bytes long or contains `|`, if the burst is
    /// invalid, if `batch` isn't between 1 and the burst, or if a duration isn't between 10 ms and
    /// a day.
    pub fn build<R: Runtime>(self, rt: &R) -> Result<SharedRateLimiter, ConfigError> {
        let rt = DynRuntime::new(rt);
        let server = self.server.build(&rt, "rate", rate::terms(&self.rate))?;
        rate::check(&rt, &self.rate, self.settings.batch)?;
        SharedRateLimiter::new(server, self.settings)
    }
}

/// A builder for a [`SharedConcurrencyLimiter`], created by [`SharedConcurrencyLimiter::builder`].
#[derive(Debug)]
#[must_use = "a builder does nothing until `build`"]
pub struct SharedConcurrencyLimiterBuilder {
    server: ServerBuilder,
    settings: lease::Settings,
}

impl SharedConcurrencyLimiterBuilder {
    pub(super) fn new(node: Arc<dyn ScriptNode>, name: String, limit: u32) -> Self {
        let ttl = Duration::from_secs(10);
        let settings = lease::Settings { limit, ttl, fallback: Fallback::Refuse };
        Self { server: ServerBuilder::new(node, name), settings }
    }

    /// Sets how long a crashed instance keeps its permits. Use the same value on all instances. Default: 10 s.
    ///
    /// Permits are renewed every third of the TTL. Make it longer than any connection outage that they should
    /// survive.
    #[doc(alias = "lease")]
    pub const fn ttl(mut self, time: Duration) -> Self {
        self.settings.ttl = time;
        self
    }

    /// Sets how long to wait for the server before using the fallback. Default: 500 ms.
    ///
    /// It can be at most half of the [`ttl`](Self::ttl), so that a late reply can't give a caller a
    /// permit that has already expired.
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.server.timeout = limit;
        self
    }

    /// Sets what happens to calls while the server is unreachable. Default: [`Fallback::Refuse`].
    ///
    /// [`Fallback::Local`] sets how many permits this instance may then use.
    pub const fn fallback(mut self, fallback: Fallback<u32>) -> Self {
        self.settings.fallback = fallback;
        self
    }

    /// Builds the limiter without contacting the server.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the name isn't 1 to 128 bytes long or contains `|`, if the limit is zero,
    /// if a local fallback isn't between 1 and the limit, if a duration isn't between 10 ms and a
    /// day, or if `timeout` is more than half of `ttl`.
    pub fn build<R: Runtime>(self, rt: &R) -> Result<SharedConcurrencyLimiter, ConfigError> {
        let lease::Settings { limit, ttl, fallback } = self.settings;
        let server = self.server.build(&DynRuntime::new(rt), "permits", lease::terms(limit))?;
        check_period("ttl", ttl)?;
        if server.timeout() > ttl / 2 {
            let value = format!("{:?} with a `ttl` of {ttl:?}", server.timeout());
            return Err(ConfigError::new("timeout", value, "at most half of `ttl`"));
        }
        lease::check(limit)?;
        if let Fallback::Local(share) = fallback
            && (share == 0 || share > limit)
        {
            return Err(ConfigError::new("fallback", share.to_string(), "1 to the limit"));
        }
        Ok(SharedConcurrencyLimiter::new(Lease::new(server, self.settings)))
    }
}
