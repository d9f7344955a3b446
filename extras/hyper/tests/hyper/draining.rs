//! The server as a task of a scope, and behind `DrainLayer`.

use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use futures_util::future::{join, join_all};
use futures_util::{AsyncWriteExt, FutureExt};
use http::{Request, StatusCode, Version};
use mtaio::scope::ScopeError;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_http::server::DrainLayer;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use mtaio_sim::net::{Link, Net};

use crate::common::*;

const DELAY: Duration = secs(5);

fn shop() -> Router {
    let upgrade = async || (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade")]);
    hello()
        .route("/orders", post(async || ()))
        .route("/socket", get(upgrade))
        .route("/stuck", get(pending::<()>))
}

#[derive(Clone, Copy)]
enum Program {
    Layer,
    /// Waits for the balancer, but doesn't end keep-alive in the meantime.
    DelayOnly,
}

async fn serve(
    rt: &impl Runtime,
    server: Server,
    program: Program,
    signal: impl Future<Output = ()>,
    (delay, budget): (Duration, Duration),
) -> Result<(), ScopeError> {
    let service = ResourceScope::new(rt).run(async |scope| {
        scope.add_task("server", |stop| {
            let drain = DrainLayer::new(rt, &stop, "/ready", delay);
            let router = match program {
                Program::Layer => shop().layer(drain.clone()),
                Program::DelayOnly => shop(),
            };
            server.serve(router, &drain.delayed_token())
        });
        scope.serve_until(signal, budget).await;
    });
    service.await.into_value()
}

/// A deploy behind a load balancer that routes connections. Returns how many clients lose a
/// request. Each one keeps its connection, and pauses for `gap` after a response.
async fn deploy(
    net: &Net,
    program: Program,
    version: Version,
    gap: Duration,
) -> anyhow::Result<usize> {
    net.set_all_links(Link::new().latency(millis(100)));
    let (old, host) = (net.host("old"), net.host("client"));
    let signal_at = host.now() + secs(5);
    let server = Server::bind(&old, "0.0.0.0:80")?;
    let serving = serve(&old, server, program, old.sleep_until(signal_at), (DELAY, secs(25)));
    let _new = Running::simulated(net, "new", Server::builder(), shop());

    let clients = (0..20).map(async |number| {
        let dialer = host.clone();
        let balancer = move |_, port| {
            let host = dialer.clone();
            let name = if host.now() < signal_at + secs(2) { "old" } else { "new" };
            async move { host.dial(name, port).await }
        };
        let client = Client::builder().connector(balancer).build(&host)?;
        host.sleep(millis(125) * number).await;
        while host.now() < signal_at + DELAY + secs(3) {
            let request = Request::post("http://shop/orders").version(version);
            let request = request.body(String::new())?;
            let response = match client.send(request.clone()).await {
                // `ClientLayer` also resends a request that a `GOAWAY` has declined.
                Err(error) if version == Version::HTTP_2 && error.is_unsent() => {
                    assert!(!error.is_connect(), "{error:#}");
                    client.send(request).await?
                }
                sent => sent?,
            };
            assert_eq!(response.status(), 200);
            host.sleep(gap).await;
        }
        anyhow::Ok(())
    });

    let (results, served) = join(join_all(clients), serving).await;
    served?;
    Ok(results.iter().filter(|result| result.is_err()).count())
}

#[test]
fn no_keep_alive_client_loses_a_request() {
    for version in VERSIONS {
        for gap in [millis(250), secs(1), secs(2)] {
            simulate(2, async |net| {
                let lost = deploy(&net, Program::Layer, version, gap).await?;
                assert_eq!(lost, 0, "{version:?} at {gap:?}");
                Ok(())
            });
        }
    }
}

#[test]
fn without_the_header_only_clients_that_pause_for_a_second_lose_requests() {
    for (gap, loses) in [(Duration::ZERO, false), (millis(500), false), (secs(2), true)] {
        simulate(2, async |net| {
            let lost = deploy(&net, Program::DelayOnly, Version::HTTP_11, gap).await?;
            assert_eq!(lost > 0, loses, "{lost} lost at {gap:?}");
            Ok(())
        });
    }
}

#[test]
fn a_stuck_request_is_reported_at_the_earlier_of_the_deadline_and_the_own_limit() {
    // The token's deadline is after 9 s, and the delay takes at most half of that.
    for (delay, own, drained, took) in
        [(0, 20, "9s", 9), (2, 20, "7s", 9), (60, 20, "4.5s", 9), (2, 3, "3s", 5)]
    {
        simulate(3, async |net| {
            let (api, host) = (net.host("api"), net.host("client"));
            let server = Server::builder().drain_within(secs(own)).bind(&api, "0.0.0.0:80")?;
            let stuck = request(Version::HTTP_11, "http://api/stuck");
            let call = host.spawn(Client::new(&host).send(stuck));

            let signal_at = api.now() + secs(1);
            let signal = api.sleep_until(signal_at);
            let served = serve(&api, server, Program::Layer, signal, (secs(delay), secs(10))).await;
            let error = served.unwrap_err().to_string();
            assert!(error.contains("`server`"), "{error}");
            assert!(error.ends_with(&format!("on 1 connection(s) after {drained}")), "{error}");
            assert_eq!(api.now() - signal_at, secs(took));
            call.await?.unwrap_err();
            Ok(())
        });
    }
}

/// The delay is so long that the test ends first, and drops the server.
async fn the_port_stays_open_and_sends_clients_away(rt: impl Network) -> anyhow::Result<()> {
    let server = Server::builder().header_timeout(secs(600)).bind(&rt, "127.0.0.1:0")?;
    let address = server.local_addr();
    let stop = CancellationToken::new();
    let drain = DrainLayer::new(&rt, &stop, "/ready", secs(600));
    let _serving = rt.spawn(server.serve(shop().layer(drain.clone()), &drain.delayed_token()));

    let client = Client::builder().ping_timeout(secs(600)).build(&rt)?;
    let ready = || client.send(request(Version::HTTP_2, &format!("http://{address}/ready?a=1")));
    let peer = format!("http://{address}/peer");
    let http2_peer = fetch(&client, Version::HTTP_2, &peer).await?;
    assert_eq!(ready().await?.status(), 200);

    let mut kept = rt.dial("127.0.0.1", address.port()).await?;
    kept.write_all(b"HEAD /ready HTTP/1.1\r\nhost: api\r\n\r\n").await?;
    let head = read_until(&mut kept, "\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 200") && !head.contains("connection:"), "{head}");

    stop.cancel();
    kept.write_all(GET).await?;
    assert!(read_until(&mut kept, "hello").await.contains("connection: close"));
    assert_eq!(closed(kept).await, 0);

    let unready = ready().await?;
    assert_eq!((unready.status().as_u16(), unready.headers().get("connection")), (503, None));
    assert_eq!(fetch(&client, Version::HTTP_2, &peer).await?, http2_peer);

    let mut late = rt.dial("127.0.0.1", address.port()).await?;
    let upgrade = "GET /socket HTTP/1.1\r\nhost: api\r\nconnection: upgrade\r\nupgrade: a\r\n\r\n";
    late.write_all(upgrade.as_bytes()).await?;
    let head = read_until(&mut late, "\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 101") && !head.contains("close"), "{head}");
    Ok(())
}
on_tokio_and_smol!(the_port_stays_open_and_sends_clients_away);

async fn the_port_closes_after_the_delay(rt: impl Network) -> anyhow::Result<()> {
    let server = Server::builder().header_timeout(secs(600)).bind(&rt, "127.0.0.1:0")?;
    let url = format!("http://{}/", server.local_addr());
    let client = Client::new(&rt);

    let mut signal_at = None;
    let signal = fetch(&client, Version::HTTP_11, &url).map(|body| {
        assert_eq!(body.unwrap(), "hello");
        signal_at = Some(rt.now());
    });
    serve(&rt, server, Program::Layer, signal, (millis(200), secs(600))).await?;
    assert!(rt.now() - signal_at.unwrap() >= millis(200));
    Ok(())
}
on_tokio_and_smol!(the_port_closes_after_the_delay);
