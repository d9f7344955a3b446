use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::header::CONNECTION;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use mtaio::__private::cancel_on_with_deadline;
use mtaio::{CancellationToken, ConfigError, DynRuntime, Runtime, RuntimeExt};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use crate::log;

/// Moves a server's clients to other instances before it closes its port.
///
/// A load balancer keeps sending requests for a few seconds after the shutdown signal. So once
/// `stop` is cancelled, the server keeps serving for a delay, and this layer sends clients away:
///
/// - It responds to the readiness path with 503 instead of 200.
/// - It adds `Connection: close` to HTTP/1 responses, except to those that upgrade the connection.
///   Otherwise, a client could send a request just as the server closes its idle connection.
///
/// Stop the server with [`delayed`](Self::delayed) or [`delayed_token`](Self::delayed_token), and
/// not with `stop`. A client that sends nothing during the delay never sees the header, so its next
/// request can still fail.
///
/// Make this the outermost layer, so that readiness checks bypass your authentication and limits.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use axum::Router;
/// use mtaio::ResourceScope;
/// use mtaio::error::FlattenErr;
/// use mtaio_http::server::DrainLayer;
/// use mtaio_tokio::{Tokio, shutdown_signal};
///
/// async fn serve(rt: &Tokio, router: Router) -> anyhow::Result<()> {
///     let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
///     let service = ResourceScope::new(rt).run(async |scope| -> anyhow::Result<()> {
///         scope.add_task("server", |stop| {
///             let drain = DrainLayer::new(rt, &stop, "/ready", Duration::from_secs(5));
///             let server = axum::serve(listener, router.layer(drain.clone()));
///             server.with_graceful_shutdown(drain.delayed())
///         });
///         scope.serve_until(shutdown_signal()?, Duration::from_secs(25)).await;
///         Ok(())
///     });
///     service.await.into_result().flatten_err()
/// }
/// ```
#[derive(Clone)]
#[doc(alias("graceful shutdown", "readiness", "preStop", "lame duck"))]
pub struct DrainLayer(Arc<Settings>);

struct Settings {
    rt: DynRuntime,
    stop: CancellationToken,
    path: String,
    delay: Duration,
}

/// The service of a [`DrainLayer`].
#[derive(Clone, Debug)]
pub struct DrainService<I> {
    inner: I,
    layer: DrainLayer,
}

pin_project! {
    /// The future of a [`DrainService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct DrainFuture<F> {
        // `None` for a readiness check.
        #[pin]
        response: Option<F>,
        layer: DrainLayer,
        is_http1: bool,
        is_connect: bool,
    }
}

impl DrainLayer {
    /// Creates a layer that responds to readiness checks at `path`.
    ///
    /// A check is a `GET`, `HEAD` or `OPTIONS` request, with any query. **Checks never reach your own
    /// route at this path.** If your readiness also depends on a database, keep your route at another
    /// path, point the load balancer at it, and respond with 503 once `stop` is cancelled.
    ///
    /// Set `delay` to the time that your load balancer needs to notice the shutdown. On
    /// Kubernetes, that is about 5 s.
    ///
    /// # Panics
    ///
    /// Panics if `path` is invalid. For a path from your settings, use [`try_new`](Self::try_new).
    #[track_caller]
    pub fn new<R: Runtime>(rt: &R, stop: &CancellationToken, path: &str, delay: Duration) -> Self {
        match Self::try_new(rt, stop, path, delay) {
            Ok(layer) => layer,
            Err(error) => panic!("{error}"),
        }
    }

    /// Like [`new`](Self::new), but returns an error instead of panicking.
    ///
    /// # Errors
    ///
    /// If no request could have this path: it must start with `/`, and have no query or spaces.
    pub fn try_new<R: Runtime>(
        rt: &R,
        stop: &CancellationToken,
        path: &str,
        delay: Duration,
    ) -> Result<Self, ConfigError> {
        check_path(path)?;
        let rt = DynRuntime::new(rt);
        Ok(Self(Arc::new(Settings { rt, stop: stop.clone(), path: path.to_owned(), delay })))
    }

    /// Waits for `stop`, and then for the delay. Pass it to axum's `with_graceful_shutdown`, or to
    /// tonic's `serve_with_shutdown`.
    ///
    /// The delay takes at most half of the time until the token's
    /// [deadline](CancellationToken::deadline), so that the last requests can finish. If that
    /// shortens the delay, a warning is logged.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect. A new one waits for the whole delay again.
    pub fn delayed(&self) -> impl Future<Output = ()> + Send + use<> {
        let settings = Arc::clone(&self.0);
        async move {
            settings.stop.cancelled().await;
            settings.rt.sleep(settings.allowed_delay()).await;
        }
    }

    /// Returns a token that is cancelled when [`delayed`](Self::delayed) would end, and then has
    /// the deadline of `stop`. Pass it to `mtaio-hyper`'s `Server::serve`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::{CancellationToken, Runtime};
    /// use mtaio_http::server::DrainLayer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let stop = CancellationToken::new();
    /// let drain = DrainLayer::new(&rt, &stop, "/ready", Duration::from_secs(5));
    /// // In a service: `server.serve(router.layer(drain.clone()), &drain.delayed_token())`.
    /// let close = drain.delayed_token();
    ///
    /// let start = rt.now();
    /// stop.cancel();
    /// close.cancelled().await;
    /// assert_eq!(rt.now() - start, Duration::from_secs(5));
    /// # });
    /// ```
    #[must_use]
    pub fn delayed_token(&self) -> CancellationToken {
        let delayed = self.delayed();
        let stop = self.0.stop.clone();
        let token = CancellationToken::new();
        cancel_on_with_deadline(&token, &self.0.rt, async move {
            delayed.await;
            stop.deadline()
        });
        token
    }
}

impl Settings {
    fn allowed_delay(&self) -> Duration {
        let Some(deadline) = self.stop.deadline() else { return self.delay };
        let half = deadline.saturating_duration_since(self.rt.now()) / 2;
        if half < self.delay {
            log::drain_delay_shortened(self.delay, half);
        }
        half.min(self.delay)
    }
}

fn check_path(path: &str) -> Result<(), ConfigError> {
    let is_whole = PathAndQuery::try_from(path).is_ok_and(|parsed| parsed.path() == path);
    if is_whole && path.starts_with('/') {
        return Ok(());
    }
    Err(ConfigError::new("path", format!("{path:?}"), "a path without a query, such as \"/ready\""))
}

impl<I> Layer<I> for DrainLayer {
    type Service = DrainService<I>;

    fn layer(&self, inner: I) -> DrainService<I> {
        DrainService { inner, layer: self.clone() }
    }
}

impl<I, B, R> Service<Request<B>> for DrainService<I>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = I::Error;
    type Future = DrainFuture<I::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let is_http1 = request.version() <= Version::HTTP_11;
        let is_connect = request.method() == Method::CONNECT;
        // A 200 for a `POST` would confirm work that nobody did. HAProxy checks with `OPTIONS`.
        let is_check = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS)
            && request.uri().path() == self.layer.0.path;

        let response = (!is_check).then(|| self.inner.call(request));
        DrainFuture { response, layer: self.layer.clone(), is_http1, is_connect }
    }
}

impl<F, R, E> Future for DrainFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
    R: Default,
{
    type Output = Result<Response<R>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let (mut response, is_check) = match this.response.as_pin_mut() {
            Some(response) => (ready!(response.poll(cx))?, false),
            None => (Response::default(), true),
        };
        if !this.layer.0.stop.is_cancelled() {
            return Poll::Ready(Ok(response));
        }

        if is_check {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        let status = response.status();
        let is_upgrade =
            status == StatusCode::SWITCHING_PROTOCOLS || (*this.is_connect && status.is_success());
        // HTTP/2 forbids the header. Its clients get a `GOAWAY` when the server shuts down.
        if *this.is_http1 && !is_upgrade {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Poll::Ready(Ok(response))
    }
}

impl fmt::Debug for DrainLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { stop, path, delay, .. } = &*self.0;
        f.debug_struct("DrainLayer")
            .field("path", path)
            .field("delay", delay)
            .field("is_draining", &stop.is_cancelled())
            .finish_non_exhaustive()
    }
}
