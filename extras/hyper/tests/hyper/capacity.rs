//! What an operator sees when a server runs out of connections or memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::{self, FuturesUnordered};
use http::Version;
use mtaio::monitor::Registry;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_test::log::{Recorder, set_subscriber};

use crate::common::*;

/// The values of the server's metrics, by name without the prefix.
fn metrics(registry: &Registry) -> Vec<String> {
    let text = registry.render();
    let lines = text.lines().filter_map(|line| line.strip_prefix("mtaio_server_"));
    let mut lines: Vec<_> = lines.map(|line| line.replace("{name=\"api\"}", "")).collect();
    lines.sort();
    lines
}

#[test]
fn a_full_server_warns_once_and_counts_its_connections() {
    simulate(3, async |net| {
        let warnings = Recorder::warnings();
        let _subscriber = set_subscriber(warnings.clone());
        let (api, host, registry) = (net.host("api"), net.host("client"), Registry::new());
        let server = Server::builder().max_connections(2).bind(&api, "0.0.0.0:80")?;
        server.watch(&registry, "api")?;
        let rt = api.clone();
        let running =
            Running::start(&api, server, hello().route("/slow", get(move || rt.sleep(secs(10)))));

        let clients = [(); 3].map(|()| Client::new(&host));
        let call =
            |client: &Client| host.spawn(client.send(request(Version::HTTP_11, "http://api/slow")));
        let calls = clients.each_ref().map(call);
        host.sleep(secs(5)).await;
        let expected =
            "accepted_total 2, busy_connections 2, connections 2, delayed_total 1, evicted_total 0";
        assert_eq!(metrics(&registry).join(", "), format!("{expected}, max_connections 2"));

        for response in try_join_all(calls).await? {
            assert_eq!(response?.status(), 200);
        }
        let expected =
            "accepted_total 3, busy_connections 0, connections 2, delayed_total 1, evicted_total 1";
        assert_eq!(metrics(&registry).join(", "), format!("{expected}, max_connections 2"));
        assert_eq!(
            warnings.fields(),
            [
                "message=all connections are in use, so new clients have to wait",
                "address=10.0.0.1:80",
                "limit=2"
            ]
        );
        running.shut_down().await?;
        host.sleep(millis(1)).await;
        assert_eq!(metrics(&registry), [""; 0]);
        Ok(())
    });
}

#[test]
fn making_room_does_not_cut_off_a_response_in_transit() {
    simulate(2, async |net| {
        net.set_link("api", "slow", LINK.bandwidth(100_000).buffer(4 << 20));
        let router = hello().route("/large", get(async || vec![0_u8; 1_500_000]));
        let _api = Running::simulated(&net, "api", Server::builder().max_connections(1), router);
        let (slow, host) = (Client::new(&net.host("slow")), net.host("client"));
        let start = host.now();
        let download = host
            .spawn(async move { (fetch(&slow, Version::HTTP_2, "http://api/large").await, slow) });
        host.sleep(secs(2)).await;
        assert_eq!(fetch(&Client::new(&host), Version::HTTP_11, "http://api/").await?, "hello");
        assert_eq!(download.await?.0?.len(), 1_500_000);
        assert!(host.now() - start < secs(16), "{:?}", host.now() - start);
        Ok(())
    });
}

/// Starts `count` requests on one connection, and reads no body. Returns how many got their headers.
async fn unread_responses(rt: &impl mtaio::Network, count: usize) -> anyhow::Result<usize> {
    let client = Client::builder().connection_window(65_535).build(rt)?;
    let mut calls: FuturesUnordered<_> =
        (0..count).map(|_| client.send(request(Version::HTTP_2, "http://api/"))).collect();
    let mut responses = Vec::new();
    while let Ok(Some(response)) = timeout(rt, secs(1), calls.try_next()).await.unwrap_or(Ok(None))
    {
        responses.push(response);
    }
    Ok(responses.len())
}

#[test]
fn max_streams_bounds_unsent_responses() {
    static BODY: [u8; 100_000] = [0; 100_000];
    for (builder, expected) in
        [(Server::builder(), 200), (Server::builder().max_streams(1_000), 1_000)]
    {
        simulate(1, async |net| {
            let handled = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&handled);
            let handler = async move || {
                counter.fetch_add(1, Ordering::Relaxed);
                Bytes::from_static(&BODY)
            };
            let router = Router::new().route("/", get(handler));
            let _api = Running::simulated(&net, "api", builder.clone(), router);

            assert_eq!(unread_responses(&net.host("client"), 10_000).await?, expected);
            assert_eq!(handled.load(Ordering::Relaxed), expected);
            Ok(())
        });
    }
}

#[test]
fn the_first_connection_that_reaches_max_streams_causes_a_warning() {
    simulate(3, async |net| {
        let warnings = Recorder::warnings();
        let _subscriber = set_subscriber(warnings.clone());
        let quiet = get(async || Body::from_stream(stream::pending::<std::io::Result<Bytes>>()));
        let router = Router::new().route("/", quiet);
        let _api = Running::simulated(&net, "api", Server::builder(), router);

        for (requests, served, warned) in [(199, 199, 0), (201, 200, 1), (201, 200, 1)] {
            assert_eq!(unread_responses(&net.host("client"), requests).await?, served);
            let fields = warnings.fields();
            let count = fields.iter().filter(|field| field.contains("`max_streams`")).count();
            assert_eq!(count, warned, "{fields:?}");
        }
        Ok(())
    });
}
