use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use mtaio::Retryable;
use mtaio::limit::AcquireError;
use mtaio::policy::PolicyError;
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use crate::headers::{GRPC_PUSHBACK, GRPC_STATUS, grpc_code, is_grpc, whole_seconds};

/// The response to a rejected request. It reveals only the status and when to retry. If a limit was reached, it also
/// has the `RateLimit` header of the [IETF
/// draft](https://datatracker.ietf.org/doc/draft-ietf-httpapi-ratelimit-headers/).
///
/// [`RejectionText`](super::RejectionText) adds a short body. To use another format such as JSON, write a layer that
/// reads the `Rejection` from the response extensions. gRPC responses don't have it.
///
/// | policy error | status |
/// | --- | --- |
/// | a limiter rejected the call | 503, or 429 with [`RejectLayer::limit_status`] |
/// | a shared limiter's server is unreachable, or a limiter's runtime has shut down | 503 |
/// | a circuit breaker is open | 503 |
/// | the call timed out | 504 |
/// | the call failed, for example because an upstream service is down | 502 |
///
/// # Examples
///
/// ```
/// use http::Response;
/// use mtaio::policy::{CircuitBreaker, Policy};
/// use mtaio_http::server::Rejection;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let breaker = CircuitBreaker::builder(&rt).build()?;
/// breaker.force_open();
/// let policy = Policy::builder(&rt).breaker(&breaker).build()?;
///
/// let error = policy.run(async |_| Ok::<_, String>(())).await.unwrap_err();
/// let response: Response<String> = Rejection::from(&error).into_response();
/// assert_eq!(response.status(), 503);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// The status.
    pub status: StatusCode,
    /// The value of `Retry-After`, which is rounded up to whole seconds. It is 1 s if a limiter can't predict when it
    /// will have room, as with a full queue.
    pub retry_after: Option<Duration>,
    is_limited: bool,
}

impl Rejection {
    /// Creates a rejection without `Retry-After`.
    pub const fn new(status: StatusCode) -> Self {
        Self { status, retry_after: None, is_limited: false }
    }

    /// Creates a rejection by a limit. An unknown delay becomes the shortest one that `Retry-After` can express.
    pub(super) fn limited(status: StatusCode, retry_after: Option<Duration>) -> Self {
        let retry_after = retry_after.or(Some(Duration::from_secs(1)));
        Self { status, retry_after, is_limited: true }
    }

    /// Converts this into an HTTP response. The body is empty unless [`RejectionText`](super::RejectionText) fills it
    /// in.
    pub fn into_response<B: Default>(self) -> Response<B> {
        self.respond(false)
    }

    pub(crate) fn respond<B: Default>(self, is_grpc: bool) -> Response<B> {
        const LIMIT: HeaderName = HeaderName::from_static("ratelimit");
        let mut response = Response::new(B::default());
        let headers = response.headers_mut();
        if let Some(after) = self.retry_after.map(whole_seconds) {
            headers.insert(RETRY_AFTER, after.into());
            let limit = HeaderValue::try_from(format!("\"default\";r=0;t={after}"));
            headers.extend(limit.ok().filter(|_| self.is_limited).map(|limit| (LIMIT, limit)));
        }
        if is_grpc {
            // gRPC uses its own status codes, inside a successful HTTP response.
            headers.insert(GRPC_STATUS, HeaderValue::from_static(grpc_code(self.status)));
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            if let Some(after) = self.retry_after {
                headers.insert(GRPC_PUSHBACK, pushback(after).into());
            }
        } else {
            *response.status_mut() = self.status;
            response.extensions_mut().insert(self);
        }
        response
    }
}

/// The delay before gRPC's built-in retries may try again, rounded up to milliseconds.
fn pushback(after: Duration) -> i32 {
    i32::try_from(after.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX)
}

impl<E> From<&PolicyError<E>> for Rejection {
    fn from(error: &PolicyError<E>) -> Self {
        match error.last() {
            PolicyError::Open(open) => Self {
                retry_after: open.retry_after(),
                ..Self::new(StatusCode::SERVICE_UNAVAILABLE)
            },
            // An outage is not the client's fault, so it must not look like an exceeded quota.
            PolicyError::Limited(
                outage @ (AcquireError::Unavailable { .. } | AcquireError::RuntimeGone),
            ) => Self {
                is_limited: false,
                ..Self::limited(StatusCode::SERVICE_UNAVAILABLE, outage.retry_after())
            },
            PolicyError::Limited(error) => {
                Self::limited(StatusCode::SERVICE_UNAVAILABLE, error.retry_after())
            }
            PolicyError::Elapsed(_) => Self::new(StatusCode::GATEWAY_TIMEOUT),
            _ => Self::new(StatusCode::BAD_GATEWAY),
        }
    }
}

/// Turns rejections by a [policy layer](mtaio::policy::tower) into responses. The inner service's own errors pass
/// through.
///
/// # Examples
///
/// ```
/// use std::convert::Infallible;
/// use http::{Request, Response};
/// use mtaio::limit::{LimiterExt, ConcurrencyLimiter, Limiter};
/// use mtaio::policy::Policy;
/// use mtaio_http::server::{RejectLayer, RejectionText};
/// use tower::{ServiceBuilder, ServiceExt};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let limit = ConcurrencyLimiter::new(&rt, 100)?.max_waiting(0);
/// let policy = Policy::builder(&rt).concurrency_limit(&limit).build()?;
/// let service = ServiceBuilder::new()
///     .layer(RejectionText) // Without it, the body of a rejection is empty.
///     .layer(RejectLayer::new())
///     .layer(policy.layer())
///     .service_fn(async |_: Request<()>| Ok::<_, Infallible>(Response::new(String::from("hello"))));
///
/// let _all = limit.try_acquire_many(100);
/// let response = service.oneshot(Request::new(())).await?;
/// assert_eq!((response.status().as_u16(), response.body().as_str()), (503, "Service Unavailable"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[doc(alias = "load shedding")]
pub struct RejectLayer {
    limit_status: Option<StatusCode>,
}

/// The service of a [`RejectLayer`].
#[derive(Clone, Copy, Debug)]
pub struct RejectService<I> {
    inner: I,
    limit_status: Option<StatusCode>,
}

pin_project! {
    /// The future of a [`RejectService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct RejectFuture<F> {
        #[pin]
        response: F,
        is_grpc: bool,
        limit_status: Option<StatusCode>,
    }
}

impl RejectLayer {
    /// Creates a layer that responds with 503 when a limiter rejects a request.
    pub const fn new() -> Self {
        Self { limit_status: None }
    }

    /// Sets the status for requests that a limiter rejects. Default: 503. Use 429 for per-client limits.
    ///
    /// Outages always get 503, such as when a shared limiter's server is unreachable.
    pub const fn limit_status(mut self, status: StatusCode) -> Self {
        self.limit_status = Some(status);
        self
    }
}

impl<I> Layer<I> for RejectLayer {
    type Service = RejectService<I>;

    fn layer(&self, inner: I) -> RejectService<I> {
        RejectService { inner, limit_status: self.limit_status }
    }
}

impl<I, B, R, E> Service<Request<B>> for RejectService<I>
where
    I: Service<Request<B>, Response = Response<R>, Error = PolicyError<E>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = E;
    type Future = RejectFuture<I::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), E>> {
        // A policy is ready when its inner service is, so only that service's errors are returned here. Any other error
        // is reported as the call's response.
        self.inner.poll_ready(cx).map(|ready| match ready.map_err(PolicyError::into_failed) {
            Err(Ok(error)) => Err(error),
            Ok(()) | Err(Err(_)) => Ok(()),
        })
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let is_grpc = is_grpc(request.method(), request.headers());
        let limit_status = self.limit_status;
        RejectFuture { response: self.inner.call(request), is_grpc, limit_status }
    }
}

impl<F, R, E> Future for RejectFuture<F>
where
    F: Future<Output = Result<Response<R>, PolicyError<E>>>,
    R: Default,
{
    type Output = Result<Response<R>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let error = match ready!(this.response.poll(cx)) {
            Ok(response) => return Poll::Ready(Ok(response)),
            Err(error) => error,
        };
        Poll::Ready(error.into_failed().map_or_else(
            |error| {
                let mut rejection = Rejection::from(&error);
                if rejection.is_limited {
                    rejection.status = this.limit_status.unwrap_or(rejection.status);
                }
                Ok(rejection.respond(*this.is_grpc))
            },
            Err,
        ))
    }
}
