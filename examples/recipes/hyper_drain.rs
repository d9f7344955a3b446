// A server that keeps its port open while a load balancer still sends requests after the shutdown
// signal. It needs `axum` and `mtaio-hyper`.
//
// During that delay, it fails the readiness check, and adds `Connection: close` to its responses.
// Without that header, a quiet HTTP/1.1 client could send a request just as the server closes its
// idle connection. That request would be lost. A client that sends nothing during the delay never
// sees the header, so its next request can still be lost.
//
// `DELAY` plus `drain_within` must fit within your platform's grace period. The default
// `drain_within` suits Kubernetes. For Docker, set it to 4 s.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::map_response_with_state;
use axum::response::Response;
use axum::routing::get;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_hyper::Server;

/// How long the load balancer keeps sending requests after the signal.
const DELAY: Duration = Duration::from_secs(5);

async fn serve(
    rt: &impl Runtime,
    server: Server,
    router: Router,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let router = router
        .route("/ready", get(readiness).with_state(stop.clone()))
        .layer(map_response_with_state(stop.clone(), end_keep_alive))
        .with_state(());

    let close = CancellationToken::new();
    let stopped = stop.cancelled();
    let clock = rt.clone();
    close.cancel_on(rt, async move {
        stopped.await;
        clock.sleep(DELAY).await;
    });
    Ok(server.serve(router, &close).await?)
}

async fn readiness(stop: State<CancellationToken>) -> StatusCode {
    if stop.is_cancelled() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
}

async fn end_keep_alive(stop: State<CancellationToken>, mut response: Response) -> Response {
    if stop.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert("connection", HeaderValue::from_static("close"));
    }
    response
}
