//! HTTP/2 pings find dead peers, and end no healthy call.

use std::future::pending;
use std::io;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use futures_util::future::{Either, join, select};
use futures_util::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use http::{Request, Version};
use http_body_util::BodyExt;
use mtaio::time::timeout;
use mtaio::{Accept, CancellationToken, Network, Retryable, Runtime, RuntimeExt, with_causes};
use mtaio_hyper::{Client, Server};

use crate::common::*;

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const EMPTY_SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
/// `GET http://a/` on stream 1.
const REQUEST: &[u8] = &[0, 0, 6, 1, 5, 0, 0, 0, 1, 0x82, 0x86, 0x84, 1, 1, b'a'];
/// An empty 200 response on stream 1.
const RESPONSE: &[u8] = &[0, 0, 1, 1, 5, 0, 0, 0, 1, 0x88];

/// Does nothing but acknowledge pings for half an hour. Returns the second of each.
async fn pings_received(
    rt: &impl Runtime,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<Vec<u64>> {
    let (start, mut seconds, mut header) = (rt.now(), Vec::new(), [0; 9]);
    let mut end = std::pin::pin!(rt.sleep(secs(1_830)));
    while let Either::Left((read, _)) = select(stream.read_exact(&mut header), &mut end).await {
        read?;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
        stream.read_exact(&mut payload).await?;
        if header[3] == 6 {
            seconds.push((rt.now() - start + millis(100)).as_secs());
            stream.write_all(&[&[0, 0, 8, 6, 1, 0, 0, 0, 0], &payload[..]].concat()).await?;
        }
    }
    Ok(seconds)
}

#[test]
fn the_client_pings_less_often_than_grpc_servers_allow() {
    for (builder, expected) in [
        (Client::builder(), &[360, 720, 1_080, 1_440, 1_800][..]),
        (Client::builder().ping_interval(secs(900)), &[900, 1_800]),
        (Client::builder().without_pings(), &[]),
    ] {
        simulate(2, async |net| {
            let api = net.host("api");
            let listener = api.listen(80)?;
            let client = builder.clone().build(&net.host("client"))?;
            let server = async {
                let (mut stream, _) = Accept::accept(&listener).await?;
                stream.read_exact(&mut [0; PREFACE.len()]).await?;
                stream.write_all(EMPTY_SETTINGS).await?;
                let pings = pings_received(&api, &mut stream).await?;
                stream.write_all(RESPONSE).await?;
                io::Result::Ok((pings, stream))
            };
            let (served, body) = join(server, fetch(&client, Version::HTTP_2, "http://api/")).await;
            assert_eq!((&*served?.0, &*body?), (expected, ""));
            Ok(())
        });
    }
}

#[test]
fn the_server_pings_as_configured() {
    for (builder, expected) in [
        (Server::builder(), 30),
        (Server::builder().ping_interval(secs(900)), 2),
        (Server::builder().without_pings(), 0),
    ] {
        simulate(2, async |net| {
            let router = Router::new().route("/", get(pending::<()>));
            let _api = Running::simulated(&net, "api", builder.clone(), router);
            let host = net.host("client");
            let mut stream = host.dial("api", 80).await?;
            stream.write_all(&[PREFACE, EMPTY_SETTINGS, REQUEST].concat()).await?;
            assert_eq!(pings_received(&host, &mut stream).await?.len(), expected);
            Ok(())
        });
    }
}

#[test]
fn slow_transfers_finish_although_pings_wait_behind_them() {
    const SIZE: usize = 3_000_000;
    let eager_server = Server::builder().ping_interval(secs(2)).ping_timeout(secs(2));
    let eager_client = Client::builder().ping_interval(secs(2)).ping_timeout(secs(2));
    for (server, client) in [(Server::builder(), Client::builder()), (eager_server, eager_client)] {
        // With the large buffer, a whole window is written long before it arrives.
        for (bandwidth, buffer) in [(32_000, 4 << 20), (64_000, 64 << 10)] {
            simulate(1, async |net| {
                net.set_all_links(LINK.bandwidth(bandwidth).buffer(buffer));
                let count =
                    async |body: Body| body.collect().await.unwrap().to_bytes().len().to_string();
                let router = Router::new().route("/", post(count).get(async || vec![0_u8; SIZE]));
                let _api = Running::simulated(&net, "api", server.clone(), router);
                let client = client.clone().build(&net.host("client"))?;
                let upload = Request::post("http://api/").version(Version::HTTP_2);
                let response = client.send(upload.body(Body::from(vec![0; SIZE]))?).await?;
                assert_eq!(response.collect().await?.to_bytes(), SIZE.to_string());
                assert_eq!(fetch(&client, Version::HTTP_2, "http://api/").await?.len(), SIZE);
                Ok(())
            });
        }
    }
}

#[test]
fn a_silent_connection_gets_no_new_calls_but_keeps_its_old_ones() {
    for builder in [Client::builder(), Client::builder().without_pings()] {
        simulate(5, async |net| {
            let _api = Running::simulated(&net, "api", Server::builder(), hello());
            let host = net.host("client");
            let client = builder.clone().build(&host)?;
            let first = fetch(&client, Version::HTTP_2, "http://api/peer").await?;
            net.partition(["client"], ["api"]);
            let mut calls = Vec::new();
            for wait in [19, 2, 1] {
                calls.push(host.spawn(client.send(request(Version::HTTP_2, "http://api/peer"))));
                host.sleep(secs(wait)).await;
            }
            net.heal();
            for (call, is_reused) in calls.into_iter().zip([true, true, false]) {
                assert_eq!(call.await??.collect().await?.to_bytes() == first, is_reused);
            }
            Ok(())
        });
    }
}

fn assert_about(took: Duration, seconds: u64) {
    assert!(took.abs_diff(secs(seconds)) < secs(1), "{took:?}, expected {seconds} s");
}

#[test]
fn a_ping_fails_the_calls_on_a_dead_connection() {
    let eager = Client::builder().ping_interval(secs(10)).ping_timeout(secs(5));
    for (builder, seconds) in [(Client::builder(), 380), (eager, 15)] {
        simulate(3, async |net| {
            net.set_all_links(LINK.partial_io(0.3));
            let router = hello().route("/upload", post(async |_: String| ()));
            let _api = Running::simulated(&net, "api", Server::builder(), router);
            let host = net.host("client");
            let client = builder.clone().build(&host)?;
            // Data that has provably arrived doesn't extend the timeout.
            let upload = Request::post("http://api/upload").version(Version::HTTP_2);
            client.send(upload.body("x".repeat(500_000))?).await?;
            fetch(&client, Version::HTTP_2, "http://api/").await?;
            net.partition(["client"], ["api"]);
            let start = host.now();
            let error = client.send(request(Version::HTTP_2, "http://api/")).await.unwrap_err();
            assert_about(host.now() - start, seconds);
            assert!(error.is_retryable() && !error.is_connect(), "{error:?}");
            assert!(
                with_causes(&error).ends_with("did not acknowledge an HTTP/2 ping"),
                "{error:?}"
            );
            net.heal();
            assert_eq!(fetch(&client, Version::HTTP_2, "http://api/").await?, "hello");
            Ok(())
        });
    }
}

#[test]
fn an_upload_to_a_dead_server_fails_although_no_ping_can_be_written() {
    simulate(2, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = Client::builder().ping_interval(secs(10)).build(&host)?;
        fetch(&client, Version::HTTP_2, "http://api/").await?;
        net.partition(["client"], ["api"]);
        let upload = Request::post("http://api/").version(Version::HTTP_2);
        let call = client.send(upload.body("x".repeat(500_000))?);
        timeout(&host, secs(45), call).await?.unwrap_err();
        Ok(())
    });
}

#[test]
fn the_server_cancels_the_request_of_a_client_that_has_vanished() {
    simulate(3, async |net| {
        let dropped = CancellationToken::new();
        let token = dropped.clone();
        let stuck = async move || {
            let _guard = token.drop_guard();
            pending::<()>().await;
        };
        let router = Router::new().route("/", get(stuck));
        let _api = Running::simulated(&net, "api", Server::builder(), router);
        let host = net.host("client");
        let _call = host.spawn(Client::new(&host).send(request(Version::HTTP_2, "http://api/")));
        let start = host.now();
        host.sleep(secs(1)).await;
        net.partition(["client"], ["api"]);
        dropped.cancelled().await;
        assert_about(host.now() - start, 120);
        Ok(())
    });
}

#[test]
fn a_connection_that_dies_during_an_upload_gets_no_new_calls() {
    for builder in [Client::builder(), Client::builder().without_pings()] {
        simulate(3, async |net| {
            net.set_all_links(LINK.bandwidth(100_000));
            let discard = async |body: Body| drop(body.collect().await);
            let router = hello().route("/upload", post(discard));
            let _api = Running::simulated(&net, "api", Server::builder(), router);
            let host = net.host("client");
            let client = builder.clone().build(&host)?;
            let first = fetch(&client, Version::HTTP_2, "http://api/peer").await?;
            let upload = Request::post("http://api/upload").version(Version::HTTP_2);
            let upload = host.spawn(client.send(upload.body("x".repeat(900_000))?));
            assert_eq!(fetch(&client, Version::HTTP_2, "http://api/peer").await?, first);

            // The socket is full, so no further request can even be written.
            net.partition(["client"], ["api"]);
            host.sleep(secs(22)).await;
            let call = host.spawn(client.send(request(Version::HTTP_2, "http://api/peer")));
            host.sleep(secs(1)).await;
            net.heal();
            assert_ne!(call.await??.collect().await?.to_bytes(), first);
            assert_eq!(upload.await??.status(), 200);
            Ok(())
        });
    }
}
