//! The layers of `mtaio-http` with their default settings, over real sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use mtaio::cache::MemoryNode;
use mtaio::policy::{Policy, PolicySettings, Retry, Verdict};
use mtaio_http::ClientLayer;
use mtaio_http::server::IdempotencyLayer;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;

use crate::common::{Running, on_tokio_and_smol};

#[derive(Clone)]
struct User(&'static str);

fn user(request: &Parts) -> Option<String> {
    request.extensions.get().map(|&User(name)| name.to_owned())
}

/// A handler that responds with each of the `statuses` in turn, and the number of its runs.
fn handler(statuses: &'static [u16], body_len: usize) -> (MethodRouter, Arc<AtomicU32>) {
    let runs = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&runs);
    let handler = post(async move || {
        let run = counter.fetch_add(1, Ordering::Relaxed) as usize;
        let status = StatusCode::from_u16(statuses[run % statuses.len()]).unwrap();
        (status, [("set-cookie", "session=7")], "x".repeat(body_len))
    });
    (handler, runs)
}

async fn order(client: &Client, server: &Running, key: u32) -> anyhow::Result<Response<()>> {
    let request = Request::post(format!("http://{}/", server.address));
    let response = client.send(request.header("idempotency-key", key).body(String::new())?).await?;
    let (head, body) = response.into_parts();
    body.collect().await?;
    Ok(Response::from_parts(head, ()))
}

/// The default settings, without the time limits that an overloaded machine could reach.
fn patient(rt: &impl Network) -> anyhow::Result<ClientLayer> {
    let settings = PolicySettings { timeout: None, deadline: None, ..PolicySettings::default() };
    Ok(ClientLayer::with_settings(rt, &settings)?)
}

async fn a_key_outside_the_authentication_runs_nothing(rt: impl Network) -> anyhow::Result<()> {
    let (handler, runs) = handler(&[200], 1);
    let idempotency = IdempotencyLayer::new(&rt, MemoryNode::new(&rt, 1 << 20)?, user).required();
    let router = Router::new().route("/", handler).layer(Extension(User("ada"))).layer(idempotency);
    let server = Running::local(&rt, Server::builder(), router);

    assert_eq!(order(&Client::new(&rt), &server, 0).await?.status(), 401);
    assert_eq!(runs.load(Ordering::Relaxed), 0);
    Ok(())
}
on_tokio_and_smol!(a_key_outside_the_authentication_runs_nothing);

async fn a_401_and_a_cookie_are_not_replayed(rt: impl Network) -> anyhow::Result<()> {
    let (handler, runs) = handler(&[401, 200], 1);
    let idempotency = IdempotencyLayer::new(&rt, MemoryNode::new(&rt, 1 << 20)?, user);
    let router = Router::new().route("/", handler).layer(idempotency).layer(Extension(User("ada")));
    let server = Running::local(&rt, Server::builder(), router);

    let client = Client::new(&rt);
    for (status, has_cookie) in [(401, true), (200, true), (200, false)] {
        let response = order(&client, &server, 0).await?;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().contains_key("set-cookie"), has_cookie);
    }
    assert_eq!(runs.load(Ordering::Relaxed), 2);
    Ok(())
}
on_tokio_and_smol!(a_401_and_a_cookie_are_not_replayed);

async fn a_full_node_runs_no_order_twice(rt: impl Network) -> anyhow::Result<()> {
    let (handler, runs) = handler(&[200], 10_000);
    let idempotency = IdempotencyLayer::new(&rt, MemoryNode::new(&rt, 100_000)?, user);
    let router = Router::new().route("/", handler).layer(idempotency).layer(Extension(User("ada")));
    let server = Running::local(&rt, Server::builder(), router);

    let client = Client::new(&rt);
    for key in (0..100).chain(0..100) {
        let status = order(&client, &server, key).await?.status();
        assert!(status == 200 || status == 409, "{status}");
    }
    assert_eq!(runs.load(Ordering::Relaxed), 100);
    Ok(())
}
on_tokio_and_smol!(a_full_node_runs_no_order_twice);

async fn an_outer_retry_sends_a_failed_post_once(rt: impl Network) -> anyhow::Result<()> {
    let (handler, runs) = handler(&[500], 0);
    let server = Running::local(&rt, Server::builder(), Router::new().route("/", handler));
    let client = patient(&rt)?.wrap(Client::new(&rt));
    let url = format!("http://{}/", server.address);

    let retry = Retry::builder().classify(|error: &anyhow::Error| Verdict::of(&**error)).build()?;
    let policy = Policy::builder(&rt).retry(retry).build()?;
    let call = policy.run(async |_| {
        let response = client.send(Request::post(&url).body(String::new())?).await?;
        client.failure(&response).map_or(anyhow::Ok(()), |failure| Err(failure.into()))
    });

    assert!(call.await.is_err());
    assert_eq!(runs.load(Ordering::Relaxed), 1);
    Ok(())
}
on_tokio_and_smol!(an_outer_retry_sends_a_failed_post_once);

async fn a_throttled_tenant_does_not_pause_the_others(rt: impl Network) -> anyhow::Result<()> {
    let throttled = get(async || (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1800")]));
    let router = Router::new().route("/ada", throttled).route("/bob", get(async || ()));
    let server = Running::local(&rt, Server::builder(), router);
    let layer = ClientLayer::new(&rt)?.upstreams([format!("http://{}", server.address)])?;
    let client = layer.wrap(Client::new(&rt));

    for (path, status) in [("/ada", 429), ("/bob", 200)].repeat(5) {
        let response = client.send(Request::get(path).body(String::new())?).await?;
        assert_eq!(response.status(), status);
    }
    Ok(())
}
on_tokio_and_smol!(a_throttled_tenant_does_not_pause_the_others);
