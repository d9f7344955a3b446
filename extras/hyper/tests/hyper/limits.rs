//! Slow, silent and numerous clients.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use futures_util::future::{join, join_all, try_join_all};
use futures_util::{AsyncWrite, AsyncWriteExt, StreamExt, stream};
use http::Version;
use http_body_util::BodyExt;
use mtaio::{Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;

use crate::common::*;

/// Sends the headers of a request that never ends, one byte per second.
async fn trickle(rt: &impl Runtime, mut stream: impl AsyncWrite + Unpin) {
    for byte in b"GET / HTTP/1.1\r\nx: ".iter().chain(b"x".iter().cycle()) {
        if stream.write_all(&[*byte]).await.is_err() {
            return;
        }
        rt.sleep(secs(1)).await;
    }
}

#[test]
fn a_connection_without_a_request_is_closed_after_the_header_timeout() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        for first_bytes in ["", "PRI * HT", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HT"] {
            let (mut stream, start) = (host.dial("api", 80).await?, host.now());
            stream.write_all(first_bytes.as_bytes()).await?;
            closed(stream).await;
            let took = host.now() - start;
            assert!(took > millis(9_900) && took < millis(11_100), "{first_bytes:?}: {took:?}");
        }
        Ok(())
    });
}

#[test]
fn one_byte_per_second_does_not_extend_the_header_timeout() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        for is_first_request in [true, false] {
            let mut stream = host.dial("api", 80).await?;
            if !is_first_request {
                stream.write_all(GET).await?;
                read_until(&mut stream, "hello").await;
                // Longer than the header timeout, which doesn't apply between requests.
                host.sleep(secs(30)).await;
            }
            let start = host.now();
            let until_closed = async {
                closed(&stream).await;
                host.now() - start
            };
            let (took, ()) = join(until_closed, trickle(&host, &stream)).await;
            assert!(took > millis(9_900) && took < millis(11_100), "{took:?}");
        }
        Ok(())
    });
}

#[test]
fn an_idle_connection_is_closed_after_the_idle_timeout() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = Client::builder().idle_timeout(secs(1_000)).build(&host)?;
        for version in VERSIONS {
            let first = fetch(&client, version, "http://api/peer").await?;
            for _ in 0..2 {
                host.sleep(secs(74)).await;
                assert_eq!(fetch(&client, version, "http://api/peer").await?, first);
            }
            host.sleep(secs(76)).await;
            assert_ne!(fetch(&client, version, "http://api/peer").await?, first);
        }
        Ok(())
    });
}

#[test]
fn slow_handlers_and_silent_streams_are_not_timed_out() {
    simulate(2, async |net| {
        let rt = net.host("api");
        let slow = async move || {
            rt.sleep(secs(100)).await;
            let chunk = move |text| {
                let pause = rt.sleep(secs(100));
                async move {
                    pause.await;
                    Ok::<_, Infallible>(text)
                }
            };
            Body::from_stream(stream::iter(["a", "b"]).then(chunk))
        };
        let _api =
            Running::simulated(&net, "api", Server::builder(), Router::new().route("/", get(slow)));
        let client = Client::new(&net.host("client"));
        for version in VERSIONS {
            assert_eq!(fetch(&client, version, "http://api/").await?, "ab");
        }
        Ok(())
    });
}

/// More than the socket buffers and the HTTP/2 window hold.
const LARGE: usize = 6_000_000;

fn large() -> Router {
    Router::new().route("/", get(async || vec![0_u8; LARGE]))
}

#[test]
fn a_slow_download_finishes_but_a_stalled_one_is_closed() {
    simulate(1, async |net| {
        let builder = Server::builder().idle_timeout(secs(2));
        let _api = Running::simulated(&net, "api", builder, large());
        let host = net.host("client");
        net.set_all_links(LINK.bandwidth(500_000));
        for version in VERSIONS {
            let client = Client::new(&host);
            assert_eq!(fetch(&client, version, "http://api/").await?.len(), LARGE);
            let stalled = client.send(request(version, "http://api/")).await?;
            host.sleep(secs(30)).await;
            assert!(stalled.collect().await.is_err(), "{version:?}");
        }
        Ok(())
    });
}

#[test]
fn a_thousand_silent_connections_and_a_slow_client_block_nobody() {
    // Below the limit nobody waits. At the limit, a silent connection makes room after a second.
    for (limit, max_wait) in [(10_000, millis(50)), (600, millis(1_200))] {
        simulate(1, async |net| {
            let builder = Server::builder().max_connections(limit);
            let _api = Running::simulated(&net, "api", builder, hello());
            let (crowd, host) = (net.host("crowd"), net.host("client"));
            let slow = crowd.dial("api", 80).await?;
            let _slow = host.spawn({
                let rt = crowd.clone();
                async move { trickle(&rt, slow).await }
            });
            let mut silent = Vec::new();
            for _ in 0..20 {
                silent.extend(try_join_all((0..50).map(|_| crowd.dial("api", 80))).await?);
            }
            for version in [VERSIONS; 5].concat() {
                let start = host.now();
                assert_eq!(fetch(&Client::new(&host), version, "http://api/").await?, "hello");
                assert!(host.now() - start < max_wait, "{limit}: {:?}", host.now() - start);
                host.sleep(millis(500)).await;
            }
            Ok(())
        });
    }
}

/// The header timeout is far away, so the requests succeed only if silent connections are evicted.
async fn silent_sockets_make_room(rt: impl Network) -> anyhow::Result<()> {
    let api = Running::local(&rt, Server::builder().max_connections(1_001), hello());
    let slow = rt.dial("127.0.0.1", api.address.port()).await?;
    let clock = rt.clone();
    let _slow = rt.spawn(async move { trickle(&clock, slow).await });
    let mut silent = Vec::new();
    for _ in 0..1_000 {
        silent.push(rt.dial("127.0.0.1", api.address.port()).await?);
    }
    let (client, url) =
        (Client::builder().ping_timeout(secs(300)).build(&rt)?, format!("http://{}/", api.address));
    for version in VERSIONS {
        let response = mtaio::time::timeout(&rt, secs(300), fetch(&client, version, &url)).await;
        assert_eq!(response??, "hello");
    }
    Ok(())
}
on_tokio_and_smol!(
    #[ignore = "needs 5,000 file descriptors"]
    silent_sockets_make_room
);

#[test]
fn busy_connections_stay_within_the_limit_and_are_never_evicted() {
    simulate(10, async |net| {
        let (rt, running) = (net.host("api"), Arc::new(AtomicUsize::new(0)));
        let handler = async move || {
            let concurrent = running.fetch_add(1, Ordering::Relaxed) + 1;
            rt.sleep(secs(3)).await;
            running.fetch_sub(1, Ordering::Relaxed);
            concurrent.to_string()
        };
        let router = Router::new().route("/", get(handler));
        let _api = Running::simulated(&net, "api", Server::builder().max_connections(3), router);
        // The clients keep their connections open afterwards.
        let clients = [(); 8].map(|()| Client::new(&net.host("client")));
        let versions = [Version::HTTP_11, Version::HTTP_2].into_iter().cycle();
        let calls = clients
            .iter()
            .zip(versions)
            .map(|(client, version)| fetch(client, version, "http://api/"));
        let concurrent = join_all(calls).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        assert_eq!(concurrent.iter().max().unwrap(), "3");
        Ok(())
    });
}
