//! The pool, errors, streaming, and the client under other layers.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use futures_util::{StreamExt, stream};
use http::{Request, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::rt::{Executor as _, Timer as _};
use mtaio::time::Deadline;
use mtaio::{Ambient, CancellationToken, Retryable, RuntimeExt, with_causes};
use mtaio_http::ClientLayer;
use mtaio_hyper::rt::{Executor, Timer};
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::common::*;

#[test]
fn a_connection_is_reused_until_the_idle_timeout() {
    simulate(3, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let host = net.host("client");
        let client = Client::new(&host);
        for version in VERSIONS {
            let first = fetch(&client, version, "http://api/peer").await?;
            host.sleep(secs(29)).await;
            assert_eq!(fetch(&client.clone(), version, "http://api/peer").await?, first);
            host.sleep(secs(31)).await;
            assert_ne!(fetch(&client, version, "http://api/peer").await?, first);
        }
        Ok(())
    });
}

#[test]
fn the_least_recently_used_host_loses_its_pool() {
    simulate(1, async |net| {
        let _servers =
            ["a", "b", "c"].map(|name| Running::simulated(&net, name, Server::builder(), hello()));
        let client = Client::builder().max_hosts(2).build(&net.host("client"))?;
        let mut peers = Vec::new();
        for name in ["a", "b", "a", "c", "a", "b"] {
            peers.push(fetch(&client, Version::HTTP_2, &format!("http://{name}/peer")).await?);
        }
        assert_eq!(peers[0], peers[4]);
        assert_ne!(peers[1], peers[5]);
        Ok(())
    });
}

#[test]
fn connect_errors_name_the_host_but_not_the_query() {
    simulate(1, async |net| {
        let (_api, host) = (net.host("api"), net.host("client"));
        let send = || Client::new(&host).send(request(Version::HTTP_11, "http://api/?key=secret"));
        let refused = send().await.unwrap_err();
        assert_eq!(refused.to_string(), "failed to connect to http://api:80");
        assert!(refused.is_connect() && !refused.is_permanent());

        net.set_all_links(LINK.hanging_connects(1.0));
        let hanging = send().await.unwrap_err();
        assert!(hanging.is_connect());
        assert!(with_causes(&hanging).ends_with("timed out after 8s"), "{hanging:?}");
        assert!(!format!("{refused:?} {hanging:?}").contains("secret"));
        Ok(())
    });
}

#[test]
fn invalid_urls_are_rejected_before_connecting() {
    simulate(1, async |net| {
        let _api = Running::simulated(&net, "api", Server::builder(), hello());
        let client = Client::new(&net.host("client"));
        for (url, expected) in [
            ("/path", "no scheme or host, expected an absolute URL"),
            ("api:80", "no scheme or host, expected an absolute URL"),
            ("ftp://api/", "scheme `ftp`, expected `http` or `https`"),
            ("http://api:65616/", "port `65616`, expected 0 to 65535"),
            ("http://ada:65616/pw@api/", "port `***`, expected 0 to 65535"),
            ("http://ada:secret@api/", "credentials before the host, expected them in an"),
        ] {
            let error = client.send(request(Version::HTTP_11, url)).await.unwrap_err();
            assert!(error.to_string().starts_with(&format!("invalid URL: {expected}")), "{error}");
            assert!(error.is_permanent() && !error.is_retryable());
        }
        Ok(())
    });
}

#[test]
fn invalid_settings_are_rejected() {
    simulate(1, async |net| {
        let (client, zero) = (Client::builder, Duration::ZERO);
        for (builder, field) in [
            (client().connect_timeout(zero), "connect_timeout"),
            (client().idle_timeout(Duration::MAX), "idle_timeout"),
            (client().ping_interval(zero), "ping_interval"),
            (client().ping_timeout(zero), "ping_timeout"),
            (client().max_hosts(0), "max_hosts"),
        ] {
            assert_eq!(builder.build(&net.host("client")).unwrap_err().field(), field);
        }
        Ok(())
    });
}

#[test]
fn bodies_stream_in_both_directions() {
    simulate(3, async |net| {
        let router = Router::new().route("/", post(async |body: Body| body));
        let _api = Running::simulated(&net, "api", Server::builder(), router);
        let client = Client::new(&net.host("client"));
        for version in VERSIONS {
            // The second chunk is sent only after the first one has come back.
            let echoed = CancellationToken::new();
            let second = stream::once(echoed.cancelled()).map(|()| "two");
            let chunks = stream::iter(["one"]).chain(second).map(Ok::<_, Infallible>);
            let request = Request::post("http://api/").version(version);
            let mut body = client.send(request.body(Body::from_stream(chunks))?).await?.into_body();
            assert_eq!(body.frame().await.unwrap()?.into_data().unwrap(), "one");
            echoed.cancel();
            assert_eq!(body.collect().await?.to_bytes(), "two");
        }
        Ok(())
    });
}

#[test]
fn client_layer_retries_over_the_client() {
    simulate(3, async |net| {
        let attempts = Arc::new(AtomicUsize::new(0));
        let flaky = async move || match attempts.fetch_add(1, Ordering::Relaxed) {
            0 => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::OK,
        };
        let _api = Running::simulated(
            &net,
            "api",
            Server::builder(),
            Router::new().route("/", get(flaky)),
        );
        let host = net.host("client");
        let client = ClientLayer::new(&host)?.wrap(Client::new(&host));
        assert_eq!(client.send(request(Version::HTTP_11, "http://api/")).await?.status(), 200);
        Ok(())
    });
}

#[test]
fn a_generated_grpc_client_receives_a_stream() {
    simulate(3, async |net| {
        let (reporter, service) = tonic_health::server::health_reporter();
        let (api, stop) = (net.host("api"), CancellationToken::new());
        let _api = api.spawn(Server::bind(&api, "0.0.0.0:80")?.serve(service, &stop));
        let client = Client::new(&net.host("client"));
        let mut health = HealthClient::with_origin(client, "http://api".parse()?);
        let mut updates = health.watch(HealthCheckRequest::default()).await?.into_inner();
        assert_eq!(updates.message().await?.unwrap().status, 1);
        api.sleep(secs(120)).await;
        reporter.set_service_status("", ServingStatus::NotServing).await;
        assert_eq!(updates.message().await?.unwrap().status, 2);
        let unknown = health.check(HealthCheckRequest { service: "other".into() }).await;
        assert_eq!(unknown.unwrap_err().code(), tonic::Code::NotFound);
        Ok(())
    });
}

#[test]
fn background_tasks_inherit_no_deadline() {
    simulate(1, async |net| {
        let (host, checked) = (net.host("client"), CancellationToken::new());
        let guard = checked.clone().drop_guard();
        let spawn = async {
            assert!(Ambient::current().deadline().is_some());
            Executor::new(&host).execute(async move {
                assert_eq!(Ambient::current().deadline(), None);
                drop(guard);
            });
        };
        Deadline::after(&host, secs(1)).run(&host, spawn).await?;
        checked.cancelled().await;
        Ok(())
    });
}

async fn a_sleep_stays_ready(rt: impl Network) -> anyhow::Result<()> {
    let mut sleep = Timer::new(&rt).sleep(millis(1));
    (&mut sleep).await;
    assert!(futures_util::future::poll_immediate(sleep).await.is_some());
    Ok(())
}
on_tokio_and_smol!(a_sleep_stays_ready);
