// A service in the middle of a call graph. It has 4 s per request, and forwards two routes to
// services that have 3 s. It needs `axum`, `bytes`, `http`, `mtaio-http`, `reqwest`, `tower` and
// the `signal` feature of `mtaio-tokio`.
//
// A list of URLs can hold the instances of a service, or the one address of their load balancer.
// `protect` trusts its callers' deadlines, so on a public port, wrap it in the layers of
// `call_graph_gateway.rs`. If this service runs behind a load balancer, also add `DrainLayer`.

use std::time::Duration;

use axum::{Router, body::Body, extract::State, routing::any};
use bytes::Bytes;
use http::{Request, Response, StatusCode, request::Parts};
use mtaio::policy::{Endpoints, Policy, PolicySettings, Retry, Verdict};
use mtaio::{CancellationToken, Runtime, limit::ConcurrencyLimiter, supervisor::Supervisor};
use mtaio_http::client::{BaseUrl, ClientError, Failure};
use mtaio_http::{ClientLayer, ClientService, Convert, ReceiveDeadline, SendDeadline};
use mtaio_http::{deadline::SendDeadlineService, server::RejectLayer};
use mtaio_tokio::{Tokio, shutdown_signal};
use tower::{Layer, ServiceBuilder};

const OWN_LIMIT: Duration = Duration::from_secs(4);
const NEXT_LIMIT: Duration = Duration::from_secs(3);
const PEAK_PER_SECOND: f64 = 500.0; // The requests that one instance gets.

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    // After a redirect, a `POST` that has been processed could look unsent.
    let http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build()?;
    let orders = Upstream::new(&rt, &http, &["http://orders-1", "http://orders-2"], NEXT_LIMIT)?;
    let users = Upstream::new(&rt, &http, &["http://users.internal"], NEXT_LIMIT)?;
    let router = Router::new()
        .route("/orders/{id}", any(forward).with_state(orders))
        .route("/users/{id}", any(forward).with_state(users));
    let router = protect(&rt, router, OWN_LIMIT, PEAK_PER_SECOND)?;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    let stop = CancellationToken::new();
    let server = axum::serve(listener, router).with_graceful_shutdown(stop.cancelled());
    let tasks = Supervisor::new(&rt, &stop);
    tasks.try_spawn_once("server", server.into_future());
    Ok(tasks.run_until(shutdown_signal()?, Duration::from_secs(8)).await?)
}

/// Your handler. An error of `call` is already the right status for your own caller.
async fn forward(
    State(next): State<Upstream>,
    head: Parts,
    body: Bytes,
) -> Result<Response<Body>, StatusCode> {
    // This passes on every header. An `Idempotency-Key` makes a `POST` retryable, so remove it
    // unless the next service honors it. The body is buffered, and axum rejects one above 2 MiB
    // with 413. For larger bodies, raise `DefaultBodyLimit` at every hop.
    Ok(next.call(Request::from_parts(head, body)).await?.map(Body::new))
}

/// Limits the time of each request, and sheds load above the peak.
fn protect(
    rt: &impl Runtime,
    router: Router,
    limit: Duration,
    peak_per_second: f64,
) -> anyhow::Result<Router> {
    // Enough even if every request hangs.
    let permits = (peak_per_second * limit.as_secs_f64()).max(100.0) as u32;
    let permits = ConcurrencyLimiter::new(rt, permits)?.max_wait(Duration::from_millis(500))?;
    let layers = ServiceBuilder::new()
        .layer(ReceiveDeadline::new(rt, limit)?.trust_callers())
        .layer(RejectLayer::new())
        .layer(Policy::builder(rt).concurrency_limit(&permits).build()?.layer_once());
    Ok(router.layer(layers))
}

type Http = Convert<reqwest::Client, reqwest::Request, reqwest::Body>;
type Client = ClientService<SendDeadlineService<Http>>;

/// One route's calls to one service. A route that fails then ejects instances only for itself.
#[derive(Clone)]
struct Upstream {
    client: Client,
    resend: Policy<ClientError<reqwest::Error>>,
}

impl Upstream {
    /// `limit` is the time limit of the service at `urls`.
    fn new(
        rt: &impl Runtime,
        http: &reqwest::Client,
        urls: &[&str],
        limit: Duration,
    ) -> anyhow::Result<Self> {
        let urls = urls.iter().map(|url| url.parse()).collect::<Result<Vec<BaseUrl>, _>>()?;
        // Remove `max_pause` for other people's APIs. Their 429 usually applies to all of your
        // calls, so it should pause them.
        let instances = Endpoints::least_busy(urls)
            .max_ejection(Duration::from_secs(5))
            .max_pause(Duration::from_millis(1)) // One `Retry-After` must not idle an instance.
            .build(rt)?;
        // Only a frozen instance exceeds this timeout. The request's deadline limits all attempts.
        let timeout = Some(limit + Duration::from_millis(200));
        let settings = PolicySettings { timeout, deadline: None, ..PolicySettings::default() };
        let client = ClientLayer::with_settings(rt, &settings)?
            .upstream_endpoints(&instances)
            .failure_if(|status| matches!(status.as_u16(), 500 | 502 | 503))
            .unsent_if(reqwest::Error::is_connect)
            .wrap(SendDeadline::new(rt).layer(Convert::new(http.clone())));

        // During a restart, every address may refuse a plain `POST`, which is then safe to resend.
        let resend = Retry::builder().max_attempts(4).classify(|error: &ClientError<_>| {
            let is_refused = error.inner().is_some_and(reqwest::Error::is_connect);
            if is_refused && error.sent_once().is_some() { Verdict::Again } else { Verdict::Stop }
        });
        Ok(Self { client, resend: Policy::builder(rt).retry(resend.build()?).build()? })
    }

    async fn call(&self, request: Request<Bytes>) -> Result<Response<reqwest::Body>, StatusCode> {
        match self.resend.run(async |_| self.client.send(request.clone()).await).await {
            Ok(response) if !response.status().is_server_error() => Ok(response),
            Err(error) if error.last_failure().is_some_and(has_invalid_path) => {
                Err(StatusCode::BAD_REQUEST)
            }
            Err(error) if !error.last_failure().is_some_and(ClientError::is_timeout) => {
                Err(StatusCode::SERVICE_UNAVAILABLE) // The fault may be this instance's.
            }
            _ => Err(StatusCode::GATEWAY_TIMEOUT), // Your caller must not blame this instance.
        }
    }
}

/// The client doesn't forward a path with a `..` segment.
fn has_invalid_path(error: &ClientError<reqwest::Error>) -> bool {
    matches!(error.policy().last_failure(), Some(Failure::Permanent))
}
