// An axum server that keeps serving until its load balancer has noticed the shutdown. It needs
// axum, and the `signal` feature of mtaio-tokio.
//
// Set `DELAY` above the time that the load balancer needs. For example, 3 failed checks that are 2
// s apart need more than 6 s. Keep `LIMIT` below your platform's grace period, after which the
// process is killed. The process exits with an error if a request is still running at `LIMIT`.
//
// An endless response, such as a subscription to server-sent events, makes every shutdown fail. End
// its stream with `take_until(stop.cancelled())` from `futures::StreamExt`. Don't do that to a
// reply that ends by itself, such as an LLM's reply. The client would get a truncated reply with a
// clean end, and the shutdown would report success.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::map_response_with_state;
use axum::response::Response;
use axum::routing::{get, post};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_tokio::{Tokio, shutdown_signal};
use tokio::net::TcpListener;

/// How long the load balancer keeps sending requests after the signal.
const DELAY: Duration = Duration::from_secs(5);
/// For that delay and the last requests together. Docker kills the process after 10 s.
const LIMIT: Duration = Duration::from_secs(9);

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| {
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        tasks.try_spawn_once("server", serve(rt, stop));
        Ok(tasks.run_until(shutdown_signal()?, LIMIT).await?)
    })?
}

async fn serve(rt: Tokio, stop: CancellationToken) -> std::io::Result<()> {
    let router = Router::new()
        .route("/ready", get(readiness))
        .route("/orders", post(place_order))
        .layer(map_response_with_state(stop.clone(), end_keep_alive))
        .with_state(stop.clone());
    let closing = async move {
        stop.cancelled().await;
        rt.sleep(DELAY).await;
    };
    let listener = TcpListener::bind("127.0.0.1:8080").await?;
    axum::serve(listener, router).with_graceful_shutdown(closing).await
}

async fn readiness(stop: State<CancellationToken>) -> StatusCode {
    if stop.is_cancelled() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
}

/// Makes clients reconnect, so that none is sending a request when its connection is closed.
async fn end_keep_alive(stop: State<CancellationToken>, mut response: Response) -> Response {
    if stop.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert("connection", HeaderValue::from_static("close"));
    }
    response
}

async fn place_order(_order: String) -> StatusCode {
    StatusCode::OK // Your work.
}
