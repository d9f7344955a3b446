use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use mtaio::cache::KeyedState;
use mtaio::keyed::PerKey;
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, OwnedPermit, Rate, RateSettings};
use mtaio::{ConfigError, Retryable, Runtime};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::reject::Rejection;
use crate::CoveredBody;
use crate::headers::is_grpc;

/// Limits requests per client, tenant or path.
///
/// The `key` function reads a key from the request head, and requests with the same key share a limit. A request over
/// the limit immediately gets 429, with `Retry-After` and the `RateLimit` and `RateLimit-Policy` headers of the [IETF
/// draft](https://datatracker.ietf.org/doc/draft-ietf-httpapi-ratelimit-headers/). Wrap this layer in
/// [`RejectionText`](super::RejectionText) to add a short body.
///
/// [`rate`](Self::rate) and [`concurrency`](Self::concurrency) store only a secretly seeded 64-bit
/// hash of each key, so a long key costs no more memory than a short one. A key's `Hash` impl must
/// therefore cover all that tells it from other keys, as a derived one does.
///
/// # Examples
///
/// Limiting each client of an axum server by address:
///
/// ```
/// use std::net::{IpAddr, SocketAddr};
/// use http::request::Parts;
/// use http::{Request, Response};
/// use mtaio::limit::Rate;
/// use mtaio_http::server::{LimitLayer, TrustedProxies, client_network};
/// use tower::ServiceExt;
/// use tower_layer::Layer;
/// # #[derive(Clone)] struct ConnectInfo<T>(T);
/// # mtaio_sim::Sim::run(0, |rt| async move {
///
/// let proxies = TrustedProxies::new(["10.0.0.0/8"])?;
/// let client = move |request: &Parts| {
///     let peer = request.extensions.get::<ConnectInfo<SocketAddr>>()?.0.ip();
///     Some(client_network(proxies.client(peer, &request.headers)))
/// };
/// let limit = LimitLayer::rate(&rt, Rate::per_second(10)?, 20, client)?;
/// # let service = tower::service_fn(async |_: Request<()>| Ok::<_, std::io::Error>(Response::new(())));
/// # assert_eq!(limit.layer(service).oneshot(Request::new(())).await?.status(), 200);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "RateLimit")]
#[doc(alias = "throttle")]
#[doc(alias = "bulkhead")]
#[derive(Clone)]
pub struct LimitLayer<const COVERS_BODIES: bool = false>(Arc<Admit>);

/// Decides from the request head whether to admit a request. Returns a permit if concurrency is limited.
type Admit = dyn Fn(&Parts) -> Result<Option<OwnedPermit>, Refused> + Send + Sync;

/// When the client may retry, if known, and the value of `RateLimit-Policy`.
type Refused = (Option<Duration>, String);

/// The service of a [`LimitLayer`].
#[derive(Clone)]
pub struct LimitService<I, const COVERS_BODIES: bool = false> {
    inner: I,
    admit: Arc<Admit>,
}

pin_project! {
    /// The future of a [`LimitService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct LimitFuture<F, R> {
        // `None` if the request was rejected.
        #[pin]
        response: Option<F>,
        permit: Option<OwnedPermit>,
        // Boxed, since a response is large and a rejection rare.
        rejection: Option<Box<Response<R>>>,
    }
}

impl LimitLayer {
    /// Limits each key to `rate`, with bursts of up to `burst` requests.
    ///
    /// # Examples
    ///
    /// ```
    /// use http::Request;
    /// use http::request::Parts;
    /// use mtaio::limit::Rate;
    /// use mtaio_http::server::LimitLayer;
    /// use tower::{Layer, ServiceExt};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let app = tower::service_fn(async |_: Request<()>| http::Response::builder().body(()));
    /// let path = |request: &Parts| request.uri.path().to_owned();
    /// let server = LimitLayer::rate(&rt, Rate::per_minute(1)?, 1, path)?.layer(app);
    ///
    /// for (path, status) in [("/export", 200), ("/export", 429), ("/import", 200)] {
    ///     let response = server.clone().oneshot(Request::post(path).body(())?).await?;
    ///     assert_eq!(response.status(), status);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `burst` is zero, or would take more than 100 years to refill.
    pub fn rate<R, K, F>(rt: &R, rate: Rate, burst: u32, key: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        K: Hash + 'static,
        F: Fn(&Parts) -> K + Send + Sync + 'static,
    {
        Ok(Self::with_limiter(&KeyedRateLimiter::new(rt, rate, burst)?, hashed(rt, key)))
    }

    /// Limits each key with `limiter`, which you can share, monitor and [reconfigure](KeyedRateLimiter::apply) while it
    /// is in use.
    ///
    /// The limiter's key type is what `key` returns: `Option<IpAddr>` in the example above.
    pub fn with_limiter<K, F>(limiter: &KeyedRateLimiter<K>, key: F) -> Self
    where
        K: Hash + Eq + Clone + Send + Sync + 'static,
        F: Fn(&Parts) -> K + Send + Sync + 'static,
    {
        let limiter = limiter.clone();
        Self(Arc::new(move |head| match limiter.try_acquire(&key(head)) {
            Ok(()) => Ok(None),
            Err(error) => Err((error.retry_after(), rate_policy(limiter.settings()))),
        }))
    }

    /// Limits each key to `limit` concurrent requests. A request counts until its response head is ready, or until its
    /// body ends with [`cover_bodies`](Self::cover_bodies). All keys beyond the first 10,000 share one limit.
    ///
    /// There is no way to know when a request will finish, so rejections have `Retry-After: 1`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` is zero.
    pub fn concurrency<R, K, F>(rt: &R, limit: u32, key: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        K: Hash + 'static,
        F: Fn(&Parts) -> K + Send + Sync + 'static,
    {
        let limits =
            PerKey::builder(rt).build(move |rt, _key| ConcurrencyLimiter::new(rt, limit))?;
        let key = hashed(rt, key);
        let policy = format!("\"default\";q={limit};qu=\"concurrent-requests\"");
        Ok(Self(Arc::new(move |head| {
            let limiter = limits.get(&key(head)).ok();
            let permit = limiter.and_then(|limiter| limiter.try_acquire_owned().ok());
            permit.map(Some).ok_or_else(|| (None, policy.clone()))
        })))
    }

    /// Counts a request against the [concurrency limit](Self::concurrency) until its response body ends, fails or is
    /// dropped, which limits open streams and downloads. Default: until the response head is ready.
    ///
    /// The response body becomes a [`CoveredBody`]. A rate limit is unaffected.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_http::server::LimitLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let streams = LimitLayer::concurrency(&rt, 1_000, |_| "all clients")?.cover_bodies();
    /// let router: axum::Router = axum::Router::new().layer(streams);
    /// # let _ = router;
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "server-sent events")]
    #[must_use]
    pub fn cover_bodies(self) -> LimitLayer<true> {
        LimitLayer(self.0)
    }
}

/// Replaces a key with its hash. Even a short header value can keep a connection's buffer alive.
fn hashed<R, K, F>(rt: &R, key: F) -> impl Fn(&Parts) -> u64 + use<R, K, F>
where
    R: Runtime,
    K: Hash,
    F: Fn(&Parts) -> K,
{
    let hasher = KeyedState::new(rt);
    move |head| hasher.hash_one(key(head))
}

/// The value of `RateLimit-Policy`. The window is the burst's refill time in whole seconds, and the quota is the number
/// of requests in that window.
fn rate_policy(RateSettings { rate, burst }: RateSettings) -> String {
    /// Larger than the rounding error of converting a rate, but smaller than one request.
    const ROUNDING: f64 = 1e-6;
    let rate = rate.to_hertz();
    let window = (f64::from(burst) / rate - ROUNDING).ceil().max(1.0);
    let quota = (window * rate + ROUNDING).floor();
    format!("\"default\";q={quota};w={window}")
}

impl<I, const COVERS_BODIES: bool> Layer<I> for LimitLayer<COVERS_BODIES> {
    type Service = LimitService<I, COVERS_BODIES>;

    fn layer(&self, inner: I) -> Self::Service {
        LimitService { inner, admit: Arc::clone(&self.0) }
    }
}

impl<I, B, R> Service<Request<B>> for LimitService<I>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = I::Error;
    type Future = LimitFuture<I::Future, R>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.start(request)
    }
}

impl<I, B, R> Service<Request<B>> for LimitService<I, true>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Body + Default,
{
    type Response = Response<CoveredBody<R>>;
    type Error = I::Error;
    type Future = CoveredFuture<I::Future, R>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut response = self.start(request);
        CoveredFuture { permit: response.permit.take(), response }
    }
}

impl<I, const COVERS_BODIES: bool> LimitService<I, COVERS_BODIES> {
    fn start<B, R: Default>(&mut self, request: Request<B>) -> LimitFuture<I::Future, R>
    where
        I: Service<Request<B>>,
    {
        let (head, body) = request.into_parts();
        match (self.admit)(&head) {
            Ok(permit) => {
                let response = self.inner.call(Request::from_parts(head, body));
                LimitFuture { response: Some(response), permit, rejection: None }
            }
            Err((retry_after, policy)) => {
                const POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
                let rejection = Rejection::limited(StatusCode::TOO_MANY_REQUESTS, retry_after);
                let mut rejection = rejection.respond(is_grpc(&head.method, &head.headers));
                let policy = HeaderValue::try_from(policy).ok();
                rejection.headers_mut().extend(policy.map(|policy| (POLICY, policy)));
                LimitFuture { response: None, permit: None, rejection: Some(Box::new(rejection)) }
            }
        }
    }
}

impl<F, R, E> Future for LimitFuture<F, R>
where
    F: Future<Output = Result<Response<R>, E>>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let Some(response) = this.response.as_pin_mut() else {
            let rejection = this.rejection.take();
            return rejection.map_or(Poll::Pending, |rejection| Poll::Ready(Ok(*rejection)));
        };
        let result = ready!(response.poll(cx));
        *this.permit = None;
        Poll::Ready(result)
    }
}

pin_project! {
    /// The future of a [`LimitService`] that [covers bodies](LimitLayer::cover_bodies).
    #[must_use = "futures do nothing unless polled"]
    pub struct CoveredFuture<F, R> {
        #[pin]
        response: LimitFuture<F, R>,
        permit: Option<OwnedPermit>,
    }
}

impl<F, R: Body, E> Future for CoveredFuture<F, R>
where
    F: Future<Output = Result<Response<R>, E>>,
{
    type Output = Result<Response<CoveredBody<R>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let (result, permit) = (ready!(this.response.poll(cx)), this.permit.take());
        Poll::Ready(Ok(result?.map(|body| CoveredBody::with_permit(body, permit))))
    }
}

impl<const COVERS_BODIES: bool> fmt::Debug for LimitLayer<COVERS_BODIES> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LimitLayer").finish_non_exhaustive()
    }
}
