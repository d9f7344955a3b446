use std::io;
use std::time::Duration;

use futures_io::{AsyncRead, AsyncWrite};
#[cfg(feature = "tls")]
use futures_rustls::rustls::ClientConfig;
use mtaio::ConfigError;
use mtaio_runtime::Network;

use super::Client;
use super::connector::Hook;
use crate::config::{check_count, check_duration};
use crate::http2::{Http2Settings, MIB};

/// The settings of a [`Client`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::ConfigError;
/// use mtaio_hyper::Client;
/// use mtaio::Network;
///
/// fn client(rt: &impl Network) -> Result<Client, ConfigError> {
///     Client::builder().connect_timeout(Duration::from_secs(1)).build(rt)
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ClientBuilder {
    pub(super) connect_timeout: Option<Duration>,
    pub(super) idle_timeout: Duration,
    pub(super) http2: Http2Settings,
    pub(super) max_idle_per_host: usize,
    pub(super) max_hosts: usize,
    pub(super) connector: Option<Hook>,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<ClientConfig>,
}

impl ClientBuilder {
    pub(super) const fn new() -> Self {
        Self {
            connect_timeout: None,
            idle_timeout: Duration::from_secs(30),
            http2: Http2Settings {
                ping_interval: Some(Duration::from_mins(6)),
                ping_timeout: Duration::from_secs(20),
                stream_window: 2 * MIB,
                connection_window: 1024 * MIB,
            },
            max_idle_per_host: 100,
            max_hosts: 1_000,
            connector: None,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Limits the time to open a connection, including name resolution and the TLS handshake. Default: 8 s.
    ///
    /// The default is longer than the 5 s that one unresponsive name server costs, and shorter than
    /// the 10 s of a `ClientLayer`'s attempt. Unlike a timeout that you set, the default also
    /// leaves time for a failover:
    ///
    /// - Behind a `ClientLayer` with upstreams, a request that has waited 5 s for a connection
    ///   fails over, if the client can quickly connect to another upstream. The request was never
    ///   sent to the first upstream. The first connection attempt continues, and serves a later
    ///   request.
    /// - A request that is cancelled after such a wait counts against its endpoint.
    /// - Without a `ClientLayer`, the default is 5 s if the request's deadline is less than
    ///   9.5 s away.
    ///
    /// Set a timeout if your callers wait for less than 6 s, or if they need time for a fallback
    /// when no upstream connects.
    ///
    /// Callers may wait for less time than it takes to connect. Once two requests in a row have
    /// been cancelled while connecting to a host, one connection attempt continues in the
    /// background, within this timeout. That connection serves a later request. **Your own
    /// concurrency limit doesn't count these sockets**, and each host that is down can hold one
    /// socket. If you call many hosts, set this timeout to the time that your callers wait.
    ///
    /// If a connect fails with "too many open files", the client closes its background
    /// sockets, logs a warning and tries once more. A shortage elsewhere in your program, as when
    /// it opens a file, doesn't close them.
    pub const fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Stops reusing a connection that has been idle for this long. Default: 30 s.
    ///
    /// Keep it below the server's idle timeout, or a request can race with the server closing the connection and fail.
    pub const fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.idle_timeout = timeout;
        self
    }

    /// Pings an HTTP/2 server that has been silent for this long while a request is in flight. Default: 6 min.
    ///
    /// A shorter interval fails the calls on a dead connection sooner, but the server has to agree: by default, gRPC
    /// servers disconnect a client that pings more than once in five minutes.
    #[doc(alias = "keep-alive")]
    pub const fn ping_interval(mut self, interval: Duration) -> Self {
        self.http2.ping_interval = Some(interval);
        self
    }

    /// Sends no HTTP/2 pings. A call on a dead connection then waits for its own timeout, or for TCP to give up.
    pub const fn without_pings(mut self) -> Self {
        self.http2.ping_interval = None;
        self
    }

    /// Limits how long an HTTP/2 server may send nothing at all after a ping or a request. Default: 20 s.
    ///
    /// - After a ping, the connection is closed. A ping can wait behind request data, so the time starts when that
    ///   data would have arrived at 8 kB/s, which is at most 18 minutes later.
    /// - After a request, or while an upload is stuck, calls in flight continue, since the server may just be slow, but
    ///   new calls get a new connection. This applies even without pings.
    pub const fn ping_timeout(mut self, timeout: Duration) -> Self {
        self.http2.ping_timeout = timeout;
        self
    }

    /// Limits the bytes of an HTTP/2 response that the server may send ahead of its reader. Default: 2 MiB.
    #[doc(alias = "initial_stream_window_size")]
    pub const fn stream_window(mut self, bytes: u32) -> Self {
        self.http2.stream_window = bytes;
        self
    }

    /// Limits the unread bytes of all responses on an HTTP/2 connection. Default: 1 GiB.
    ///
    /// No memory is reserved: a server can only fill the [`stream_window`](Self::stream_window) of
    /// each response that you hold. Keep this limit far above `stream_window`. Once unread
    /// responses have filled the connection's window, the other responses stall too. By default,
    /// that takes 512 unread responses.
    #[doc(alias = "initial_connection_window_size")]
    pub const fn connection_window(mut self, bytes: u32) -> Self {
        self.http2.connection_window = bytes;
        self
    }

    /// Limits the idle connections that are kept for each host. With 0, none is reused. Default: 100.
    ///
    /// Even with 0, a connection that was [opened in the background](Self::connect_timeout) waits
    /// for its first request, for up to [`idle_timeout`](Self::idle_timeout).
    pub const fn max_idle_per_host(mut self, limit: usize) -> Self {
        self.max_idle_per_host = limit;
        self
    }

    /// Limits the number of hosts that have a connection pool. Beyond it, the least recently used pool is dropped;
    /// its requests in flight finish. Default: 1,000.
    pub const fn max_hosts(mut self, limit: usize) -> Self {
        self.max_hosts = limit;
        self
    }

    /// Opens connections with `connect` instead of [`Network::dial`]: through a proxy, over a Unix socket, or with
    /// your own socket options.
    ///
    /// `connect` receives the URL's host, without brackets, and its port. The client adds TLS for
    /// `https` URLs, and applies [`connect_timeout`](Self::connect_timeout).
    ///
    /// The future that `connect` returns may move to a background task, and continue after its
    /// request was cancelled. The future has no task-locals there. It keeps what it holds, such as
    /// a permit, until it ends or `connect_timeout` expires.
    ///
    /// After "too many open files", `connect` is called a second time. If you wrap the operating
    /// system's error, keep it as a source, so that the client can recognize it. A name lookup
    /// may report the shortage as another error, so prefer the runtime's `dial`, which tells a
    /// shortage from an unknown host.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::{ConfigError, Network};
    /// use mtaio_hyper::Client;
    ///
    /// /// Sends all requests to a sidecar, whatever their host.
    /// fn client(rt: &impl Network) -> Result<Client, ConfigError> {
    ///     let network = rt.clone();
    ///     let connect = move |_host, _port| {
    ///         let network = network.clone();
    ///         async move { network.dial("127.0.0.1", 15001).await }
    ///     };
    ///     Client::builder().connector(connect).build(rt)
    /// }
    /// ```
    #[doc(alias = "proxy")]
    #[doc(alias = "Unix socket")]
    pub fn connector<F, S>(
        mut self,
        connect: impl Fn(String, u16) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.connector = Some(Hook::new(connect));
        self
    }

    /// Sets the trusted certificates and the client certificate for `https` URLs. Requires the `tls` feature.
    /// Default: the system's root certificates.
    ///
    /// If `config` has no ALPN protocols, the client offers HTTP/2 and HTTP/1.1.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, config: ClientConfig) -> Self {
        self.tls = Some(config);
        self
    }

    /// Creates the client. It connects when the first request is sent.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `max_hosts` is zero, a duration is zero or longer than a year, or a window is below
    /// 65,535 bytes or 2 GiB or more.
    pub fn build<N: Network>(self, rt: &N) -> Result<Client, ConfigError> {
        if let Some(timeout) = self.connect_timeout {
            check_duration("connect_timeout", timeout)?;
        }
        check_duration("idle_timeout", self.idle_timeout)?;
        self.http2.check()?;
        check_count("max_hosts", self.max_hosts)?;
        Ok(Client::with_settings(rt, &self))
    }
}
