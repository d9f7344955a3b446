//! A gateway passes on what its callers send, and doesn't blame the upstream for their faults.

use std::future::ready;
use std::io;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request as Received;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt as _, stream};
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, UPGRADE};
use http::{Request, StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::policy::{CircuitBreaker, Endpoints, Limit, Policy, PolicySettings};
use mtaio::time::timeout;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::{BaseUrl, Failure};
use mtaio_hyper::{Client, Server};

use crate::common::*;
use crate::tls::Identity;

/// Responds once it has read the whole request. `/echo` responds immediately, with the request's body.
fn api() -> Router {
    let echo = axum::routing::post(async |request: Received| Response::new(request.into_body()));
    Router::new().route("/echo", echo).fallback(async |_: Bytes| "done")
}

/// An upload that fails after its first chunk.
fn broken_upload(rt: &impl Runtime) -> Body {
    let rt = rt.clone();
    let failure = stream::once(async move {
        rt.sleep(millis(100)).await;
        Err(io::Error::from(io::ErrorKind::ConnectionReset))
    });
    Body::from_stream(stream::iter([Ok(Bytes::from("first"))]).chain(failure))
}

#[test]
fn failed_uploads_do_not_open_the_breaker() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let _api = Running::simulated(&net, "api", Server::builder(), api());
            let host = net.host("gateway");
            let client = ClientLayer::new(&host)?.streaming().wrap(Client::new(&host));
            let upload = || Request::put("http://api/").version(version);
            for _ in 0..30 {
                let error = client.send(upload().body(broken_upload(&host))?).await.unwrap_err();
                assert_eq!(error.policy().failed(), Some(&Failure::RequestBody));
                assert!(error.is_retryable() && !error.is_outage());
            }
            assert_eq!(client.send(upload().body(Body::from("whole"))?).await?.status(), 200);
            Ok(())
        });
    }
}

#[test]
fn an_upload_that_ends_early_is_not_an_outage() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), api());
        let body = Body::from_stream(stream::iter([io::Result::Ok("short")]));
        let upload = Request::put("http://api/").header(CONTENT_LENGTH, 100).body(body)?;
        let error = Client::new(&net.host("gateway")).send(upload).await.unwrap_err();
        assert!(!error.is_outage(), "{error:?}");
        Ok(())
    });
}

#[test]
fn failed_uploads_move_no_traffic_to_the_backup() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), api());
        let host = net.host("gateway");
        let urls: [BaseUrl; 2] = ["http://api".parse()?, "http://backup".parse()?];
        let endpoints = Endpoints::in_order(urls).build(&host)?;
        let layer = ClientLayer::new(&host)?.upstream_endpoints(&endpoints).streaming();
        let client = layer.wrap(Client::new(&host));
        for _ in 0..30 {
            client.send(Request::post("/").body(broken_upload(&host))?).await.unwrap_err();
        }
        let stats = endpoints.stats().endpoints;
        assert_eq!((stats[0].attempts, stats[0].failures, stats[1].attempts), (30, 0, 0));
        Ok(())
    });
}

#[test]
fn an_upload_that_fails_during_the_response_does_not_open_the_breaker() {
    for version in VERSIONS {
        simulate(3, async |net| {
            let _api = Running::simulated(&net, "api", Server::builder(), api());
            let host = net.host("gateway");
            let layer = ClientLayer::new(&host)?.streaming().cover_bodies(secs(30))?;
            let client = layer.wrap(Client::new(&host));
            for _ in 0..30 {
                let upload = Request::post("http://api/echo").version(version);
                let response = client.send(upload.body(broken_upload(&host))?).await?;
                assert!(response.collect().await.is_err());
            }
            Ok(())
        });
    }
}

#[test]
fn the_body_errors_of_another_client_can_be_identified() {
    simulate(1, async |net| {
        let is_body_error = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
        let settings = PolicySettings { retry: None, ..PolicySettings::default() };
        for (kind, opens) in
            [(io::ErrorKind::UnexpectedEof, false), (io::ErrorKind::ConnectionReset, true)]
        {
            let http = tower::service_fn(move |_| ready(Err::<Response, _>(io::Error::from(kind))));
            let layer = ClientLayer::with_settings(&net.host("gateway"), &settings)?;
            let client = layer.body_error_if(is_body_error).wrap(http);
            let mut is_open = false;
            for _ in 0..30 {
                let error = client.send(Request::post("http://api/").body(())?).await.unwrap_err();
                is_open |= error.policy().is_refused();
            }
            assert_eq!(is_open, opens, "{kind}");
        }
        Ok(())
    });
}

#[test]
fn split_cookies_are_joined() {
    simulate(1, async |net| {
        let cookies = Router::new().fallback(async |request: Received| {
            format!("{:?}", request.headers().get_all(COOKIE).iter().collect::<Vec<_>>())
        });
        let _api = Running::simulated(&net, "api", Server::builder(), cookies);
        let host = net.host("gateway");
        let layer = ClientLayer::new(&host)?.upstreams(["http://api"])?.streaming();
        let client = layer.wrap(Client::new(&host));
        let forward = Router::new()
            .fallback(async move |request: Received| client.send(request).await.unwrap());
        let _gateway = Running::simulated(&net, "gateway", Server::builder(), forward);

        let mut request = request(Version::HTTP_2, "http://gateway/");
        for cookie in ["a=1", "b=2; c=3", "d=4"] {
            request.headers_mut().append(COOKIE, cookie.parse()?);
        }
        let response = Client::new(&net.host("client")).send(request).await?;
        assert_eq!(response.collect().await?.to_bytes(), r#"["a=1; b=2; c=3; d=4"]"#);
        Ok(())
    });
}

#[test]
fn an_upgrade_uses_http1_although_the_upstream_offers_http2() {
    simulate(2, async |net| {
        let router = Router::new().fallback(async |request: Received| {
            let Some(protocol) = request.headers().get(UPGRADE).cloned() else {
                return StatusCode::OK.into_response();
            };
            (StatusCode::SWITCHING_PROTOCOLS, [(UPGRADE, protocol)]).into_response()
        });
        let (identity, host) = (Identity::new("api"), net.host("gateway"));
        let _api =
            Running::simulated(&net, "api", Server::builder().tls(identity.server()), router);
        let http = Client::builder().tls(identity.trusted()).build(&host)?;
        let client = ClientLayer::new(&host)?.upstreams(["https://api:80"])?.wrap(http);

        // Ordinary requests use HTTP/2 before and after the upgrade.
        for _ in 0..2 {
            let response = client.send(request(Version::HTTP_11, "/")).await?;
            assert_eq!((response.version(), response.status().as_u16()), (Version::HTTP_2, 200));

            let upgrade = Request::get("/").header(CONNECTION, "upgrade").header(UPGRADE, "chat");
            let response = client.send(upgrade.body(String::new())?).await?;
            assert_eq!((response.version(), response.status().as_u16()), (Version::HTTP_11, 101));
            hyper::upgrade::on(response).await?;
        }
        Ok(())
    });
}

/// `curl --http2` offers `h2c` with an ordinary request.
#[test]
fn an_h2c_offer_reaches_an_upstream_that_has_only_http2() {
    simulate(1, async |net| {
        let (identity, host) = (Identity::new("api"), net.host("gateway"));
        let mut tls = identity.server();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let _api = Running::simulated(&net, "api", Server::builder().tls(tls), hello());
        let offer = || {
            let offer = Request::get("/").header(CONNECTION, "Upgrade, HTTP2-Settings");
            offer.header(UPGRADE, "h2c").header("http2-settings", "AAMAAABk").body(String::new())
        };
        let layer = ClientLayer::new(&host)?.upstreams(["https://api:80"])?;
        let client = layer.wrap(Client::builder().tls(identity.trusted()).build(&host)?);
        assert_eq!(client.send(request(Version::HTTP_11, "/")).await?.status(), 200);

        let response = client.send(offer()?).await?;
        assert_eq!((response.status().as_u16(), response.version()), (200, Version::HTTP_2));
        Ok(())
    });
}

/// The host fails every complete request, and two of three uploads break.
#[test]
fn failed_uploads_do_not_vouch_for_a_broken_host() {
    simulate(1, async |net| {
        let mut reached = Vec::new();
        for (name, broken_uploads) in [("control", 0), ("api", 2)] {
            let api = Router::new().fallback(async |_: Bytes| StatusCode::SERVICE_UNAVAILABLE);
            let _api = Running::simulated(&net, name, Server::builder(), api);
            let (host, url) = (net.host("gateway"), format!("http://{name}/"));
            let client = ClientLayer::new(&host)?.streaming().wrap(Client::new(&host));
            let mut count = 0;
            for _ in 0..60 {
                for _ in 0..broken_uploads {
                    client.send(Request::post(&url).body(broken_upload(&host))?).await.unwrap_err();
                }
                let result = client.send(Request::post(&url).body(Body::empty())?).await;
                count += u32::from(result.is_ok());
            }
            reached.push(count);
        }
        assert!(reached[0] < 30 && reached[1] == reached[0], "{reached:?} of 60 reached the host");
        Ok(())
    });
}

#[test]
fn a_timeout_lowers_an_adaptive_limit_unless_the_upload_has_stalled() {
    for is_stalled in [true, false] {
        simulate(1, async |net| {
            let hang = Router::new().fallback(async |_: Bytes| std::future::pending::<()>().await);
            let _api = Running::simulated(&net, "api", Server::builder(), hang);
            let host = net.host("gateway");
            let limiter = AdaptiveConcurrency::new(&host, Adaptation::new().start(10))?;
            let limit = Limit::new(&limiter);
            let layer = ClientLayer::with_policy(&host, move |rt, _| {
                Policy::builder(rt).limit(limit.clone()).timeout(secs(1)).build()
            })?;
            let client = layer.streaming().wrap(Client::new(&host));

            for _ in 0..30 {
                let stall = stream::pending::<io::Result<Bytes>>();
                let body = if is_stalled { Body::from_stream(stall) } else { Body::from("whole") };
                client.send(Request::post("http://api/").body(body)?).await.unwrap_err();
            }
            assert_eq!(limiter.limit() >= 10, is_stalled, "the limit is {}", limiter.limit());
            Ok(())
        });
    }
}

/// The connection's task reads the body, and a caller that disconnects polls nothing first.
#[test]
fn max_silence_excludes_the_time_in_a_stalled_upload() {
    // Callers leave after 2 s, so they wait 1.5 s for the host, or 0.1 s, or not at all.
    for (stall, is_noticed) in [(millis(500), true), (millis(1_900), false), (secs(9), false)] {
        simulate(1, async |net| {
            let hang = Router::new().fallback(async |_: Bytes| std::future::pending::<()>().await);
            let _api = Running::simulated(&net, "api", Server::builder(), hang);
            let host = net.host("gateway");

            let limit = secs(5);
            let urls: [BaseUrl; 1] = ["http://api".parse()?];
            let endpoints = Endpoints::in_order(urls).max_silence(limit).build(&host)?;
            let layers = [
                ClientLayer::new(&host)?.max_silence(limit)?,
                ClientLayer::with_policy(&host, move |rt, _| {
                    let breaker = CircuitBreaker::builder(rt).max_silence(limit).build()?;
                    Policy::builder(rt).breaker(&breaker).build()
                })?,
                ClientLayer::new(&host)?.upstream_endpoints(&endpoints),
            ];

            for (index, layer) in layers.into_iter().enumerate() {
                let client = layer.streaming().wrap(Client::new(&host));
                let mut is_rejected = false;
                for _ in 0..20 {
                    let chunks = stream::once(host.sleep(stall)).map(|()| io::Result::Ok("last"));
                    let request = Request::post("http://api/").body(Body::from_stream(chunks))?;
                    let client = client.clone();
                    let call = host.spawn(async move { client.send(request).await.map(drop) });
                    is_rejected |= timeout(&host, secs(2), call).await.is_ok();
                }

                let is_ejected = endpoints.stats().endpoints[0].ejections > 0;
                assert_eq!(is_rejected || is_ejected, is_noticed, "layer {index}, {stall:?}");
            }
            Ok(())
        });
    }
}
