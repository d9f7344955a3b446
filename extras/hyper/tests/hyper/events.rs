//! A policy's stream as the response of an axum handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::extract::{Path, State};
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::{StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Cost, Endpoints, Policy, PolicyError, Retry};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_http::server::LimitLayer;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;

use crate::common::*;

on_tokio_and_smol!(a_handler_returns_a_stream_as_server_sent_events);

#[derive(Debug, thiserror::Error)]
#[error("overloaded")]
struct Overloaded;

struct Provider {
    is_up: bool,
    /// Lets replies go past their first chunk.
    proceed: CancellationToken,
}

impl Provider {
    async fn chat(
        &self,
        prompt: &str,
    ) -> Result<BoxStream<'static, Result<String, Overloaded>>, Overloaded> {
        let first = self.is_up.then(|| prompt.to_owned()).ok_or(Overloaded);
        let proceed = self.proceed.clone();
        let last = async move {
            proceed.cancelled().await;
            Ok("done".to_owned())
        };
        Ok(stream::iter([first]).chain(stream::once(last)).boxed())
    }
}

#[derive(Clone)]
struct Gateway {
    providers: Endpoints<Provider>,
    policy: Policy<Overloaded>,
    calls: Arc<AtomicU32>,
}

async fn chat(
    State(Gateway { providers, policy, calls }): State<Gateway>,
    Path(prompt): Path<String>,
) -> Result<Sse<impl Stream<Item = Result<Event, PolicyError<Overloaded>>>>, StatusCode> {
    calls.fetch_add(1, Ordering::SeqCst);
    let cost = Cost::new(100);
    let reply = providers
        .run_stream(&policy.with_cost(&cost), async |provider, _| provider.chat(&prompt).await)
        .await
        .map_err(|_| StatusCode::BAD_GATEWAY)?;
    Ok(Sse::new(reply.map_ok(|chunk| Event::default().data(chunk))))
}

async fn a_handler_returns_a_stream_as_server_sent_events(rt: impl Network) -> anyhow::Result<()> {
    let (proceed, permits) = (CancellationToken::new(), ConcurrencyLimiter::new(&rt, 8)?);
    let providers = [false, true].map(|is_up| Provider { is_up, proceed: proceed.clone() });
    let providers = Endpoints::in_order(providers).build(&rt)?;
    let policy = Policy::builder(&rt)
        .retry(Retry::builder().any_error().build()?)
        .concurrency_limit(&permits);
    let policy = policy.idle_timeout(secs(600)).build()?;
    let gateway = Gateway { providers: providers.clone(), policy, calls: Arc::default() };
    let limit = LimitLayer::concurrency(&rt, 2, |_| ())?.cover_bodies();
    let router = Router::new().route("/{prompt}", get(chat)).with_state(gateway.clone());
    let server = Running::local(&rt, Server::builder(), router.layer(limit));
    let (client, url) = (Client::new(&rt), format!("http://{}/hello", server.address));

    let mut bodies = Vec::new();
    for version in VERSIONS {
        let response = client.send(request(version, &url)).await?;
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let mut body = response.into_body().into_data_stream();
        assert_eq!(body.try_next().await?.unwrap(), "data: hello\n\n");
        bodies.push(body);
    }
    assert_eq!((permits.stats().in_use, providers.stats().endpoints[1].in_flight), (2, 2));
    assert_eq!(client.send(request(Version::HTTP_11, &url)).await?.status(), 429);
    assert_eq!(gateway.calls.load(Ordering::SeqCst), 2);

    // A client that leaves releases its stream's permit.
    drop(bodies.pop());
    while permits.stats().in_use > 1 {
        rt.sleep(millis(1)).await;
    }
    proceed.cancel();
    let rest: Vec<_> = bodies.remove(0).try_collect().await?;
    assert_eq!(rest.concat(), b"data: done\n\n");
    assert_eq!(permits.stats().in_use, 0);
    let failures: Vec<_> = providers.stats().endpoints.iter().map(|one| one.failures).collect();
    assert_eq!(failures, [2, 0]);
    Ok(server.shut_down().await?)
}
