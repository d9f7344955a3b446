//! Clients that read an HTTP/2 connection only while they wait for a response, as curl does.

use std::convert::Infallible;
use std::io;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use bytes::Bytes;
use futures_util::future::{join, try_join_all};
use futures_util::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, stream};
use http::{HeaderMap, Version};
use http_body_util::{BodyExt, Full};
use mtaio::time::timeout;
use mtaio::{Network, Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_test::log::{Recorder, set_subscriber};

use crate::common::*;
use crate::tls::Identity;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Sends the same frames as curl 7.88: its windows are 32 MiB, so it sends no updates.
struct Curl<S> {
    stream: S,
    next_id: u32,
    pings: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Curl<S> {
    async fn new(mut stream: S) -> io::Result<Self> {
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        let mut curl = Self { stream, next_id: 1, pings: 0 };
        curl.send(SETTINGS, 0, 0, &[0, 4, 2, 0, 0, 0]).await?;
        curl.send(WINDOW_UPDATE, 0, 0, &[1, 0xff, 0, 1]).await?;
        Ok(curl)
    }

    async fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> io::Result<()> {
        let header = [0, 0, payload.len() as u8, kind, flags];
        self.stream.write_all(&[&header[..], &id.to_be_bytes(), payload].concat()).await
    }

    /// Sends `count` concurrent requests for `/`, and returns the total size of the responses.
    async fn get(&mut self, mut count: usize) -> io::Result<usize> {
        for _ in 0..count {
            let request = [0x82, 0x86, 0x84, 1, 1, b'a'];
            self.send(HEADERS, END_STREAM | END_HEADERS, self.next_id, &request).await?;
            self.next_id += 2;
        }

        let mut size = 0;
        while count > 0 {
            let mut header = [0; 9];
            self.stream.read_exact(&mut header).await?;
            let [_, high, low, kind, flags, ..] = header;
            let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
            self.stream.read_exact(&mut payload).await?;
            match (kind, flags & ACK) {
                (SETTINGS, 0) => self.send(SETTINGS, ACK, 0, &[]).await?,
                (PING, 0) => {
                    self.pings += 1;
                    self.send(PING, ACK, 0, &payload).await?;
                }
                (DATA | HEADERS, END_STREAM) => count -= 1,
                _ => {}
            }
            size += if kind == DATA { payload.len() } else { 0 };
        }
        Ok(size)
    }
}

fn sized(size: usize) -> Router {
    Router::new().route("/", get(async move || vec![0_u8; size])).route("/hi", get(async || "hi"))
}

#[test]
fn a_client_that_has_its_responses_does_not_hold_up_a_shutdown() {
    let in_small_chunks = async || {
        Body::from_stream(stream::iter((0..5_000).map(|_| Ok::<_, Infallible>(&[0_u8; 100][..]))))
    };
    let with_trailers = async || {
        let trailers = async { Some(Ok(HeaderMap::new())) };
        Body::new(Full::<Bytes>::from(vec![0; 500_000]).with_trailers(trailers))
    };
    for (router, count) in [
        (sized(500_000), 1),
        (sized(100_000), 5),
        (sized(5_000), 100),
        (Router::new().route("/", get(in_small_chunks)), 1),
        (Router::new().route("/", get(with_trailers)), 1),
    ] {
        simulate(3, async |net| {
            net.set_all_links(LINK.partial_io(0.3));
            let api = Running::simulated(&net, "api", Server::builder(), router.clone());
            let host = net.host("client");
            let mut curl = Curl::new(host.dial("api", 80).await?).await?;
            assert_eq!(curl.get(count).await?, 500_000);

            let start = host.now();
            api.shut_down().await?;
            assert!(host.now() - start < secs(6), "{:?}", host.now() - start);
            Ok(())
        });
    }
}

#[test]
fn a_client_that_has_its_response_locks_nobody_out() {
    simulate(3, async |net| {
        let builder = Server::builder().max_connections(1);
        let _api = Running::simulated(&net, "api", builder, sized(2 << 20));
        let host = net.host("client");
        let mut curl = Curl::new(host.dial("api", 80).await?).await?;
        assert_eq!(curl.get(1).await?, 2 << 20);

        let client = Client::new(&host);
        let call = fetch(&client, Version::HTTP_11, "http://api/hi");
        assert_eq!(timeout(&host, secs(4), call).await??, "hi");
        Ok(())
    });
}

#[test]
fn a_slow_download_without_window_updates_finishes_or_is_reported() {
    for (bandwidth, finishes) in [(40_000, true), (10_000, false)] {
        simulate(2, async |net| {
            net.set_all_links(LINK.bandwidth(bandwidth).buffer(8 << 20));
            let api = Running::simulated(&net, "api", Server::builder(), sized(500_000));
            let host = net.host("client");
            let mut curl = Curl::new(host.dial("api", 80).await?).await?;
            let download = async { (curl.get(1).await, host.now()) };
            let stop = async {
                host.sleep(millis(100)).await;
                (api.shut_down().await, host.now())
            };

            let ((size, received), (drained, stopped)) = join(download, stop).await;
            assert_eq!(drained.is_ok(), finishes);
            if finishes {
                assert_eq!(size?, 500_000);
                assert!(stopped >= received);
            }
            Ok(())
        });
    }
}

#[test]
fn only_large_responses_to_a_client_without_pings_cost_a_ping() {
    for (builder, size, client_pings, expected) in [
        (Server::builder(), 500_000, false, 10),
        (Server::builder(), 1_000, false, 0),
        (Server::builder(), 500_000, true, 0),
        (Server::builder().without_pings(), 500_000, false, 0),
    ] {
        simulate(1, async |net| {
            let _api = Running::simulated(&net, "api", builder.clone(), sized(size));
            let mut curl = Curl::new(net.host("client").dial("api", 80).await?).await?;
            if client_pings {
                curl.send(PING, 0, 0, &[0; 8]).await?;
            }
            for _ in 0..10 {
                assert_eq!(curl.get(1).await?, size);
            }
            assert_eq!(curl.pings, expected);
            Ok(())
        });
    }
}

#[test]
fn receipts_corrupt_no_response_and_log_no_warning() {
    let identity = Identity::new("api");
    for (server, url) in [
        (Server::builder(), "http://api/"),
        (Server::builder().tls(identity.server()), "https://api:80/"),
    ] {
        for has_partial_io in [false, true] {
            simulate(3, async |net| {
                let warnings = Recorder::warnings();
                let _subscriber = set_subscriber(warnings.clone());
                net.set_all_links(if has_partial_io { LINK.partial_io(0.5) } else { LINK });
                let api = Running::simulated(&net, "api", server.clone(), sized(40_000));
                let client =
                    Client::builder().tls(identity.trusted()).build(&net.host("client"))?;

                let calls = (0..20).map(|_| fetch(&client, Version::HTTP_2, url));
                assert_eq!(try_join_all(calls).await?.concat(), "\0".repeat(800_000));
                api.shut_down().await?;
                // h2 sees a receipt whose header is split between two reads.
                assert!(has_partial_io || warnings.fields().is_empty(), "{:?}", warnings.fields());
                Ok(())
            });
        }
    }
}
