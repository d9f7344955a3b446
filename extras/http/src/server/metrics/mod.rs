mod body;
mod record;

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body::Body;
use mtaio::monitor::{Counter, Gauge, Histogram, HistogramOptions, Labelled, Registry};
use mtaio::{ConfigError, DynRuntime, Runtime};
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

pub use self::body::MetricsBody;
use self::record::{Bodies, Record};
use crate::headers::status_of;

/// Counts and times requests.
///
/// | metric | labels |
/// | --- | --- |
/// | `http_server_requests_total` | `method`, `route`, `status` |
/// | `http_server_request_seconds`, until the head of the response | `route` |
/// | `http_server_requests_in_flight` | |
/// | `http_server_broken_bodies_total` | `route` |
///
/// The `route` function reads the route from the request head. It must return a template such as `/users/{id}` and
/// never the path, which clients control. Either way, the registry caps the number of series.
///
/// Nonstandard methods are counted as `other`. The status is `error` if the service returned an
/// error or panicked, and `dropped` if the client disconnected. A gRPC call that fails before its
/// first message gets the HTTP equivalent of its code, such as 500 for `INTERNAL`.
///
/// A request counts when its response head is ready. Its body then counts as broken if it fails,
/// panics, or ends with a gRPC code that is equivalent to a 5xx. A body that is dropped, as when its
/// client disconnects, isn't broken. Neither is the body of a 5xx response, so you can add the
/// broken bodies to the failed requests.
///
/// For OpenTelemetry's metric names, use [`opentelemetry`](Self::opentelemetry). To time the bodies
/// too, set [`cover_bodies`](Self::cover_bodies).
///
/// # Limitations
///
/// A broken body isn't always the server's fault. If a response streams from the request's body, a
/// client's broken upload breaks the response's body too.
///
/// # Examples
///
/// In axum, the route is `request.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str)`. Put that in a
/// function rather than a closure, since it borrows from the request.
///
/// ```
/// use http::{Request, Response};
/// use mtaio::monitor::Registry;
/// use mtaio_http::server::MetricsLayer;
/// use tower::ServiceExt;
/// use tower_layer::Layer;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let registry = Registry::new();
/// let service = tower::service_fn(async |_: Request<()>| Response::builder().body("ada".to_owned()));
/// let service = MetricsLayer::new(&rt, &registry, |_| "/users/{id}")?.layer(service);
///
/// service.oneshot(Request::get("/users/7").body(())?).await?;
/// let series = "http_server_requests_total{method=\"GET\",route=\"/users/{id}\",status=\"200\"} 1";
/// assert!(registry.render().contains(series));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct MetricsLayer {
    metrics: Arc<Metrics>,
    /// Set if the layer covers bodies.
    bodies: Option<Arc<Bodies>>,
}

/// The service of a [`MetricsLayer`].
#[derive(Clone)]
pub struct MetricsService<I> {
    inner: I,
    measured: Arc<Measured>,
}

struct Metrics {
    rt: DynRuntime,
    route: Box<RouteOf>,
    families: Families,
    broken_bodies: Labelled<Counter, 1>,
}

type RouteOf = dyn Fn(&Parts) -> &str + Send + Sync;

/// The metric families for each naming convention.
enum Families {
    Own { requests: Labelled<Counter, 3>, seconds: Labelled<Histogram, 1>, in_flight: Gauge },
    OpenTelemetry { duration: Labelled<Histogram, 5>, active: Labelled<Gauge, 2> },
}

/// The metrics of one service, which usually serves one route.
struct Measured {
    metrics: Arc<Metrics>,
    /// Set if the layer covers bodies.
    bodies: Option<Arc<Bodies>>,
    /// Caches the first few series used. Most later requests hit this cache, which avoids a lookup by label values.
    known: [OnceLock<Series>; 8],
}

/// The series of all requests that have these labels.
struct Series {
    kind: Kind,
    route: Arc<str>,
    end: End,
    /// `None` if the histogram already counts the requests.
    requests: Option<Counter>,
    seconds: Histogram,
}

/// A request's labels, other than its route.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Kind {
    method: &'static str,
    is_https: bool,
}

/// How a request is counted if it ends now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The service hasn't returned. If the request ends like this, its client has disconnected.
    Dropped,
    /// The service or its response body has failed or panicked.
    Error,
    Status(StatusCode),
}

impl End {
    /// Whether the alerts count this as a failure.
    fn is_failure(self) -> bool {
        match self {
            Self::Dropped => false,
            Self::Error => true,
            Self::Status(status) => status.is_server_error(),
        }
    }
}

impl MetricsLayer {
    /// Adds the metrics to `registry`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if these names are already used by other metrics.
    pub fn new<R, F>(rt: &R, registry: &Registry, route: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        F: Fn(&Parts) -> &str + Send + Sync + 'static,
    {
        let labels = ["method", "route", "status"];
        let seconds = HistogramOptions::new();
        let families = Families::Own {
            requests: registry.counters("http_server_requests_total", "Requests.", labels)?,
            seconds: registry.histograms(
                "http_server_request_seconds",
                HELP,
                ["route"],
                &seconds,
            )?,
            in_flight: registry.gauge("http_server_requests_in_flight", "Requests in flight.")?,
        };
        let broken = registry.counters("http_server_broken_bodies_total", BROKEN, ["route"])?;
        Ok(Self::with(DynRuntime::new(rt), Box::new(route), families, broken))
    }

    /// Adds the metrics from OpenTelemetry's [semantic conventions][conventions] to `registry`, so that standard
    /// dashboards work.
    ///
    /// | metric | labels |
    /// | --- | --- |
    /// | `http_server_request_duration_seconds`, with the recommended bounds | `http_request_method`, `url_scheme`, `http_route`, `http_response_status_code`, `error_type` |
    /// | `http_server_active_requests` | `http_request_method`, `url_scheme` |
    /// | `http_server_broken_responses_total`, for [broken bodies](Self), which the conventions lack | `http_route` |
    ///
    /// The first two are the Prometheus names of `http.server.request.duration` and
    /// `http.server.active_requests`. `error_type` is the status for 5xx responses, `cancelled` if
    /// the client disconnected, `_OTHER` if the service returned an error or panicked, and empty
    /// otherwise.
    ///
    /// `url_scheme` is `https` only if the request URI says so, as in HTTP/2. Behind a proxy that
    /// terminates TLS, it is `http`.
    ///
    /// [conventions]: https://opentelemetry.io/docs/specs/semconv/http/http-metrics/
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if these names are already used by other metrics.
    #[doc(alias = "semantic conventions")]
    pub fn opentelemetry<R, F>(rt: &R, registry: &Registry, route: F) -> Result<Self, ConfigError>
    where
        R: Runtime,
        F: Fn(&Parts) -> &str + Send + Sync + 'static,
    {
        let [method, scheme] = ["http_request_method", "url_scheme"];
        let labels = [method, scheme, "http_route", "http_response_status_code", "error_type"];
        let bounds = HistogramOptions::new().opentelemetry_bounds();
        let (duration, active) =
            ("http_server_request_duration_seconds", "http_server_active_requests");
        let families = Families::OpenTelemetry {
            duration: registry.histograms(duration, HELP, labels, &bounds)?,
            active: registry.gauges(active, "Requests in flight.", [method, scheme])?,
        };
        // A name has one set of labels, and both namings can share a registry.
        let broken =
            registry.counters("http_server_broken_responses_total", BROKEN, ["http_route"])?;
        Ok(Self::with(DynRuntime::new(rt), Box::new(route), families, broken))
    }

    /// Times the response bodies, and counts a request when its body ends. Default: a request
    /// counts when its response head is ready.
    ///
    /// A broken body then changes its request's status, and isn't counted separately:
    ///
    /// | the body | `status` | with [`opentelemetry`](Self::opentelemetry) |
    /// | --- | --- | --- |
    /// | ends, or its client disconnects | the head's status | the same |
    /// | fails, or panics | `error` | no status, and `error_type="_OTHER"` |
    /// | ends with a gRPC error | the HTTP equivalent of its code | the same |
    ///
    /// A request's latency still ends at the head, although it is recorded when the body ends. The
    /// requests in flight also end at the head. This method adds two metrics for the bodies to
    /// `registry`, which should be the layer's registry:
    ///
    /// | metric | labels |
    /// | --- | --- |
    /// | `http_server_body_seconds`, from the head to the end of the body | `route` |
    /// | `http_server_bodies_in_flight` | |
    ///
    /// # Limitations
    ///
    /// **Don't use it for endless subscriptions.** Their successes would be counted hours after
    /// their failures, which inflates the error rate. Give those routes a clone of the plain layer.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the two names are already used by other metrics.
    ///
    /// # Examples
    ///
    /// ```
    /// use http::{Request, Response};
    /// use http_body_util::BodyExt;
    /// use mtaio::monitor::Registry;
    /// use mtaio_http::server::MetricsLayer;
    /// use tower::{Layer, ServiceExt, service_fn};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let registry = Registry::new();
    /// let metrics = MetricsLayer::new(&rt, &registry, |_| "/chat")?.cover_bodies(&registry)?;
    /// let chat = service_fn(async |_: Request<()>| Response::builder().body("Hi".to_owned()));
    ///
    /// let response = metrics.layer(chat).oneshot(Request::new(())).await?;
    /// assert!(registry.render().contains("http_server_bodies_in_flight 1"));
    /// response.into_body().collect().await?;
    /// assert!(registry.render().contains("status=\"200\"} 1"));
    /// # Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "server-sent events")]
    pub fn cover_bodies(self, registry: &Registry) -> Result<Self, ConfigError> {
        let bodies = Arc::new(Bodies::new(registry)?);
        Ok(Self { bodies: Some(bodies), ..self })
    }

    fn with(
        rt: DynRuntime,
        route: Box<RouteOf>,
        families: Families,
        broken_bodies: Labelled<Counter, 1>,
    ) -> Self {
        Self { metrics: Arc::new(Metrics { rt, route, families, broken_bodies }), bodies: None }
    }
}

const HELP: &str = "Time until the head of the response.";
const BROKEN: &str = "Responses that failed after their head.";

impl Families {
    fn add_in_flight(&self, kind: Kind, change: f64) {
        match self {
            Self::Own { in_flight, .. } => in_flight.add(change),
            Self::OpenTelemetry { active, .. } => active.with(kind.labels()).add(change),
        }
    }

    fn series(&self, kind: Kind, route: &Arc<str>, end: End) -> Series {
        let (requests, seconds) = match self {
            Self::Own { requests, seconds, .. } => {
                let status = match &end {
                    End::Status(status) => status.as_str(),
                    End::Error => "error",
                    End::Dropped => "dropped",
                };
                (Some(requests.with([kind.method, route, status])), seconds.with([route]))
            }
            Self::OpenTelemetry { duration, .. } => {
                let (status, error) = match &end {
                    End::Status(status) if status.is_server_error() => {
                        (status.as_str(), status.as_str())
                    }
                    End::Status(status) => (status.as_str(), ""),
                    End::Error => ("", "_OTHER"),
                    End::Dropped => ("", "cancelled"),
                };
                let [method, scheme] = kind.labels();
                (None, duration.with([method, scheme, route, status, error]))
            }
        };
        Series { kind, route: Arc::clone(route), end, requests, seconds }
    }
}

impl Kind {
    fn of(head: &Parts) -> Self {
        let is_https = head.uri.scheme_str() == Some("https");
        Self { method: name(&head.method), is_https }
    }

    /// The method and the scheme, as OpenTelemetry writes them.
    fn labels(self) -> [&'static str; 2] {
        let method = if self.method == OTHER { "_OTHER" } else { self.method };
        [method, if self.is_https { "https" } else { "http" }]
    }
}

/// The name of a standard HTTP method. Clients may also send arbitrary methods.
fn name(method: &Method) -> &'static str {
    const KNOWN: [&str; 9] =
        ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
    KNOWN.into_iter().find(|known| *known == method.as_str()).unwrap_or(OTHER)
}

const OTHER: &str = "other";

impl<I> Layer<I> for MetricsLayer {
    type Service = MetricsService<I>;

    fn layer(&self, inner: I) -> Self::Service {
        let Self { metrics, bodies } = self.clone();
        let measured = Measured { metrics, bodies, known: Default::default() };
        MetricsService { inner, measured: Arc::new(measured) }
    }
}

impl<I, B, R: Body> Service<Request<B>> for MetricsService<I>
where
    I: Service<Request<B>, Response = Response<R>>,
{
    type Response = Response<MetricsBody<R>>;
    type Error = I::Error;
    type Future = MetricsFuture<I::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (head, body) = request.into_parts();
        let mut record = Record::begin(&self.measured, &head);
        let response = record.watch(|| self.inner.call(Request::from_parts(head, body)));
        MetricsFuture { response, record: Some(record) }
    }
}

pin_project! {
    /// The future of a [`MetricsService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct MetricsFuture<F> {
        #[pin]
        response: F,
        record: Option<Record>,
    }
}

impl<F, R: Body, E> Future for MetricsFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
{
    type Output = Result<Response<MetricsBody<R>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let result = ready!(match this.record {
            Some(record) => record.watch(|| this.response.poll(cx)),
            None => this.response.poll(cx),
        });

        let status = result.as_ref().ok().map(status_of);
        let record = this.record.take().and_then(|record| record.respond(status));
        Poll::Ready(result.map(|response| response.map(|body| MetricsBody::new(body, record))))
    }
}

impl fmt::Debug for MetricsLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetricsLayer").finish_non_exhaustive()
    }
}
