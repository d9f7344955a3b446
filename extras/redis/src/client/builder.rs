use std::error::Error;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::callback::Callback;
use mtaio::time::{Backoff, Jitter};
use mtaio_runtime::{DynRuntime, Runtime};

use super::connect::Transport;
use super::link::Link;
use super::node::RedisNode;
use crate::transport::connector::Connector;
use crate::transport::endpoint::{Address, Endpoint};
use crate::transport::login::{Login, LoginSource};

/// A builder for a [`RedisNode`], created by [`RedisNode::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `connect` or `build`"]
pub struct RedisBuilder {
    pub(crate) endpoint: Endpoint,
    /// Overrides the endpoint's credentials.
    pub(crate) login: Option<LoginSource>,
    pub(crate) transport: Transport,
    pub(crate) timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) keepalive: Duration,
    pub(crate) backoff: Backoff,
    pub(crate) max_size: usize,
    pub(crate) max_in_flight: u32,
    pub(crate) tracked: Vec<Vec<u8>>,
    pub(crate) near_ttl: Duration,
    pub(crate) key_prefix: String,
}

/// The upper bound for `max_size`, which is the server's default size limit.
const MAX_SIZE_LIMIT: usize = 512 << 20;
const MAX_PERIOD: Duration = Duration::from_hours(24);

impl RedisBuilder {
    pub(crate) const fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            login: None,
            transport: Transport::DEFAULT,
            timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(1),
            keepalive: Duration::from_secs(5),
            backoff: Backoff::exponential(Duration::from_millis(50))
                .with_max(Duration::from_secs(5))
                .with_jitter(Jitter::Equal),
            max_size: 8 << 20,
            max_in_flight: 1024,
            tracked: Vec::new(),
            near_ttl: Duration::from_secs(1),
            key_prefix: String::new(),
        }
    }

    /// Fetches credentials from `source` before each connection, for passwords that expire. Overrides the endpoint's
    /// credentials.
    ///
    /// `source` runs within the [`connect_timeout`](Self::connect_timeout). If fetching a token can take longer,
    /// refresh it elsewhere and return the cached one. If the server disconnects when a password expires, only the
    /// calls in flight fail, and the next call authenticates again.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_redis::{Address, Login, RedisNode};
    ///
    /// # async fn token() -> std::io::Result<String> { Ok("secret".into()) }
    /// # mtaio_smol::block_on(async |rt| {
    /// let node = RedisNode::builder("redis://cache.example".parse()?)
    ///     .login(async |_: Address| token().await.map(|token| Login::new("app", token)))
    ///     .connect(&rt)?;
    /// # drop(node);
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap().unwrap();
    /// ```
    #[doc(alias = "IAM")]
    #[doc(alias = "credentials")]
    pub fn login<F, E>(mut self, source: F) -> Self
    where
        F: Callback<Address, Output = Result<Login, E>, Future: Send + 'static>,
        F: Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.login = Some(LoginSource::new(source));
        self
    }

    /// Sets the timeout of a call, including any time spent connecting. Default: 2 s.
    ///
    /// If a reply is due and none arrives for this long, the connection is closed, and the next call reconnects.
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Sets the timeout for connecting, including the handshake. Default: 1 s.
    ///
    /// It may be longer than [`timeout`](Self::timeout), or than callers wait. A connect goes on
    /// when its calls time out or are dropped, and serves later ones.
    pub const fn connect_timeout(mut self, limit: Duration) -> Self {
        self.connect_timeout = limit;
        self
    }

    /// Sends a `PING` after the server has been silent for `after`. Default: 5 s.
    pub const fn keepalive(mut self, after: Duration) -> Self {
        self.keepalive = after;
        self
    }

    /// Sets the backoff between failed connection attempts. Default: exponential from 50 ms to 5 s, with equal
    /// jitter. The first reconnect is immediate.
    ///
    /// The backoff also limits how often a connection to the [wrong server](crate#failover) is replaced.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets the maximum combined size of a key and its value, in bytes. Default: 8 MiB. Maximum: 512 MiB.
    ///
    /// The server closes the shared connection if a value exceeds its `proto-max-bulk-len` (512 MB by default) or
    /// `client-query-buffer-limit` (1 GB). To prevent that, the node reads both with `CONFIG GET` before it first
    /// sends more than 1 MiB, and rejects larger values with [`TooLarge`](mtaio::cache::NodeError::TooLarge). If
    /// the user may not run `CONFIG GET`, keep `max_size` within these limits.
    pub const fn max_size(mut self, bytes: usize) -> Self {
        self.max_size = bytes;
        self
    }

    /// Sets the maximum number of calls in flight. Further calls wait, in FIFO order once they are
    /// queued. Default: 1024.
    ///
    /// Every 16 KiB of a command counts as one call, so this also bounds buffer memory.
    pub const fn max_in_flight(mut self, max: u32) -> Self {
        self.max_in_flight = max;
        self
    }

    /// Subscribes to changes that other clients make to keys with this prefix, for a near cache. An empty prefix
    /// matches all keys. For a cache with the namespace `users`, track `users:`. A
    /// [`LayeredCache`](mtaio::cache::LayeredCache) fails to build if the prefixes miss its keys.
    ///
    /// You can track several prefixes as long as they don't overlap. The server reports every matching key, even if
    /// this node never read it.
    pub fn track(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.tracked.push(prefix.into());
        self
    }

    /// Sets how long near caches keep values when [tracking](Self::track) is unavailable. Default: 1 s.
    ///
    /// Tracking needs RESP3 and permission for `CLIENT TRACKING`.
    /// [`RedisStats::is_tracking`](crate::RedisStats::is_tracking) shows whether it is active.
    pub const fn near_ttl(mut self, ttl: Duration) -> Self {
        self.near_ttl = ttl;
        self
    }

    /// Prepends `prefix` to the keys of caches, idempotency records, limits, leases, claims, jobs and scripts that use
    /// this node. Default: none.
    ///
    /// Use it to share a server between services, or if an ACL limits the user to keys such as `app:*`. The prefix is
    /// transparent: leave it out of keys and of [`track`](Self::track). It may be up to 128 bytes long, without braces.
    ///
    /// Stream names are not prefixed, because other programs use them too.
    /// Give a stream a name such as `app:{orders}`, which keeps its dead letters under the prefix
    /// too. The channels that wake job workers do get the prefix, so allow them with `&app:*`.
    #[doc(alias = "namespace")]
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.key_prefix = prefix.into();
        self
    }

    /// Like [`connect`](Self::connect), but opens connections with your own [`Connector`]: for a Unix socket, a
    /// proxy or another TLS library.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid. Durations must be positive and at most a day.
    pub fn build<R: Runtime>(
        self,
        rt: &R,
        connector: impl Connector,
    ) -> Result<RedisNode, ConfigError> {
        let rt = &DynRuntime::new(rt);
        self.transport.check_unused()?;
        check_period("timeout", self.timeout)?;
        check_period("connect_timeout", self.connect_timeout)?;
        check_period("keepalive", self.keepalive)?;
        check_period("near_ttl", self.near_ttl)?;
        if self.endpoint.address().is_tls() && !connector.encrypts() {
            let allowed = "a connector that encrypts: `Tls` or `Encrypted`";
            return Err(ConfigError::new("endpoint", "rediss://", allowed));
        }
        if self.max_size == 0 || self.max_size > MAX_SIZE_LIMIT {
            let allowed = "1 to 536870912 bytes";
            return Err(ConfigError::new("max_size", self.max_size.to_string(), allowed));
        }
        if self.max_in_flight == 0 {
            return Err(ConfigError::new("max_in_flight", "0", "1 or more"));
        }
        Link::new(rt, self, connector).map(RedisNode::new)
    }
}

fn check_period(field: &'static str, period: Duration) -> Result<(), ConfigError> {
    if period.is_zero() || period > MAX_PERIOD {
        let allowed = "more than zero and at most a day";
        return Err(ConfigError::new(field, format!("{period:?}"), allowed));
    }
    Ok(())
}
