//! No layer shows the credentials, paths, queries, headers or bodies that pass through it.

use std::error::Error;
use std::future::ready;
use std::io;
use std::panic::catch_unwind;

use http::request::Parts;
use http::{Method, Request, Response};
use mtaio::cache::{FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::error::find_cause;
use mtaio::limit::Rate;
use mtaio::policy::{Endpoints, PolicyError};
use mtaio::{RuntimeExt, with_causes};
use mtaio_http::client::BaseUrl;
use mtaio_http::server::{IdempotencyLayer, LimitLayer, MetricsLayer};
use mtaio_http::{ClientLayer, ReceiveDeadline};
use mtaio_sim::Sim;
use mtaio_test::canary::{CANARY, Search};
use mtaio_test::log::{Recorder, set_subscriber};
use tower::{ServiceBuilder, ServiceExt, service_fn};

use crate::common::Reply::{Breaks, Hangs};
use crate::common::{Body, Server, seconds};

fn request(method: Method, base_url: &str) -> Request<Body> {
    let request = Request::builder().method(method).uri(format!("{base_url}/{CANARY}?t={CANARY}"));
    let request = request.header("authorization", CANARY).header("idempotency-key", CANARY);
    request.body(CANARY.into()).unwrap()
}

/// Sends requests until their retries have run out in each way.
async fn fail(rt: &Sim, search: &Search, layer: &ClientLayer, base_url: &str) {
    for reply in [Breaks, Hangs, 503.into()] {
        let client = layer.wrap(Server::new(rt, &vec![reply; 10]));
        if let Err(error) = client.send(request(Method::GET, base_url)).await {
            search.texts().error(&error);
        }
        search.read_metrics();
    }
    search.texts().debug(layer);
}

#[test]
fn a_client_shows_only_the_host_of_a_request() {
    for (base_url, host) in [
        (format!("http://app:{CANARY}@a.test"), "a.test"),
        (format!("http://app:{CANARY}/pw@a.test"), "app:***"),
        (format!("http://app:{CANARY}#@a.test"), "app:***"),
        (format!("http://app:{CANARY}?pw@a.test"), "app:***"),
        (format!("http://app:pw@{CANARY}@a.test"), "a.test"),
        (format!("http://{CANARY}@a.test:82x0"), "a.test:***"),
    ] {
        Sim::run(0, async |rt| {
            let search = Search::start(&rt);
            let layer = ClientLayer::new(&rt).unwrap();
            layer.watch(search.registry(), "api").unwrap();
            fail(&rt, &search, &layer, &base_url).await;

            let [label, field] = ["key", "host"].map(|name| format!("{name}={host:?}"));
            search.finish(&[&label, &field, "will be retried", "connection reset", "timed out"]);
        });
    }
}

/// Quotes the request's URL, as reqwest's error does.
#[derive(Debug, thiserror::Error)]
#[error("error sending request for url ({0})")]
struct Quoting(String, #[source] io::Error);

#[derive(Debug, thiserror::Error)]
#[error("a middleware failed")]
struct Middleware(#[source] Quoting);

#[test]
fn an_error_of_the_inner_client_is_shown_without_its_url() {
    fn quoting(request: &Request<Body>) -> Quoting {
        Quoting(request.uri().to_string(), io::ErrorKind::ConnectionRefused.into())
    }

    async fn check<E: Error + Send + 'static>(rt: &Sim, fail: fn(&Request<Body>) -> E) -> String {
        let search = Search::start(rt);
        let http = service_fn(move |request| ready(Err::<Response<Body>, _>(fail(&request))));
        let client = ClientLayer::new(rt).unwrap().wrap(http);
        let url = format!("http://app:{CANARY}@a.test");
        let error = client.send(request(Method::GET, &url)).await.unwrap_err();

        search.texts().error(&error);
        search.finish(&["error sending request"]);
        assert!(find_cause::<io::Error>(&error).is_some(), "the root cause should be kept");
        assert!(format!("{:?}", error.inner()).contains(CANARY));
        with_causes(error.source().unwrap())
    }

    Sim::run(0, async |rt| {
        let expected = "error sending request for url (http://***@a.test/***): connection refused";
        assert_eq!(check(&rt, quoting).await, expected);

        let nested = check(&rt, |request| Middleware(quoting(request))).await;
        assert_eq!(nested, format!("a middleware failed: {expected}"));
    });
}

#[test]
fn an_error_that_quotes_no_url_stays_the_source() {
    Sim::run(0, async |rt| {
        let client = ClientLayer::new(&rt).unwrap().wrap(Server::new(&rt, &[Breaks]));
        let error = client.send(Request::post("/").body(Body::default()).unwrap()).await;
        assert!(error.unwrap_err().source().unwrap().is::<io::Error>());
    });
}

/// `mtaio-hyper`'s errors are of this kind.
#[test]
fn an_error_that_quotes_only_a_host_stays_the_source() {
    Sim::run(0, async |rt| {
        let http = service_fn(|_: Request<Body>| {
            let error = Quoting("http://a.test:80".into(), io::ErrorKind::ConnectionRefused.into());
            ready(Err::<Response<Body>, _>(error))
        });
        let client = ClientLayer::new(&rt).unwrap().wrap(http);
        let error = client.send(request(Method::GET, "http://a.test")).await.unwrap_err();
        assert!(find_cause::<Quoting>(&error).is_some());
    });
}

#[test]
fn a_client_shows_only_the_hosts_of_its_upstreams() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let urls = [format!("http://app:{CANARY}/pw@good"), format!("http://b.test/{CANARY}")];
        let layer = ClientLayer::new(&rt).unwrap().upstreams(&urls).unwrap();
        layer.watch(search.registry(), "api").unwrap();
        fail(&rt, &search, &layer, "").await;
        search.texts().debug(&urls.map(|url| url.parse::<BaseUrl>().unwrap()));

        let rejected = layer.upstreams([format!("http://app:{CANARY}?pw@good")]).unwrap_err();
        search.texts().error(&rejected);
        search.finish(&[
            r#"mtaio_endpoint_failures_total{endpoint="app:***""#,
            r#"authority: "app:***""#,
            "its port is invalid",
            "will be retried",
            "invalid `base_url`",
        ]);
    });
}

#[test]
fn upstreams_whose_ports_are_hidden_stay_apart() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let urls = ["a", "b"].map(|host| format!("http://app:{CANARY}{host}/pw@{host}"));
        let layer = ClientLayer::new(&rt).unwrap().upstreams(urls).unwrap();
        layer.watch(search.registry(), "api").unwrap();
        search.finish(&[r#"endpoint="app:***""#, r#"endpoint="app:*** #1""#]);
    });
}

#[test]
fn hosts_whose_ports_are_hidden_have_a_breaker_each() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let layer = ClientLayer::new(&rt).unwrap();
        layer.watch(search.registry(), "api").unwrap();
        let client = layer.wrap(Server::new(&rt, &[const { Breaks }; 99]));
        let is_open = async |port: &str| {
            let sent = client.send(request(Method::GET, &format!("http://svc:{CANARY}{port}")));
            matches!(sent.await.unwrap_err().policy(), PolicyError::Open(_))
        };

        while !is_open("http").await {}
        assert!(!is_open("grpc").await);
        assert!(is_open("HTTP").await);

        search.texts().debug(&layer);
        search.finish(&[r#"key="svc:***""#, r#"key="svc:*** #1""#]);
    });
}

#[test]
fn hidden_ports_beyond_the_first_64_share_a_name() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let client = ClientLayer::new(&rt).unwrap().wrap(Server::new(&rt, &[]));
        for port in (0..66).chain([1]) {
            client.send(request(Method::GET, &format!("http://svc:p{port}"))).await.unwrap();
        }
    });

    let spans = log.spans();
    let hosts: Vec<_> = spans.iter().filter_map(|span| span.field("host")).collect();
    assert_eq!(hosts[63..], [63, 64, 64, 1].map(|number| format!(r#""svc:*** #{number}""#)));
}

#[test]
fn an_upstream_with_an_invalid_port_is_accepted_with_a_warning() {
    for (url, authority, is_invalid) in [
        ("http://app:Zq9xT4/pw@good", "app:***", true),
        ("http://app:98765/pw@good", "app:***", true),
        ("http://app:987654", "app:***", true),
        ("http://a.test:80800", "a.test:80800", true),
        ("http://[::1]:x", "[::1]:***", true),
        ("http://a.test:8080/@ada", "a.test:8080", false),
        ("http://a.test:/", "a.test:", false),
        ("http://[::1]", "[::1]", false),
    ] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, async |rt| {
            let layer = ClientLayer::new(&rt).unwrap().upstreams(["http://good", url]).unwrap();

            let url: BaseUrl = url.parse().unwrap();
            assert_eq!(url.authority(), authority);
            let _layer = layer.upstream_endpoints(&Endpoints::in_order([url]).build(&rt).unwrap());
        });

        let events = log.events();
        let named: Vec<_> = events.iter().filter_map(|event| event.field("endpoint")).collect();
        assert_eq!(named, vec![format!("{authority:?}"); if is_invalid { 2 } else { 0 }], "{url}");
    }
}

#[test]
fn the_layers_of_a_server_show_nothing_of_a_request() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let user = |head: &Parts| Some(head.headers["authorization"].to_str().ok()?.to_owned());
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
        let layers = ServiceBuilder::new()
            .layer(MetricsLayer::new(&rt, search.registry(), |_| "/orders").unwrap())
            .layer(LimitLayer::rate(&rt, Rate::per_minute(1).unwrap(), 4, user).unwrap())
            .layer(ReceiveDeadline::new(&rt, seconds(1)).unwrap().trust_callers())
            .layer(IdempotencyLayer::new(&rt, node.clone(), user));
        let clock = rt.clone();
        let hang = move |_: Request<Body>| {
            let pause = clock.sleep(seconds(3_000));
            async {
                pause.await;
                Err::<Response<Body>, _>(io::Error::other("timed out"))
            }
        };
        let service = layers.clone().service_fn(hang);

        let mut statuses = Vec::new();
        for (link, base_url) in [
            (Link::Up, ""),
            (Link::Up, ""),
            (Link::Up, "/other"),
            (Link::Down, ""),
            (Link::Down, ""),
        ] {
            node.set_link(link);
            let response = service.clone().oneshot(request(Method::POST, base_url)).await.unwrap();
            statuses.push(response.status().as_u16());
            search.texts().debug(&response);
        }
        assert_eq!(statuses, [504, 409, 422, 503, 429]);

        rt.sleep(seconds(3_600)).await;
        search.texts().debug(&(layers, node));
        search.finish(&["/orders", "idempotency keys failed", "may be hung", "IdempotencyLayer"]);
    });
}

#[derive(Debug, thiserror::Error)]
#[error("failed")]
struct Failed(#[source] io::Error);

/// The test of the test.
#[test]
fn a_search_fails_if_it_finds_the_canary_or_misses_a_failure() {
    fn failed() -> Failed {
        Failed(io::Error::other(CANARY))
    }

    let search = |leak: fn(&Search), expected: &'static str| {
        catch_unwind(|| {
            Sim::run(0, async |rt| {
                let search = Search::start(&rt);
                search.texts().add("a failure");
                leak(&search);
                search.finish(&[expected]);
            });
        })
    };
    assert!(search(|_| {}, "a failure").is_ok());
    assert!(search(|_| {}, "another failure").is_err());

    let leaks: [fn(&Search); 8] = [
        |search| search.texts().add(CANARY.to_lowercase()),
        |search| search.texts().add("5A7139785434"),
        |search| search.texts().debug(&format!("a{CANARY}z").into_bytes()),
        |search| search.texts().error(&failed()),
        |search| drop(search.registry().watch(CANARY, mtaio::cache::CacheStats::default)),
        |_| tracing::trace!(field = CANARY),
        |_| tracing::warn!(error = &failed() as &dyn Error),
        |_| drop(tracing::trace_span!("span", field = CANARY)),
    ];
    for (index, leak) in leaks.into_iter().enumerate() {
        assert!(search(leak, "a failure").is_err(), "leak {index} should be found");
    }
}
