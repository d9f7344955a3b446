use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
#[cfg(feature = "tls")]
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "tls")]
use futures_rustls::rustls::ServerConfig;
use mtaio::ConfigError;
use mtaio_runtime::{Accept, DynRuntime, Network, Runtime};

use super::connections::Connections;
use super::{BindError, Server};
use crate::config::{check_count, check_duration};
use crate::http2::{Http2Settings, MIB};

/// The settings of a [`Server`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio_hyper::{BindError, Server};
/// use mtaio::Network;
///
/// fn bind(rt: &impl Network) -> Result<Server, BindError> {
///     let builder = Server::builder().max_connections(500);
///     builder.drain_within(Duration::from_secs(5)).bind(rt, "0.0.0.0:8080")
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `bind` is called"]
pub struct ServerBuilder {
    pub(super) max_connections: usize,
    pub(super) header_timeout: Duration,
    pub(super) idle_timeout: Duration,
    pub(super) drain_within: Duration,
    pub(super) max_streams: u32,
    pub(super) http2: Http2Settings,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<Arc<ServerConfig>>,
}

impl ServerBuilder {
    pub(super) const fn new() -> Self {
        Self {
            max_connections: 10_000,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            drain_within: Duration::from_secs(20),
            max_streams: 200,
            http2: Http2Settings {
                ping_interval: Some(Duration::from_mins(1)),
                ping_timeout: Duration::from_mins(1),
                stream_window: MIB,
                connection_window: 16 * MIB,
            },
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Limits the number of open connections. Default: 10,000.
    ///
    /// At the limit, a new connection replaces the connection that has been idle longest. If no
    /// connection has been idle for at least a second, the new connection waits, and a warning is
    /// logged.
    ///
    /// Keep this limit below the process's limit on file descriptors. If the descriptors run out,
    /// the server closes idle connections to free some for the handlers. It closes up to a quarter
    /// of all connections, and at most 64. For the next minute, new connections replace idle
    /// connections rather than use the freed descriptors.
    pub const fn max_connections(mut self, limit: usize) -> Self {
        self.max_connections = limit;
        self
    }

    /// Limits the time that a client may take to send the headers of a request. Default: 10 s.
    ///
    /// For a connection's first request, the time starts when it is accepted and includes the TLS handshake.
    /// Later HTTP/2 requests fall under [`idle_timeout`](Self::idle_timeout) instead.
    #[doc(alias = "slowloris")]
    pub const fn header_timeout(mut self, timeout: Duration) -> Self {
        self.header_timeout = timeout;
        self
    }

    /// Closes a connection that has had no request for this long, or whose client has stopped reading its
    /// responses for this long. Default: 75 s.
    ///
    /// A [request's body](crate::RequestBody) also fails if its handler waits this long for the next
    /// chunk, unless it is a gRPC or Connect stream.
    ///
    /// An HTTP/2 client may pause some of its responses, as long as another request is in progress.
    ///
    /// Keep this timeout above your load balancer's idle timeout, so that the balancer closes idle
    /// connections first.
    ///
    /// The server sees a download's progress only when the client frees a large part of its
    /// buffers. So raise this timeout for clients that read less than about 20 kB/s.
    #[doc(alias = "keep-alive")]
    pub const fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.idle_timeout = timeout;
        self
    }

    /// Limits the time that requests in flight have to finish at shutdown. Default: 20 s.
    ///
    /// If a scope gives the token an earlier
    /// [deadline](mtaio::CancellationToken::deadline), the drain ends then. A later deadline doesn't
    /// extend this limit.
    #[doc(alias = "graceful shutdown")]
    pub const fn drain_within(mut self, limit: Duration) -> Self {
        self.drain_within = limit;
        self
    }

    /// Limits the concurrent requests on one HTTP/2 connection. Default: 200.
    ///
    /// At the limit, a client's further calls wait until a stream ends. A gRPC client uses one
    /// connection for all its calls, so allow for every long-lived stream that one client keeps
    /// open. The server logs a warning the first time that a connection reaches the limit.
    ///
    /// Each stream holds a handler, up to 64 KiB of headers and its unsent response. With 10,000
    /// streams, one client that requests 100 kB on every stream can make the server hold 1 GB.
    #[doc(alias = "max_concurrent_streams")]
    pub const fn max_streams(mut self, limit: u32) -> Self {
        self.max_streams = limit;
        self
    }

    /// Limits the bytes of an HTTP/2 request that the client may send ahead of its handler. Default: 1 MiB.
    #[doc(alias = "initial_stream_window_size")]
    pub const fn stream_window(mut self, bytes: u32) -> Self {
        self.http2.stream_window = bytes;
        self
    }

    /// Limits the unread bytes of all requests on an HTTP/2 connection, and so the memory that one client can fill
    /// with them. Default: 16 MiB.
    ///
    /// Keep this limit well above [`stream_window`](Self::stream_window). Once unread uploads have
    /// filled the connection's window, the other uploads stall too. By default, that takes 16
    /// unread uploads. So raise this limit if more than 15 large uploads per connection may wait
    /// for their turn in a handler. Otherwise, the waiting uploads can stall the upload that is
    /// being read.
    #[doc(alias = "initial_connection_window_size")]
    pub const fn connection_window(mut self, bytes: u32) -> Self {
        self.http2.connection_window = bytes;
        self
    }

    /// Pings an HTTP/2 client that has been silent for this long, to detect that it has vanished. Default: 60 s.
    ///
    /// The server also pings before the last frame of a response, if it has written 16 KiB since
    /// the previous ping. The acknowledgement confirms delivery. A client that sends its own pings
    /// gets no such ping. Unconfirmed data is assumed to travel at 8 kB/s.
    pub const fn ping_interval(mut self, interval: Duration) -> Self {
        self.http2.ping_interval = Some(interval);
        self
    }

    /// Sends no HTTP/2 pings, except for the one that is part of closing a connection gracefully.
    ///
    /// The server then can't confirm that a large response has reached a client that stops reading between requests,
    /// as curl does. Such a client can delay a shutdown, and keep its place at
    /// [`max_connections`](Self::max_connections), until the response would have arrived at 8 kB/s.
    pub const fn without_pings(mut self) -> Self {
        self.http2.ping_interval = None;
        self
    }

    /// Closes an HTTP/2 connection whose client sends nothing at all for this long after a ping. Default: 60 s.
    ///
    /// A ping can wait behind response data, so the time starts when that data would have arrived at 8 kB/s,
    /// which is at most 18 minutes later.
    pub const fn ping_timeout(mut self, timeout: Duration) -> Self {
        self.http2.ping_timeout = timeout;
        self
    }

    /// Serves HTTPS instead of HTTP. Requires the `tls` feature. See
    /// [`tls::server_config`](crate::tls::server_config).
    ///
    /// If `config` has no ALPN protocols, the server offers HTTP/2 and HTTP/1.1.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, mut config: ServerConfig) -> Self {
        crate::tls::default_alpn(&mut config.alpn_protocols);
        self.tls = Some(Arc::new(config));
        self
    }

    /// Starts listening on `address`: a [`SocketAddr`], or text such as `"0.0.0.0:8080"`, `"[::1]:8080"` or
    /// `"localhost:8080"`. Port 0 picks a free port.
    ///
    /// # Errors
    ///
    /// [`BindError::Config`] if the address is malformed, a limit is zero, a duration is zero or longer than a year,
    /// or a window is below 65,535 bytes or 2 GiB or more. [`BindError::Io`] if the port can't be opened.
    pub fn bind<N: Network>(self, rt: &N, address: impl Display) -> Result<Server, BindError> {
        self.check()?;
        let address = parse_address(&address.to_string())?;
        let listener = rt.bind(address).map_err(|source| BindError::Io { address, source })?;
        self.build(rt, listener, address)
    }

    /// Takes connections from `listener` instead of opening a port: a Unix socket, a socket that systemd has opened,
    /// or one with your own options. TLS, limits and shutdown work as usual.
    ///
    /// A listener without IP addresses can report a placeholder, which handlers see as the [`Peer`](crate::Peer).
    /// [Networking: A Unix socket] has an example.
    ///
    /// # Errors
    ///
    /// [`BindError::Config`] for the same settings as in [`bind`](Self::bind). [`BindError::Io`] if the listener's
    /// `local_addr` fails.
    ///
    /// [Networking: A Unix socket]: ../mtaio/guide/networking/index.html#recipes
    #[doc(alias = "Unix socket")]
    #[doc(alias = "socket activation")]
    pub fn listen<R: Runtime>(self, rt: &R, listener: impl Accept) -> Result<Server, BindError> {
        self.check()?;
        self.build(rt, listener, (Ipv4Addr::UNSPECIFIED, 0).into())
    }

    fn check(&self) -> Result<(), ConfigError> {
        check_count("max_connections", self.max_connections)?;
        check_duration("header_timeout", self.header_timeout)?;
        check_duration("idle_timeout", self.idle_timeout)?;
        check_duration("drain_within", self.drain_within)?;
        check_count("max_streams", self.max_streams as usize)?;
        self.http2.check()
    }

    fn build(
        self,
        rt: &impl Runtime,
        listener: impl Accept,
        address: SocketAddr,
    ) -> Result<Server, BindError> {
        Ok(Server {
            rt: DynRuntime::new(rt),
            address: listener.local_addr().map_err(|source| BindError::Io { address, source })?,
            listener: Box::new(listener),
            connections: Connections::new(rt, self.max_connections),
            settings: self,
        })
    }
}

/// Resolves no names: a lookup would block, and would reach outside a simulation.
fn parse_address(text: &str) -> Result<SocketAddr, ConfigError> {
    let parsed = match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}").parse(),
        None => text.parse(),
    };
    let expected = "an IP address and a port, such as `0.0.0.0:8080`";
    parsed.map_err(|_| ConfigError::new("address", format!("{text:?}"), expected))
}
