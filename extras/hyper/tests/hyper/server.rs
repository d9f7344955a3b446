//! Requests and responses.

use std::assert_matches;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use http::{Request, Response, Uri, Version};
use http_body_util::BodyExt;
use mtaio::{CancellationToken, Runtime, RuntimeExt, with_causes};
use mtaio_hyper::{BindError, Client, RequestBody, Server};
use mtaio_runtime::Network;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use tower::service_fn;

use crate::common::*;

#[test]
fn one_port_serves_both_protocols_with_the_query_and_the_peer() {
    simulate(3, async |net| {
        let query = get(async |uri: Uri| uri.query().unwrap_or_default().to_owned());
        let _api = Running::simulated(&net, "api", Server::builder(), hello().route("/q", query));
        let host = net.host("client");
        let client = Client::new(&host);
        for version in VERSIONS {
            assert_eq!(client.send(request(version, "http://api/")).await?.version(), version);
            assert_eq!(fetch(&client, version, "http://api/q?a=1&b").await?, "a=1&b");
            let peer = fetch(&client, version, "http://api/peer").await?;
            assert_eq!(peer.parse::<std::net::SocketAddr>()?.ip(), host.ip());
        }
        Ok(())
    });
}

#[test]
fn the_date_header_follows_the_runtime_clock() {
    simulate(1, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = Client::new(&host);
        for version in [VERSIONS, VERSIONS].concat() {
            let response = client.send(request(version, "http://api/")).await?;
            let date = httpdate::parse_http_date(response.headers()["date"].to_str()?)?;
            assert!(host.wall_clock().duration_since(date)? < millis(1_100));
            host.sleep(secs(5)).await;
        }
        Ok(())
    });
}

#[test]
fn a_service_error_becomes_a_500() {
    simulate(1, async |net| {
        let failing = service_fn(async |_| Err::<Response<String>, _>(io::Error::other("secret")));
        let api = net.host("api");
        let stop = CancellationToken::new();
        let _api = api.spawn(Server::bind(&api, "0.0.0.0:80")?.serve(failing, &stop));
        let client = Client::new(&net.host("client"));
        for version in VERSIONS {
            let response = client.send(request(version, "http://api/")).await?;
            assert_eq!(response.status(), 500);
            assert_eq!(response.collect().await?.to_bytes(), "");
        }
        Ok(())
    });
}

async fn panics() -> &'static str {
    panic!("a bug in the handler")
}

#[test]
fn a_handler_panic_fails_the_simulation() {
    for version in VERSIONS {
        let result = Sim::try_run(0, async |rt: Sim| {
            let net = Net::new(&rt);
            let router = Router::new().route("/", get(panics));
            let api = Running::simulated(&net, "api", Server::builder(), router);
            let _ = fetch(&Client::new(&net.host("client")), version, "http://api/").await;
            api.shut_down().await
        });
        assert_eq!(result.unwrap_err().panic_message(), Some("a bug in the handler"));
    }
}

async fn a_handler_panic_ends_only_its_request(rt: impl Network) -> anyhow::Result<()> {
    let api = Running::local(&rt, Server::builder(), hello().route("/panic", get(panics)));
    let (client, url) = (Client::new(&rt), format!("http://{}/", api.address));
    for version in VERSIONS {
        fetch(&client, version, &format!("{url}panic")).await.unwrap_err();
        assert_eq!(fetch(&client, version, &url).await?, "hello");
    }
    drop(client);
    Ok(api.shut_down().await?)
}
on_tokio_and_smol!(a_handler_panic_ends_only_its_request);

async fn large_bodies_arrive_intact(rt: impl Network) -> anyhow::Result<()> {
    let echo = post(async |body: Body| body.collect().await.unwrap().to_bytes());
    let api = Running::local(&rt, Server::builder(), Router::new().route("/", echo));
    let body: String = (0..400_000).map(|number| format!("{number},")).collect();
    for version in VERSIONS {
        let request = Request::post(format!("http://{}/", api.address)).version(version);
        let response = Client::new(&rt).send(request.body(body.clone())?).await?;
        assert!(response.collect().await?.to_bytes() == body);
    }
    Ok(())
}
on_tokio_and_smol!(large_bodies_arrive_intact);

#[test]
fn an_upgraded_connection_outlives_the_timeouts() {
    simulate(1, async |net| {
        let (api, host) = (net.host("api"), net.host("client"));
        let rt = api.clone();
        let upgrade = service_fn(move |request: Request<RequestBody>| {
            let clock = rt.clone();
            let greet = async move {
                let mut stream = hyper::upgrade::on(request).await.unwrap();
                clock.sleep(secs(600)).await;
                let write = |cx: &mut std::task::Context<'_>| {
                    hyper::rt::Write::poll_write(std::pin::Pin::new(&mut stream), cx, b"!")
                };
                std::future::poll_fn(write).await.unwrap();
            };
            rt.spawn(greet).detach();
            let response = Response::builder().status(101).header("upgrade", "greeting");
            std::future::ready(Ok::<_, Infallible>(response.body(String::new()).unwrap()))
        });
        let stop = CancellationToken::new();
        let _api = api.spawn(Server::bind(&api, "0.0.0.0:80")?.serve(upgrade, &stop));
        let mut stream = host.dial("api", 80).await?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: greeting\r\n\r\n")
            .await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        assert!(text.starts_with("HTTP/1.1 101") && text.ends_with("\r\n\r\n!"), "{text}");
        Ok(())
    });
}

#[test]
fn oversized_headers_are_rejected() {
    simulate(1, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        for version in VERSIONS {
            for (size, is_served) in [(60_000, true), (140_000, false)] {
                let mut request = request(version, "http://api/");
                request.headers_mut().insert("cookie", "a".repeat(size).parse()?);
                let response = Client::new(&net.host("client")).send(request).await;
                assert_eq!(response.is_ok_and(|response| response.status() == 200), is_served);
            }
        }
        assert_eq!(
            fetch(&Client::new(&net.host("client")), Version::HTTP_11, "http://api/").await?,
            "hello"
        );
        Ok(())
    });
}

#[test]
fn invalid_settings_and_a_taken_port_are_reported() {
    simulate(1, async |net| {
        let host = net.host("api");
        let range = "expected more than zero and at most one year";
        let server = Server::builder;
        for (builder, expected) in [
            (server().max_connections(0), "`max_connections`: 0, expected 1 or more".to_owned()),
            (server().header_timeout(Duration::ZERO), format!("`header_timeout`: 0ns, {range}")),
            (
                server().idle_timeout(secs(1 << 40)),
                format!("`idle_timeout`: 1099511627776s, {range}"),
            ),
            (server().drain_within(Duration::ZERO), format!("`drain_within`: 0ns, {range}")),
        ] {
            let error = builder.bind(&host, "0.0.0.0:80").unwrap_err();
            assert_eq!(error.to_string(), format!("invalid {expected}"));
        }
        assert_eq!(
            Server::bind(&host, "8080").unwrap_err().to_string(),
            "invalid `address`: \"8080\", expected an IP address and a port, such as `0.0.0.0:8080`"
        );
        let _first = Server::bind(&host, "0.0.0.0:80")?;
        let error = Server::bind(&host, "0.0.0.0:80").unwrap_err();
        assert!(with_causes(&error).starts_with("failed to listen on 0.0.0.0:80: "));
        assert_eq!(error.to_string(), "failed to listen on 0.0.0.0:80");
        assert_eq!(format!("{error:#}"), with_causes(&error));
        assert_matches!(error, BindError::Io { source, .. } if source.kind() == io::ErrorKind::AddrInUse);
        Ok(())
    });
}

#[test]
fn the_protocol_is_detected_wherever_the_first_bytes_are_split() {
    const SETTINGS_FRAME: &str = "\x04\0\0\0\0\0";
    let http2 = ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", SETTINGS_FRAME);
    let http1 = ("PRINT / HTTP/1.1\r\nhost: api\r\n\r\n", "HTTP/1.1 405");

    simulate(1, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        for (greeting, expected) in [http2, http1] {
            for size in 1..=greeting.len() {
                let mut stream = host.dial("api", 80).await?;
                for piece in greeting.as_bytes().chunks(size) {
                    stream.write_all(piece).await?;
                    host.sleep(millis(10)).await;
                }
                let reply = read_until(&mut stream, expected).await;
                assert!(reply.len() <= 12, "the reply should start with it: {reply:?}");
            }
        }
        Ok(())
    });
}
