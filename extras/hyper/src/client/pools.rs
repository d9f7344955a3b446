use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use http::{Request, Response};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use mtaio::__private::http::Delivery;
use mtaio_runtime::Network;
use parking_lot::Mutex;
use tower_service::Service;

use super::connector::{Dialer, Route};
use super::origin::Origin;
use super::pool::Pool;
use super::protocol::Protocol;
use super::stall::Stall;
use super::watch::Watch;
use super::{ClientBuilder, RequestError};
use crate::BoxError;
use crate::http2::Http2Settings;
use crate::rt::{Executor, Timer};

/// An HTTP/1.1 and HTTP/2 client with a connection pool, on any [`Network`]. Clones share the pool.
///
/// An `https` URL negotiates the protocol, but a request with an `Upgrade` header uses HTTP/1.1. An `http` URL uses
/// HTTP/1.1, unless the request's version is [`HTTP_2`](http::Version::HTTP_2), as it is in tonic's generated clients.
///
/// The client has no request timeout and no retries: wrap it in [`mtaio_http::ClientLayer`] for those. It doesn't
/// follow redirects, and uses a proxy only through [`ClientBuilder::connector`].
///
/// To test your own server, use the client without that layer. The layer would retry a 503, and
/// then open its circuit breaker.
///
/// # Examples
///
/// ```
/// use http::Request;
/// use http_body_util::BodyExt;
/// use mtaio_hyper::Client;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let rt = mtaio_sim::net::Net::new(&rt).host("stock");
/// # let app = axum::Router::new().route("/items/7", axum::routing::get(async || "12 left"));
/// # let stop = mtaio::CancellationToken::new();
/// # let server = mtaio_hyper::Server::bind(&rt, "0.0.0.0:80")?;
/// # let _serving = mtaio::RuntimeExt::spawn(&rt, server.serve(app, &stop));
/// let client = Client::new(&rt);
/// let request = Request::get("http://stock/items/7").body(String::new())?;
/// let response = client.send(request).await?;
///
/// // An error status is not an `Err`, so check it.
/// assert_eq!(response.status(), 200);
/// assert_eq!(response.collect().await?.to_bytes(), "12 left");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [`mtaio_http::ClientLayer`]: ../mtaio_http/struct.ClientLayer.html
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    builder: legacy::Builder,
    dialer: Arc<Dialer>,
    max_hosts: usize,
    reuses_connections: bool,
    pools: Mutex<Pools>,
}

/// One pool per host. A single pool would close its connections in `HashMap` order, which a simulation can't
/// reproduce, and would have no limit on hosts.
#[derive(Default)]
struct Pools {
    by_key: BTreeMap<Key, Entry>,
    requests: u64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    origin: Origin,
    protocol: Protocol,
}

struct Entry {
    pool: Arc<Pool>,
    /// The value of `Pools::requests` at the latest request.
    last_used: u64,
}

impl Client {
    /// Creates a client with the default settings.
    pub fn new<N: Network>(rt: &N) -> Self {
        Self::with_settings(rt, &Self::builder())
    }

    /// Returns a builder, to change timeouts, pool sizes or the trusted certificates.
    pub const fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    pub(super) fn with_settings(rt: &impl Network, settings: &ClientBuilder) -> Self {
        let mut builder = legacy::Client::builder(Executor::new(rt));
        builder
            .timer(Timer::new(rt))
            .pool_timer(Timer::new(rt))
            .pool_idle_timeout(settings.idle_timeout)
            .pool_max_idle_per_host(settings.max_idle_per_host)
            .http2_keep_alive_interval(settings.http2.ping_interval)
            .http2_keep_alive_timeout(Http2Settings::NO_PING_TIMEOUT)
            .http2_initial_stream_window_size(settings.http2.stream_window)
            .http2_initial_connection_window_size(settings.http2.connection_window);
        Self(Arc::new(Shared {
            builder,
            dialer: Arc::new(Dialer::new(rt, settings)),
            max_hosts: settings.max_hosts,
            reuses_connections: settings.max_idle_per_host > 0,
            pools: Mutex::default(),
        }))
    }

    /// Sends a request, and returns the response as soon as its headers have arrived. Both bodies are streamed.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use http::Request;
    /// use mtaio::time::timeout;
    /// use mtaio_hyper::Client;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let net = mtaio_sim::net::Net::new(&rt);
    /// # let _orders = net.host("orders");
    /// # let rt = net.host("shop");
    /// let client = Client::new(&rt);
    /// let request = Request::post("http://orders/").body("2 lamps".to_owned())?;
    /// let result = timeout(&rt, Duration::from_secs(5), client.send(request)).await?;
    ///
    /// // The connection was refused, so even a `POST` is safe to retry.
    /// assert!(result.is_err_and(|error| error.is_unsent()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`RequestError`] if the URL is invalid, no connection can be opened, or the connection fails.
    ///
    /// In a graceful shutdown, an HTTP/2 server sends two `GOAWAY` frames, and the first one declines
    /// no requests. A request that is waiting at the server's stream limit fails on that frame. It
    /// may have been sent by then, so it doesn't count as unsent, and a `POST` is not resent.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the request, which the server may already have received.
    /// After a network outage, it can even arrive later, because the operating system resends it.
    /// A request that is dropped while it waits for a connection is never sent.
    pub fn send<B>(&self, request: Request<B>) -> ResponseFuture
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let (mut watch, request) = Watch::begin(request);
        let origin = match Origin::of(request.uri()) {
            Ok(origin) => origin,
            Err(error) => return ResponseFuture(Box::pin(ready(Err(error))), watch),
        };
        let protocol = Protocol::of(&request);
        let pool = self.0.pool(origin, protocol);
        let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        let has_layer = watch.delivery().is_some();

        // Other requests don't pay for a timer and a view of their connection.
        let failover = watch.delivery().and_then(Delivery::take_failover);
        let may_stall = failover.is_some() || !pool.route().is_connected.load(Ordering::Relaxed);
        if !(may_stall && self.0.dialer.has_default_timeout()) {
            let response = async move { pool.send(request, has_layer).await };
            return ResponseFuture(Box::pin(response), watch);
        }

        let stall =
            Stall::new(watch.capture(&mut request), failover.zip(watch.delivery().cloned()));
        let shared = Arc::clone(&self.0);
        let response = async move {
            let pool_of = |origin| shared.pool(origin, protocol);
            stall.watch(pool.send(request, has_layer), pool.route(), pool_of).await
        };
        ResponseFuture(Box::pin(response), watch)
    }
}

impl Shared {
    fn pool(&self, origin: Origin, protocol: Protocol) -> Arc<Pool> {
        let key = &Key { protocol: protocol.at(&origin), origin };
        let mut pools = self.pools.lock();
        pools.requests += 1;
        let last_used = pools.requests;
        if let Some(entry) = pools.by_key.get_mut(key).filter(|entry| !entry.pool.is_suspect()) {
            entry.last_used = last_used;
            return Arc::clone(&entry.pool);
        }
        let is_full = pools.by_key.len() >= self.max_hosts;
        let evicted = match pools.by_key.remove(key) {
            None if is_full => pools.remove_least_recently_used(),
            suspect => suspect,
        };
        let route = Route::new(&self.dialer, key.origin.clone(), key.protocol);
        let is_http2_only = key.protocol == Protocol::Http2;
        let shares_connect = is_http2_only && self.reuses_connections;
        let mut builder = self.builder.clone();
        let pool = Arc::new(Pool::new(builder.http2_only(is_http2_only), route, shares_connect));
        pools.by_key.insert(key.clone(), Entry { pool: Arc::clone(&pool), last_used });
        // Dropping a pool wakes the tasks of its connections.
        drop(pools);
        drop(evicted);
        pool
    }
}

impl Pools {
    fn remove_least_recently_used(&mut self) -> Option<Entry> {
        let (key, _) = self.by_key.iter().min_by_key(|(_, entry)| entry.last_used)?;
        self.by_key.remove(&key.clone())
    }
}

impl<B> Service<Request<B>> for Client
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Incoming>;
    type Error = RequestError;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> ResponseFuture {
        self.send(request)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// The future returned by [`Client::send`].
#[must_use = "a request is not sent unless its future is awaited"]
pub struct ResponseFuture(BoxFuture<'static, Result<Response<Incoming>, RequestError>>, Watch);

impl Future for ResponseFuture {
    type Output = Result<Response<Incoming>, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx).map_err(|error| self.1.fail(error))
    }
}

impl fmt::Debug for ResponseFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseFuture").finish_non_exhaustive()
    }
}
