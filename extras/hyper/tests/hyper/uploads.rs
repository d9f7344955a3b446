//! Callers of a gateway that abandon their uploads harm neither the upstream nor other callers.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request as Received;
use axum::response::IntoResponse;
use futures_util::AsyncWriteExt;
use futures_util::future::join_all;
use http::{Request, StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::RuntimeExt;
use mtaio::policy::Endpoints;
use mtaio_http::ClientLayer;
use mtaio_http::client::BaseUrl;
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::Net;

use crate::common::*;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fn post(url: &str) -> Request<String> {
    Request::post(url).body(String::new()).unwrap()
}

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags][..], &id.to_be_bytes(), payload].concat()
}

/// A gateway to `api`, which answers 502 if there is no response.
fn gateway(net: &Net, upstream: Version, endpoints: Option<&Endpoints<BaseUrl>>) -> Running {
    let host = net.host("gateway");
    let http = tower::ServiceExt::map_request(Client::new(&host), move |mut request: Received| {
        *request.version_mut() = upstream;
        request
    });
    let mut layer = ClientLayer::new(&host).unwrap();
    if let Some(endpoints) = endpoints {
        layer = layer.upstream_endpoints(endpoints);
    }
    let client = layer.streaming().wrap(http);
    let forward = Router::new().fallback(async move |mut request: Received| {
        *request.uri_mut() = "http://api/".parse().unwrap();
        match client.send(request).await {
            Ok(response) => response.into_response(),
            Err(error) => (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
        }
    });
    Running::simulated(net, "gateway", Server::builder(), forward)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Exit {
    Close,
    Reset,
    Stall,
    ResetStream(u8),
}

/// Thirty callers send five bytes of an upload and leave. Returns what went wrong.
fn abandon_uploads(caller: Version, exits: &[Exit]) -> Vec<String> {
    let faults = Mutex::new(std::collections::BTreeSet::new());
    for (&exit, upstream, has_length) in exits.iter().flat_map(|exit| {
        VERSIONS
            .into_iter()
            .flat_map(move |version| [(exit, version, true), (exit, version, false)])
    }) {
        for has_endpoints in [false, true] {
            simulate(1, async |net| {
                let urls: [BaseUrl; 2] = ["http://api".parse()?, "http://backup".parse()?];
                let endpoints = Endpoints::in_order(urls).build(&net.host("gateway"))?;
                let stored = Arc::<AtomicU32>::default();
                let counter = Arc::clone(&stored);
                let api = Router::new().fallback(async move |body: Bytes| {
                    counter.fetch_add(u32::from(body == "first"), Relaxed);
                });
                let _api = Running::simulated(&net, "api", Server::builder(), api);
                let (_gateway, host) = (
                    gateway(&net, upstream, has_endpoints.then_some(&endpoints)),
                    net.host("client"),
                );
                let start = if caller == Version::HTTP_2 {
                    let mut head = vec![0x83, 0x86, 0x84, 1, 1, b'a'];
                    if has_length {
                        head.extend([0x0f, 0x0d, 2, b'9', b'9']);
                    }
                    let (head, data) = (frame(1, 4, 1, &head), frame(0, 0, 1, b"first"));
                    [PREFACE, &frame(4, 0, 0, &[]), &head, &data].concat()
                } else if has_length {
                    b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 99\r\n\r\nfirst".to_vec()
                } else {
                    b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nfirst\r\n".to_vec()
                };
                let upload = async || {
                    let mut stream = host.connect("gateway:80").await.unwrap();
                    stream.write_all(&start).await.unwrap();
                    host.sleep(millis(200)).await;
                    match exit {
                        Exit::Close => stream.close().await.unwrap(),
                        Exit::Reset => stream.reset(),
                        Exit::Stall => host.sleep(secs(10)).await,
                        Exit::ResetStream(code) => {
                            stream.write_all(&frame(3, 0, 1, &[0, 0, 0, code])).await.unwrap();
                        }
                    }
                    host.sleep(millis(200)).await;
                };
                join_all((0..30).map(|_| upload())).await;

                let case = format!("{exit:?}, upstream {upstream:?}, length {has_length}");
                let response = Client::new(&host).send(post("http://gateway/")).await?;
                if response.status() != 200 {
                    let body = response.collect().await?.to_bytes();
                    faults.lock().unwrap().insert(format!("{case}: {body:?}"));
                }
                let failures = endpoints.stats().endpoints[0].failures;
                if failures > 0 {
                    faults.lock().unwrap().insert(format!("{case}: {failures} endpoint failures"));
                }
                let stored = stored.load(Relaxed);
                if stored > 0 {
                    faults
                        .lock()
                        .unwrap()
                        .insert(format!("{case}: {stored} partial uploads stored"));
                }
                Ok(())
            });
        }
    }
    faults.into_inner().unwrap().into_iter().collect()
}

#[test]
fn callers_that_disconnect_during_uploads_harm_nobody() {
    for caller in VERSIONS {
        let faults = abandon_uploads(caller, &[Exit::Close, Exit::Reset]);
        assert!(faults.is_empty(), "{caller:?}: {faults:#?}");
    }
}

#[test]
fn http2_callers_that_cancel_uploads_harm_nobody() {
    let faults = abandon_uploads(Version::HTTP_2, &[8, 2, 0].map(Exit::ResetStream));
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn callers_that_go_silent_during_uploads_harm_nobody() {
    let faults = VERSIONS.map(|caller| abandon_uploads(caller, &[Exit::Stall]));
    assert!(faults.iter().all(Vec::is_empty), "{faults:#?}");
}
