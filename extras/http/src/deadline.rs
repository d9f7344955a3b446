//! Deadline propagation: a service with 200 ms left passes that limit on to the services it calls.
//!
//! On a server, [`ReceiveDeadline`] runs each request under a [`Deadline`], which everything that the handler calls
//! inherits. On a client, [`SendDeadline`] writes the remaining time into each request.
//!
//! ```
//! use std::time::Duration;
//! use http::{Request, Response};
//! use mtaio_http::{ReceiveDeadline, SendDeadline};
//! use tower::ServiceExt;
//! use tower_layer::Layer;
//!
//! # mtaio_sim::Sim::run(0, |rt| async move {
//! let backend = tower::service_fn(async |request: Request<()>| {
//!     Ok::<_, std::io::Error>(Response::new(request.headers()["x-request-timeout-ms"].clone()))
//! });
//! let client = SendDeadline::new(&rt).layer(backend);
//! let handler = tower::service_fn(move |_: Request<()>| {
//!     let call = client.clone().oneshot(Request::new(()));
//!     async { Ok::<_, std::io::Error>(Response::new(call.await?.status().to_string())) }
//! });
//! let server = ReceiveDeadline::new(&rt, Duration::from_secs(5))?.trust_callers().layer(handler);
//!
//! let request = Request::get("/").header("x-request-timeout-ms", "200").body(())?;
//! assert_eq!(server.oneshot(request).await?.status(), 200);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! Both use `grpc-timeout` for gRPC, and a header in milliseconds for other requests. The header holds a duration, so
//! the hosts' clocks don't have to agree. A server has to say whether it trusts that header:
//! call [`ignore_callers`](ReceiveDeadline::ignore_callers) on a public port, and
//! [`trust_callers`](ReceiveDeadline::trust_callers) between your own services.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use mtaio::time::{Deadline, WithDeadline};
use mtaio::{Ambient, ConfigError, DynRuntime, Runtime};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use crate::headers::{
    GRPC_TIMEOUT, grpc_timeout, is_grpc, parse_grpc_timeout, parse_millis, status_of,
};
use crate::server::Rejection;

const HEADER: HeaderName = HeaderName::from_static("x-request-timeout-ms");

/// What [`ReceiveDeadline::ignore_callers`] removes. The next service, or a proxy in front of it,
/// may read these headers even if this service doesn't.
const TIMEOUT_HEADERS: [HeaderName; 11] = [
    HEADER,
    GRPC_TIMEOUT,
    HeaderName::from_static("x-envoy-expected-rq-timeout-ms"),
    HeaderName::from_static("x-envoy-upstream-rq-timeout-ms"),
    HeaderName::from_static("x-envoy-upstream-rq-per-try-timeout-ms"),
    HeaderName::from_static("x-envoy-upstream-stream-duration-ms"),
    HeaderName::from_static("connect-timeout-ms"),
    HeaderName::from_static("l5d-timeout"),
    HeaderName::from_static("l5d-response-timeout"),
    HeaderName::from_static("l5d-retry-timeout"),
    HeaderName::from_static("l5d-ctx-deadline"),
];

/// Writes the time remaining until the inherited [`Deadline`] into each request.
///
/// Requests without a deadline are unchanged, and so are those whose header already has a shorter time.
///
/// Under a policy, this is the time remaining for all attempts. The per-attempt timeout isn't a deadline, so it isn't
/// sent.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use http::{Request, Response};
/// use mtaio::time::Deadline;
/// use mtaio_http::SendDeadline;
/// use tower::{Layer, ServiceExt};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let backend = tower::service_fn(async |request: Request<()>| {
///     assert_eq!(request.headers()["x-request-timeout-ms"], "200");
///     Response::builder().body(())
/// });
/// let client = SendDeadline::new(&rt).layer(backend);
///
/// let deadline = Deadline::after(&rt, Duration::from_millis(200));
/// deadline.run(&rt, client.oneshot(Request::new(()))).await??;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "deadline propagation")]
#[doc(alias = "grpc-timeout")]
pub struct SendDeadline {
    rt: DynRuntime,
    header: HeaderName,
}

/// Runs each request under a deadline: the caller's remaining time or the server's limit, whichever is shorter.
///
/// At the deadline it drops the handler and responds with 504, or `DEADLINE_EXCEEDED` for gRPC. Whatever the handler is
/// waiting for times out at the same moment. If the handler turns that timeout into another server error, such as 500
/// or `INTERNAL`, the client still gets 504.
///
/// It becomes a layer once you call [`ignore_callers`](Self::ignore_callers), on a public port, or
/// [`trust_callers`](Self::trust_callers), between your own services.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use http::Request;
/// use mtaio_http::ReceiveDeadline;
/// use tower::{Layer, ServiceExt};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let search = tower::service_fn(async |_: Request<()>| {
/// #     mtaio::RuntimeExt::sleep(&rt, Duration::from_secs(1)).await;
/// #     http::Response::builder().body(())
/// # });
/// let server = ReceiveDeadline::new(&rt, Duration::from_secs(5))?.trust_callers().layer(search);
///
/// // A search takes a second, but this caller has only 200 ms left.
/// let request = Request::get("/").header("x-request-timeout-ms", "200").body(())?;
/// assert_eq!(server.oneshot(request).await?.status(), 504);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "deadline propagation")]
#[doc(alias = "grpc-timeout")]
pub struct ReceiveDeadline<C = Decided> {
    settings: ReceiveSettings,
    choice: PhantomData<C>,
}

#[derive(Clone, Debug)]
struct ReceiveSettings {
    rt: DynRuntime,
    limit: Duration,
    header: HeaderName,
    ignores_callers: bool,
}

/// Marks a [`ReceiveDeadline`] that doesn't know yet whether to trust its callers.
#[derive(Clone, Copy, Debug)]
pub enum Undecided {}

/// Marks a [`ReceiveDeadline`] that knows whether to trust its callers.
#[derive(Clone, Copy, Debug)]
pub enum Decided {}

/// Exists for its error message.
#[diagnostic::on_unimplemented(
    message = "this `ReceiveDeadline` doesn't say whether it trusts its callers' deadlines",
    label = "add `.ignore_callers()` on a public port, or `.trust_callers()` between your own services"
)]
#[doc(hidden)]
pub trait IsDecided {}

#[diagnostic::do_not_recommend]
impl IsDecided for Decided {}

impl SendDeadline {
    /// Creates a layer that writes the `x-request-timeout-ms` header.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        Self { rt: DynRuntime::new(rt), header: HEADER }
    }

    /// Sets the header name. Its value is in milliseconds, and is at least 1.
    ///
    /// Envoy reads its timeout from `x-envoy-upstream-rq-timeout-ms`, and passes it upstream in
    /// `x-envoy-expected-rq-timeout-ms`. Use the first here and the second in [`ReceiveDeadline`].
    #[doc(alias = "envoy")]
    pub fn header(mut self, name: HeaderName) -> Self {
        self.header = name;
        self
    }

    fn write<B>(&self, request: &mut Request<B>) {
        let Some(deadline) = Deadline::current() else { return };
        let left = deadline.remaining(&self.rt);
        let is_grpc = is_grpc(request.method(), request.headers());
        let headers = request.headers_mut();
        let (header, value) = if is_grpc {
            (&GRPC_TIMEOUT, grpc_timeout(left))
        } else {
            // Some proxies treat 0 as no limit.
            let millis = u64::try_from(left.as_millis().max(1));
            (&self.header, millis.ok().map(HeaderValue::from))
        };
        if let Some(value) = value
            && asked(headers, &self.header, is_grpc).is_none_or(|asked| asked > left)
        {
            headers.insert(header, value);
        }
    }
}

impl ReceiveDeadline<Undecided> {
    /// Gives each request at most `limit`. Call [`ignore_callers`](Self::ignore_callers) or
    /// [`trust_callers`](Self::trust_callers) next.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `limit` is zero.
    pub fn new<R: Runtime>(rt: &R, limit: Duration) -> Result<Self, ConfigError> {
        if limit.is_zero() {
            return Err(ConfigError::new("limit", "0ns", "more than zero"));
        }

        let rt = DynRuntime::new(rt);
        let settings = ReceiveSettings { rt, limit, header: HEADER, ignores_callers: true };
        Ok(Self { settings, choice: PhantomData })
    }

    /// Lets a caller shorten the limit with `x-request-timeout-ms` or `grpc-timeout`. Malformed
    /// values are ignored.
    ///
    /// Use this only if all callers are your own services. A caller's deadlines can be too short for
    /// your dependencies. They then respond with 504, which opens their circuit breakers for all callers.
    pub fn trust_callers(self) -> ReceiveDeadline {
        let settings = ReceiveSettings { ignores_callers: false, ..self.settings };
        ReceiveDeadline { settings, choice: PhantomData }
    }

    /// Gives each request the whole limit, whatever its caller asks for. Use this on a public port.
    ///
    /// **Set this on the outermost `ReceiveDeadline`**, since an inner layer can't extend a deadline.
    ///
    /// The layer also removes `x-request-timeout-ms`, `grpc-timeout`, `connect-timeout-ms`, the timeout
    /// headers of Envoy and Linkerd, and your own [`header`](Self::header) from the request. So a handler
    /// that forwards its headers doesn't pass them on.
    ///
    /// A caller can still cancel its request by disconnecting. tonic's `Server`
    /// reads `grpc-timeout` before any layer, and cancels the request at that time in the same way.
    ///
    /// # Limitations
    ///
    /// - A cancelled call doesn't count as a failure. So if all callers disconnect before the
    ///   limit, only [`max_silence`](crate::ClientLayer::max_silence) notices that a dependency
    ///   hangs.
    /// - A caller that sends a short deadline and stays connected causes real load. Keep
    ///   limiting each client with [`LimitLayer`](crate::server::LimitLayer).
    /// - The limit includes the time in which your handler reads the request's body. So a client
    ///   that sends its body late still leaves your dependencies little time. To prevent that, buffer
    ///   bodies in a proxy or an outer layer, with limits on their size and time.
    /// - A route that runs longer than the limit can still open a breaker, and so can an internal
    ///   caller with a short deadline. Give such calls their own
    ///   [`ClientLayer`](crate::ClientLayer).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use http::Request;
    /// use mtaio_http::ReceiveDeadline;
    /// use tower::{Layer, ServiceExt};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let search = tower::service_fn(async |_: Request<()>| {
    /// #     mtaio::RuntimeExt::sleep(&rt, Duration::from_secs(1)).await;
    /// #     http::Response::builder().body(())
    /// # });
    /// let server = ReceiveDeadline::new(&rt, Duration::from_secs(5))?.ignore_callers().layer(search);
    ///
    /// // A search takes a second, and this caller can't shorten its time.
    /// let request = Request::get("/").header("x-request-timeout-ms", "200").body(())?;
    /// assert_eq!(server.oneshot(request).await?.status(), 200);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "untrusted")]
    pub fn ignore_callers(self) -> ReceiveDeadline {
        ReceiveDeadline { settings: self.settings, choice: PhantomData }
    }
}

impl<C> ReceiveDeadline<C> {
    /// Sets the header name. See [`SendDeadline::header`].
    pub fn header(mut self, name: HeaderName) -> Self {
        self.settings.header = name;
        self
    }
}

/// How long the caller will wait. `header` is only read for requests other than gRPC.
fn asked(headers: &HeaderMap, header: &HeaderName, is_grpc: bool) -> Option<Duration> {
    if is_grpc {
        return parse_grpc_timeout(headers.get(GRPC_TIMEOUT)?);
    }
    let asked = parse_millis(headers.get(header)?)?;
    // Envoy uses 0 to mean no limit.
    let is_endless = asked.is_zero() && header.as_str().starts_with("x-envoy-");
    (!is_endless).then_some(asked)
}

/// The service of a [`SendDeadline`] layer.
#[derive(Clone, Debug)]
pub struct SendDeadlineService<I> {
    inner: I,
    settings: SendDeadline,
}

/// The service of a [`ReceiveDeadline`] layer.
#[derive(Clone, Debug)]
pub struct ReceiveDeadlineService<I> {
    inner: I,
    /// Shared, since servers clone their services for each request.
    settings: Arc<ReceiveSettings>,
}

pin_project! {
    /// The future of a [`ReceiveDeadlineService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct ReceiveDeadlineFuture<F> {
        #[pin]
        response: WithDeadline<'static, F, DynRuntime>,
        is_grpc: bool,
        deadline: Deadline,
        settings: Arc<ReceiveSettings>,
    }
}

impl<I> Layer<I> for SendDeadline {
    type Service = SendDeadlineService<I>;

    fn layer(&self, inner: I) -> SendDeadlineService<I> {
        SendDeadlineService { inner, settings: self.clone() }
    }
}

impl<I, C: IsDecided> Layer<I> for ReceiveDeadline<C> {
    type Service = ReceiveDeadlineService<I>;

    fn layer(&self, inner: I) -> ReceiveDeadlineService<I> {
        ReceiveDeadlineService { inner, settings: Arc::new(self.settings.clone()) }
    }
}

impl<I: Service<Request<B>>, B> Service<Request<B>> for SendDeadlineService<I> {
    type Response = I::Response;
    type Error = I::Error;
    type Future = I::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> I::Future {
        self.settings.write(&mut request);
        self.inner.call(request)
    }
}

impl<I, B, R> Service<Request<B>> for ReceiveDeadlineService<I>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = I::Error;
    type Future = ReceiveDeadlineFuture<I::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let ReceiveSettings { rt, limit, header, ignores_callers } = &*self.settings;
        if *ignores_callers {
            request.headers_mut().remove(header);
            for name in TIMEOUT_HEADERS {
                request.headers_mut().remove(name);
            }
        }

        let is_grpc = is_grpc(request.method(), request.headers());
        let asked = asked(request.headers(), header, is_grpc);
        let limit = asked.map_or(*limit, |asked| asked.min(*limit));
        let deadline = Deadline::after(rt, limit).named("request");
        let ambient = Ambient::current().with_named_deadline(deadline.instant(), deadline.name());
        let response = ambient.enter(|| self.inner.call(request));
        let response = deadline.run(rt, response).into_owned();
        ReceiveDeadlineFuture { response, is_grpc, deadline, settings: Arc::clone(&self.settings) }
    }
}

impl<F, R, E> Future for ReceiveDeadlineFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
    R: Default,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let late = || Rejection::new(StatusCode::GATEWAY_TIMEOUT).respond(*this.is_grpc);
        let response = match ready!(this.response.poll(cx)) {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Poll::Ready(Err(error)),
            Err(_) => return Poll::Ready(Ok(late())),
        };
        let is_other_failure = is_other_failure(status_of(&response));
        if is_other_failure && this.deadline.has_passed(&this.settings.rt) {
            return Poll::Ready(Ok(late()));
        }
        Poll::Ready(Ok(response))
    }
}

/// Whether a response with this status, returned at the deadline, masks the timeout. gRPC's `CANCELLED` maps to 499.
fn is_other_failure(status: StatusCode) -> bool {
    status != StatusCode::GATEWAY_TIMEOUT && (status.is_server_error() || status.as_u16() == 499)
}
