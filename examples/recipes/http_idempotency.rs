// A server that runs each `POST` once, however often a client retries it with the same
// `Idempotency-Key`. It needs `axum`, `http`, `mtaio-http` and the `signal` feature of
// `mtaio-tokio`.
//
// `ClientLayer` can still return 409 with `Retry-After` after its retries. The client should then
// try again later, with the same key.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::post;
use http::request::Parts;
use mtaio::cache::MemoryNode;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime};
use mtaio_http::server::IdempotencyLayer;
use mtaio_tokio::Tokio;

#[derive(Clone)]
struct User(String);

/// Stands in for your token or session lookup.
async fn authenticate(mut request: Request, next: Next) -> Result<Response, StatusCode> {
    let token = request.headers().get("authorization").and_then(|token| token.to_str().ok());
    let user = match token {
        Some("Bearer ada-s-token") => User("ada".to_owned()),
        _ => return Err(StatusCode::UNAUTHORIZED),
    };
    request.extensions_mut().insert(user);
    Ok(next.run(request).await)
}

/// Keys are scoped by user.
fn user(request: &Parts) -> Option<String> {
    request.extensions.get().map(|User(name)| name.clone())
}

async fn pay(payment: String) -> Result<String, StatusCode> {
    // A handler that hangs keeps its key, so every retry would get 409.
    let stored = tokio::time::timeout(Duration::from_secs(20), store(&payment)).await;
    if let Err(error) = stored.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        eprintln!("a payment failed: {error}");
        return Err(StatusCode::SERVICE_UNAVAILABLE);
    }
    Ok(format!("paid {payment}"))
}

// A handler can run again, for example after a 5xx or a crash. So make your changes in one
// transaction. If it must never commit twice, also insert a row with the user and the key, under a
// unique constraint. The key is in the request's `IdempotencyKey` extension.
async fn store(_payment: &str) -> std::io::Result<()> {
    Ok(()) // Your transaction.
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Tokio::current()?;
    // 64 MiB. Several instances need Redis or PostgreSQL.
    // When the node fills up, the busiest users' new keys get 503. Allow 500 bytes for each of a
    // day's keys, or shorten `keep_for`.
    let responses = MemoryNode::new(&rt, 64 << 20)?;
    let idempotency = IdempotencyLayer::new(&rt, responses, user).required();
    let router = Router::new()
        .route("/payments", post(pay))
        .layer(idempotency.clone())
        .layer(from_fn(authenticate)); // The last layer runs first.

    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, mtaio_tokio::shutdown_signal()?);
    let server = axum::serve(listener, router).with_graceful_shutdown(stop.cancelled());
    let tasks = Supervisor::new(&rt, &stop);
    tasks.try_spawn_once("server", server.into_future());

    stop.cancelled().await;
    let end = rt.now() + Duration::from_secs(9);
    let served = tasks.shutdown(Duration::from_secs(8)).await;
    // Wait for handlers whose clients have disconnected, even if the server has failed.
    idempotency.drain(end - rt.now()).await?;
    Ok(served?)
}
