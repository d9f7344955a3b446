//! `Idempotency-Key` for servers: a request that is retried with the same key runs once.

mod body;
mod claim;
mod in_flight;
mod key;
mod problem;
mod record;
mod service;
mod warnings;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use http::header::RETRY_AFTER;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use mtaio::__private::{DEFAULT_CLOSE_LIMIT, EvictionWatch};
use mtaio::cache::CacheNode;
use mtaio::scope::AsyncClose;
use mtaio::time::{Elapsed, timeout};
use mtaio::{ConfigError, DynRuntime, Runtime};
use tower_layer::Layer;

pub use self::body::IdempotencyBody;
use self::in_flight::InFlight;
pub use self::key::IdempotencyKey;
use self::record::Fingerprint;
pub use self::service::IdempotencyService;
use self::warnings::Warnings;

/// Runs a request with an `Idempotency-Key` once, and replays its response to retries.
///
/// This makes it safe for a client to resend a `POST` after losing its connection. The layer follows the
/// [IETF draft](https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/):
///
/// | if the key | the client gets |
/// | --- | --- |
/// | is new | the handler's response, which is stored |
/// | has a stored response to the same request | that response, with `Idempotent-Replayed: true` |
/// | belongs to a request that is still running | 409 with `Retry-After` |
/// | belongs to a request that ran, but whose response wasn't stored | 409 without `Retry-After` |
/// | was used with another method, path, query or body | 422 |
/// | is malformed, empty or longer than 255 characters | 400 |
/// | comes without a [user](#users) | 401 with `WWW-Authenticate: Bearer` |
/// | is new, while the node is [full or evicting keys](#storage) | 503 with `Retry-After` |
///
/// The error responses have a short `application/problem+json` body. Safe requests such as `GET`, gRPC calls and
/// requests without a key pass through unchanged. Handlers find the key in the [`IdempotencyKey`] extension.
///
/// Call [`drain`](Self::drain) when the service shuts down.
///
/// # What is stored
///
/// Only the outcome of a request is stored, so a client can correct its credentials or its request
/// and resend it with the same key. By default, that excludes every 5xx and 4xx response, except
/// for a 402, 404, 409 or 410 without `Retry-After`. [`keep_if`](Self::keep_if) replaces this rule.
///
/// `Set-Cookie` is sent with the first response only, and is never stored.
///
/// # Users
///
/// Keys are scoped by user, so nobody gets another user's response. The `user` function reads the user that your
/// authentication layer has put into the request, so this layer goes inside that one. If several
/// services share a node, prefix the user with the name of the service.
///
/// If `user` returns `None`, a request with a key gets 401, and the `tracing` feature warns once.
///
/// **If a release changes what `user` returns, a request that is retried across the deploy runs
/// twice.** [Deploying changes: Changing the user of an idempotency key] has the safe steps.
///
/// # Guests
///
/// Name a guest by its address, because a client can open any number of sessions. Give guests their
/// own layer and node, so that they can't use up the room of your customers. Guests behind one
/// address share their keys, which must therefore be random. A retry from another address runs again.
///
/// ```
/// use std::net::SocketAddr;
/// use axum::extract::ConnectInfo;
/// use axum::{Router, routing::post};
/// use http::request::Parts;
/// use mtaio::cache::MemoryNode;
/// use mtaio_http::server::{IdempotencyLayer, peer_network};
///
/// // Behind a proxy, find the address with `TrustedProxies`.
/// fn guest(request: &Parts) -> Option<String> {
///     Some(peer_network::<ConnectInfo<SocketAddr>>(request)?.to_string())
/// }
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let guests = IdempotencyLayer::new(&rt, MemoryNode::new(&rt, 16 << 20)?, guest);
/// let router: Router = Router::new().route("/guest/orders", post(async || "ordered")).layer(guests);
/// let service = router.into_make_service_with_connect_info::<SocketAddr>();
/// # let _ = service;
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
///
/// # Nested axum routers
///
/// `Router::nest` strips its prefix from the URI. With the default `axum` feature, the layer also
/// compares the path of axum 0.8's `OriginalUri`, so a key of `/payments` gets 422 at `/refunds`.
///
/// # Storage
///
/// Responses are stored in any [`CacheNode`] with an atomic [`insert_if`](CacheNode::insert_if): a
/// [`MemoryNode`](mtaio::cache::MemoryNode) for one process, or a [`RedisNode`] or [`PostgresNode`] for all instances
/// of a service. While the node is unreachable, requests with a key get 503 and the handler doesn't
/// run.
///
/// A full `MemoryNode` drops its oldest responses, but keeps their keys, so a late retry gets 409.
/// Each key takes about 250 bytes until [`keep_for`](Self::keep_for) has passed. Once a user's keys
/// take as much room as is left for further keys, that user's new keys get 503. So 64 MiB hold
/// about 130,000 keys of one user, or twice as many keys of many users. Don't let `user` return
/// anything that a client can choose freely, such as a path, or the client counts as many users.
/// Pass the node directly or in an `Arc`: behind a `CacheNode` of your own, it evicts keys too.
///
/// On Redis, set `maxmemory-policy` to `noeviction`, since a retry whose key was evicted looks like a
/// new request. Under any other policy, the `tracing` feature warns, and a key without a record gets
/// 503 while the server or one of its shards is 90 % full, or has evicted a key since the previous
/// check. Stored responses are still replayed. The layer checks every 30 s, if its user may run
/// `INFO`. A retry can still run twice between two checks, or once the server has room again.
/// While a shard of a cluster is down, each check covers only one of the others.
///
/// With the `tracing` feature, the layer warns if a call to the node fails or times out, if a
/// record can't be decoded, or if a response is too large to store. It logs at most one of these
/// warnings a minute, and they quote no user, key or body.
///
/// # Failures
///
/// | if the handler | then |
/// | --- | --- |
/// | returns an error or a status that [isn't stored](#what-is-stored), or panics | nothing is stored, and a retry runs it again. See [`keep_if`](Self::keep_if) |
/// | is running when its client disconnects | it keeps running, and a retry gets its response |
/// | hangs | retries get 409 until it ends, so give it a timeout. The `tracing` feature logs a warning after ten [leases](Self::lease) |
/// | returns a body that fails midway | a retry gets 409, and the handler doesn't run again |
/// | dies with its process | the key is released when the [lease](Self::lease) expires, and a retry runs it again |
/// | can't reach the node for a whole lease | the same, even if the handler is still running |
///
/// Since a handler can run again, it should make its changes in one transaction. If a process stalls past its lease,
/// two runs can overlap.
///
/// # Streaming responses
///
/// A `text/event-stream` response is forwarded immediately, and any other body is forwarded if it hasn't ended within
/// the lease time. Neither is stored: a retry gets 409, and the handler doesn't run again.
///
/// # Layer order
///
/// The handler runs in the request's own task, so it sees the task-locals of outer layers. If the client disconnects,
/// the handler moves to a new task, where they are gone. Put a layer inside this one if it has to last as long as the
/// handler: a concurrency limit, or a task-local that the handler reads after an `await`.
///
/// Outside this layer, [`ReceiveDeadline`](crate::ReceiveDeadline) only limits how long the client waits. Inside, it
/// cancels the handler.
///
/// # Examples
///
/// ```
/// use http::request::Parts;
/// use http::{Request, Response};
/// use http_body_util::{BodyExt, Full};
/// use mtaio::cache::MemoryNode;
/// use mtaio_http::server::IdempotencyLayer;
/// use tower::ServiceExt;
/// use tower_layer::Layer;
///
/// # type Body = Full<bytes::Bytes>;
/// #[derive(Clone)]
/// struct User(String);
///
/// fn user(request: &Parts) -> Option<String> {
///     request.extensions.get().map(|User(name)| name.clone())
/// }
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let responses = MemoryNode::new(&rt, 64 << 20)?; // 64 MiB
/// let orders = std::sync::atomic::AtomicU32::new(0);
/// # let orders = std::sync::Arc::new(orders);
/// let handler = tower::service_fn(move |_: Request<Body>| {
///     let order = orders.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1;
///     async move { Ok::<_, std::io::Error>(Response::new(Body::from(format!("order {order}")))) }
/// });
/// let service = IdempotencyLayer::new(&rt, responses, user).layer(handler);
///
/// for _ in 0..2 {
///     let request = Request::post("/orders").header("idempotency-key", "\"8e03978e\"");
///     let request = request.extension(User("ada".into())).body(Body::from("a book"))?;
///     let response = service.clone().oneshot(request).await?;
///     assert_eq!(response.into_body().collect().await?.to_bytes(), "order 1");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Deploying changes: Changing the user of an idempotency key]: ../../mtaio/guide/deploying/index.html#changing-the-user-of-an-idempotency-key
/// [`RedisNode`]: ../../mtaio_redis/struct.RedisNode.html
/// [`PostgresNode`]: ../../mtaio_postgres/struct.PostgresNode.html
#[derive(Clone)]
#[doc(alias = "Idempotency-Key")]
#[doc(alias = "deduplication")]
#[doc(alias = "exactly once")]
pub struct IdempotencyLayer(Settings);

#[derive(Clone)]
struct Settings {
    rt: DynRuntime,
    node: Arc<dyn CacheNode>,
    user: Arc<User>,
    keep_for: Duration,
    keep_if: Option<Arc<KeepIf>>,
    lease: Duration,
    max_body: usize,
    is_required: bool,
    fingerprint: Option<Arc<Identify>>,
    freed_later: Arc<AtomicUsize>,
    in_flight: Arc<InFlight>,
    warnings: Arc<Warnings>,
    eviction: Arc<EvictionWatch>,
}

type User = dyn Fn(&Parts) -> Option<String> + Send + Sync;
type Identify = dyn Fn(&Parts, &[u8]) -> Fingerprint + Send + Sync;
type KeepIf = dyn Fn(StatusCode) -> bool + Send + Sync;

impl IdempotencyLayer {
    /// Creates a layer that stores responses in `node`, with keys scoped by `user`.
    pub fn new<R, N, F>(rt: &R, node: N, user: F) -> Self
    where
        R: Runtime,
        N: CacheNode,
        F: Fn(&Parts) -> Option<String> + Send + Sync + 'static,
    {
        Self(Settings {
            rt: DynRuntime::new(rt),
            node: Arc::new(node),
            user: Arc::new(user),
            keep_for: Duration::from_hours(24),
            keep_if: None,
            lease: Duration::from_secs(30),
            max_body: 1 << 20,
            is_required: false,
            fingerprint: None,
            freed_later: Arc::default(),
            in_flight: Arc::default(),
            warnings: Arc::new(Warnings::new(DynRuntime::new(rt))),
            eviction: Arc::default(),
        })
    }

    /// Sets how long a response is stored. Default: 24 h. Document this for the users of your API.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `time` is less than a second.
    pub fn keep_for(mut self, time: Duration) -> Result<Self, ConfigError> {
        self.0.keep_for = at_least_a_second("keep_for", time)?;
        Ok(self)
    }

    /// Sets which responses are stored, by status. Default: [only outcomes](Self#what-is-stored).
    ///
    /// `is_kept` decides alone, so a 401 or 422 that it accepts is replayed too.
    ///
    /// An error or a panic in the handler counts as 500. If `is_kept` accepts 500, a retry gets 409, since there is no
    /// response to replay. So with `|_| true`, a handler that failed never runs again for the same key, unless its
    /// [lease](Self::lease) expired.
    pub fn keep_if<F>(mut self, is_kept: F) -> Self
    where
        F: Fn(StatusCode) -> bool + Send + Sync + 'static,
    {
        self.0.keep_if = Some(Arc::new(is_kept));
        self
    }

    /// Sets how long a key stays claimed after its process has died or lost its connection to the node. Default: 30 s.
    ///
    /// The lease is renewed every third of this time while the handler runs, so a key can be released after as little
    /// as two thirds of the lease. This is also the longest time that a response is buffered while its body is read.
    ///
    /// The handler's task renews the lease, so a handler that blocks its thread for that long loses the key, and a
    /// retry runs it again. Move blocking code into [`unblock`](mtaio::RuntimeExt::unblock).
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `time` is less than a second.
    pub fn lease(mut self, time: Duration) -> Result<Self, ConfigError> {
        self.0.lease = at_least_a_second("lease", time)?;
        Ok(self)
    }

    /// Sets the maximum body size in bytes, for requests with a key and for stored responses. Default: 1 MiB.
    ///
    /// A larger request gets 413. A larger response reaches the client but isn't stored: a retry gets 409, and the
    /// handler doesn't run again.
    pub const fn max_body(mut self, bytes: usize) -> Self {
        self.0.max_body = bytes;
        self
    }

    /// Rejects requests without a key with 400, except for safe requests and gRPC calls.
    pub const fn required(mut self) -> Self {
        self.0.is_required = true;
        self
    }

    /// Sets what identifies a request, besides its method and path. Reusing a key with another fingerprint gets 422.
    /// Default: the query and the body.
    ///
    /// Use it if a retry isn't identical byte for byte, like a multipart form with a new random boundary. `identify`
    /// gets the head and the whole body, and returns the query and the body to compare. Both are hashed, so they can
    /// have any length. A query of `None` is the same as an empty one.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::cache::MemoryNode;
    /// use mtaio_http::server::IdempotencyLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let user = |_: &http::request::Parts| None;
    /// let layer = IdempotencyLayer::new(&rt, MemoryNode::new(&rt, 64 << 20)?, user).fingerprint(|head, body| {
    ///     let content_type = head.headers.get("content-type").and_then(|value| value.to_str().ok());
    ///     let boundary = content_type.and_then(|value| value.split_once("boundary="));
    ///     let delimiter = boundary.map(|(_, boundary)| format!("--{}", boundary.trim_matches('"')));
    ///     let is_delimiter = |line: &[u8]| delimiter.as_ref().is_some_and(|text| line.starts_with(text.as_bytes()));
    ///
    ///     // Leave out the lines that hold the boundary.
    ///     let lines = body.split_inclusive(|&byte| byte == b'\n');
    ///     let body = lines.filter(|line| !is_delimiter(line)).flatten().copied().collect();
    ///     (head.uri.query().map(str::to_owned), body)
    /// });
    /// # let _ = layer;
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    pub fn fingerprint<F>(mut self, identify: F) -> Self
    where
        F: Fn(&Parts, &[u8]) -> (Option<String>, Vec<u8>) + Send + Sync + 'static,
    {
        self.0.fingerprint = Some(Arc::new(move |head, body| {
            let (query, body) = identify(head, body);
            let query = query.unwrap_or_default();
            Fingerprint::new(head, head.uri.path(), &[query.as_bytes(), b"\n", &body])
        }));
        self
    }

    /// Waits up to `limit` for all handlers with a key to finish, and for their responses to be stored.
    ///
    /// A server's graceful shutdown only waits for open connections. Call this method after the server has shut down.
    /// Otherwise, a handler whose client has disconnected is aborted, and runs again when the client retries. This
    /// method covers all clones of this layer and their services, and doesn't reject new requests.
    ///
    /// In a scope, [`add`](mtaio::ResourceScope::add) a clone of the layer before the server instead.
    ///
    /// # Errors
    ///
    /// [`Elapsed`] if a handler is still running after `limit`, or if the node is still unreachable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the handlers keep running.
    #[doc(alias = "graceful shutdown")]
    pub async fn drain(&self, limit: Duration) -> Result<(), Elapsed> {
        timeout(&self.0.rt, limit, self.0.in_flight.idle()).await
    }
}

/// [Waits](IdempotencyLayer::drain) for the handlers whose clients have disconnected.
impl AsyncClose for IdempotencyLayer {
    type Error = Elapsed;

    async fn close(self) -> Result<(), Elapsed> {
        self.drain(DEFAULT_CLOSE_LIMIT).await
    }

    async fn close_in(self, limit: Duration) -> Result<(), Elapsed> {
        self.drain(limit).await
    }
}

impl Settings {
    fn fingerprint(&self, head: &Parts, body: &[u8]) -> Fingerprint {
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        match &self.fingerprint {
            Some(identify) => identify(head, body),
            None => Fingerprint::new(head, target, &[body]),
        }
    }

    fn keeps(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        match &self.keep_if {
            Some(is_kept) => is_kept(status),
            None => is_outcome(status, headers),
        }
    }
}

/// Whether a retry would end the same way, even if the client waits or corrects its request.
fn is_outcome(status: StatusCode, headers: &HeaderMap) -> bool {
    match status.as_u16() {
        402 | 404 | 409 | 410 => !headers.contains_key(RETRY_AFTER),
        _ => !status.is_client_error() && !status.is_server_error(),
    }
}

fn at_least_a_second(field: &'static str, time: Duration) -> Result<Duration, ConfigError> {
    if time < Duration::from_secs(1) {
        return Err(ConfigError::new(field, format!("{time:?}"), "1 s or more"));
    }
    Ok(time)
}

impl<I> Layer<I> for IdempotencyLayer {
    type Service = IdempotencyService<I>;

    fn layer(&self, inner: I) -> IdempotencyService<I> {
        IdempotencyService::new(inner, self.0.clone())
    }
}

impl fmt::Debug for IdempotencyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { keep_for, lease, max_body, is_required, .. } = &self.0;
        f.debug_struct("IdempotencyLayer")
            .field("keep_for", keep_for)
            .field("lease", lease)
            .field("max_body", max_body)
            .field("is_required", is_required)
            .finish_non_exhaustive()
    }
}
