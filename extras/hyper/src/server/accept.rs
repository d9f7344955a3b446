use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::poll_immediate;
use http::{Request, Response};
use http_body::Body;
use mtaio::__private::LogLimit;
use mtaio::monitor::Registry;
use mtaio::time::timeout;
use mtaio::{CancellationToken, ConfigError};
use mtaio_runtime::{Coop, DynRuntime, Instant, Network, Runtime};
use tower_service::Service;

use super::activity::Mode;
use super::connection::Protocols;
use super::connections::Connections;
use super::listener::{Accepted, Listener};
use super::{BindError, DrainTimeout, RequestBody, ServerBuilder};
use crate::BoxError;

/// How long to wait for a connection to close before trying to make room again.
const BACKOFF: Duration = Duration::from_millis(100);

/// The minimum time between two warnings that all connections are in use.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The most file descriptors to free for handlers after a failed accept.
const MAX_HEADROOM: usize = 64;

/// How long to keep them free. The shortage may have had another cause, and have passed.
const HEADROOM_PERIOD: Duration = Duration::from_mins(1);

/// An HTTP/1.1 and HTTP/2 server for any tower service, on any [`Network`].
///
/// It detects the protocol of each connection, so one port serves browsers and gRPC clients.
///
/// # Examples
///
/// ```
/// use axum::Router;
/// use axum::routing::get;
/// use http::{Request, Version};
/// use mtaio::{CancellationToken, RuntimeExt};
/// use mtaio_hyper::{Client, Server};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let rt = mtaio_sim::net::Net::new(&rt).host("shop");
/// let stop = CancellationToken::new();
/// let server = Server::bind(&rt, "0.0.0.0:8080")?;
/// let serving = rt.spawn(server.serve(Router::new().route("/", get(async || "hello")), &stop));
///
/// let client = Client::new(&rt);
/// for version in [Version::HTTP_11, Version::HTTP_2] {
///     let request = Request::get("http://shop:8080/").version(version).body(String::new())?;
///     assert_eq!(client.send(request).await?.version(), version);
/// }
///
/// stop.cancel();
/// serving.await??;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[must_use = "a server handles no requests until `serve` is awaited"]
pub struct Server {
    pub(super) rt: DynRuntime,
    pub(super) listener: Box<dyn Listener>,
    pub(super) connections: Connections,
    pub(super) address: SocketAddr,
    pub(super) settings: ServerBuilder,
}

impl Server {
    /// Starts listening on `address`, with the default settings.
    ///
    /// # Errors
    ///
    /// See [`ServerBuilder::bind`].
    pub fn bind<N: Network>(rt: &N, address: impl Display) -> Result<Self, BindError> {
        Self::builder().bind(rt, address)
    }

    /// Returns a builder with the default settings, which suit a public port.
    pub const fn builder() -> ServerBuilder {
        ServerBuilder::new()
    }

    /// Returns the address that the server listens on.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Exports the server's connection metrics to `registry`, labelled with `name`, until the server has stopped.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the registry already watches a running server with this name.
    pub fn watch(&self, registry: &Registry, name: &str) -> Result<(), ConfigError> {
        registry.watch(name, self.connections.stats_reader()).map(drop)
    }

    /// Serves requests until `stop` is cancelled, and then shuts down gracefully.
    ///
    /// Each request is handled by a clone of `service`, and has a [`Peer`](crate::Peer) extension. An error of the
    /// service is logged and becomes a 500 response. A panic ends only that HTTP/1.1 connection or HTTP/2 stream,
    /// and fails a simulation.
    ///
    /// At shutdown, the server closes its port, and tells clients to send no more requests. The
    /// requests in flight finish. An idle connection closes once it has been quiet for a second.
    /// Behind a load balancer, keep the port open for a while with `mtaio-http`'s `DrainLayer`.
    ///
    /// # Examples
    ///
    /// ```
    /// use axum::Router;
    /// use axum::routing::get;
    /// use http::Request;
    /// use mtaio::{CancellationToken, RuntimeExt};
    /// use mtaio_hyper::{Client, Server};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let rt = mtaio_sim::net::Net::new(&rt).host("shop");
    /// let app = Router::new().route("/health", get(async || "ok"));
    /// let stop = CancellationToken::new();
    /// let server = Server::bind(&rt, "0.0.0.0:8080")?;
    /// let serving = rt.spawn(server.serve(app, &stop));
    ///
    /// let request = Request::get("http://shop:8080/health").body(String::new())?;
    /// assert_eq!(Client::new(&rt).send(request).await?.status(), 200);
    ///
    /// // Wait for the requests in flight.
    /// stop.cancel();
    /// serving.await??;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`DrainTimeout`] if requests were still in flight at the token's
    /// [deadline](CancellationToken::deadline), or after [`drain_within`](ServerBuilder::drain_within)
    /// if that is earlier. That includes an HTTP/2 response that was written but may not have
    /// reached its client.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the port and all connections, and cancels their requests.
    pub fn serve<S, B>(
        self,
        service: S,
        stop: &CancellationToken,
    ) -> impl Future<Output = Result<(), DrainTimeout>> + Send + use<S, B>
    where
        S: Service<Request<RequestBody>, Response = Response<B>> + Clone + Send + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        let protocols = Arc::new(Protocols::new(&self.rt, self.address, &self.settings));
        let start = move |connections: &Connections, (stream, peer): Accepted| {
            protocols.spawn(connections.register(), stream, peer, service.clone());
        };
        self.run(Box::new(start), stop.clone())
    }

    async fn run(self, mut start: Box<Start>, stop: CancellationToken) -> Result<(), DrainTimeout> {
        let connections = &self.connections;
        let mut warnings = LogLimit::new(WARNING_INTERVAL);
        let mut soft_limit = SoftLimit { connections: 0, until: Instant::ZERO };
        while let Some(accepted) = stop.run_until_cancelled(self.accept(&mut soft_limit)).await {
            if self.rt.now() < soft_limit.until {
                self.evict_down_to(soft_limit.connections.saturating_sub(1)).await;
            }
            self.wait_for_room(&stop, &mut warnings).await;
            start(connections, accepted);
        }

        // Clients in the backlog have already connected. Closing the port would reset them.
        for _ in connections.len()..self.settings.max_connections {
            let Some(Ok(accepted)) = poll_immediate(self.listener.next_connection()).await else {
                break;
            };
            start(connections, accepted);
        }
        drop(self.listener);

        let deadline = stop.deadline().unwrap_or(Instant::MAX);
        let left = deadline.saturating_duration_since(self.rt.now());
        drain(&self.rt, connections, self.settings.drain_within.min(left)).await
    }

    /// Retries until a connection is accepted.
    async fn accept(&self, soft_limit: &mut SoftLimit) -> Accepted {
        let mut is_logged = false;
        loop {
            Coop::new().await;
            let error = match self.listener.next_connection().await {
                Ok(accepted) => return accepted,
                Err(error) if is_caused_by_client(&error) => continue,
                Err(error) => error,
            };
            if !is_logged {
                tracing::warn!(target: "mtaio::hyper", address = %self.address, %error, "failed to accept a connection");
                is_logged = true;
            }

            // The process is most likely out of file descriptors, which handlers need too.
            let open = self.connections.len();
            soft_limit.connections = open - open.div_ceil(4).min(MAX_HEADROOM);
            soft_limit.until = self.rt.now() + HEADROOM_PERIOD;
            if !self.evict_down_to(soft_limit.connections).await {
                let _ = timeout(&self.rt, BACKOFF, self.connections.fewer_than(open)).await;
            }
        }
    }

    /// Evicts idle connections until at most `target` are open, and gives them a moment to close.
    /// Returns whether there was one to evict.
    async fn evict_down_to(&self, target: usize) -> bool {
        let open = self.connections.len();
        let evicted = (target..open).take_while(|_| self.connections.evict_longest_idle()).count();
        if evicted > 0 {
            let closed = self.connections.fewer_than(open - evicted + 1);
            let _ = timeout(&self.rt, BACKOFF, closed).await;
        }
        evicted > 0
    }

    async fn wait_for_room(&self, stop: &CancellationToken, warnings: &mut LogLimit) {
        let (limit, mut is_delayed) = (self.settings.max_connections, false);
        while self.connections.len() >= limit && !stop.is_cancelled() {
            let has_evicted = self.connections.evict_longest_idle();
            if !has_evicted && !is_delayed {
                is_delayed = true;
                self.connections.count_delayed();
            }
            if !has_evicted && warnings.admits(self.rt.now()) {
                tracing::warn!(target: "mtaio::hyper", address = %self.address, limit, "all connections are in use, so new clients have to wait");
            }
            let _ = timeout(&self.rt, BACKOFF, self.connections.fewer_than(limit)).await;
        }
    }
}

/// Keeps file descriptors free after a failed accept. Above it, new connections replace idle ones,
/// but unlike at `max_connections`, they are served even if none is idle.
struct SoftLimit {
    connections: usize,
    until: Instant,
}

/// Spawns the task that serves a connection.
type Start = dyn FnMut(&Connections, Accepted) + Send;

fn is_caused_by_client(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

async fn drain(
    rt: &impl Runtime,
    connections: &Connections,
    limit: Duration,
) -> Result<(), DrainTimeout> {
    connections.set_mode(Mode::Draining);
    if timeout(rt, limit, connections.fewer_than(1)).await.is_ok() {
        return Ok(());
    }
    let busy = connections.busy();
    connections.set_mode(Mode::Aborted);
    connections.fewer_than(1).await;
    if busy == 0 { Ok(()) } else { Err(DrainTimeout { connections: busy, limit }) }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}
