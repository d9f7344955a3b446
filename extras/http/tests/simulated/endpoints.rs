//! Failover between base URLs.

use std::io;

use http::header::{CONNECTION, HOST};
use http::{Method, Request, Version};
use mtaio::monitor::Registry;
use mtaio::policy::Endpoints;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::{BaseUrl, Failure};
use mtaio_sim::Sim;

use crate::common::Reply::{self, Breaks, Hangs};
use crate::common::{Body, Server, ms, request, seconds, survives};

fn layer(rt: &Sim) -> ClientLayer {
    let urls = ["https://a.test/v1/", "http://b.test:81/secret", "https://c.test"];
    ClientLayer::new(rt).unwrap().upstreams(urls).unwrap()
}

fn get(path: &str) -> Request<Body> {
    request(Method::GET, path)
}

fn urls(server: &Server) -> Vec<String> {
    server.requests().iter().map(|request| request.uri().to_string()).collect()
}

fn hosts(server: &Server) -> String {
    server.requests().iter().map(|request| &request.uri().host().unwrap()[..1]).collect()
}

#[test]
fn a_retry_goes_to_the_next_base_url_without_a_backoff() {
    Sim::run(0, |rt| async move {
        let (server, start) = (Server::new(&rt, &[Hangs, 503.into()]), rt.now());
        let mut request = get("/users/1?full=yes");
        request.headers_mut().insert(HOST, "proxy.test".parse().unwrap());
        assert_eq!(layer(&rt).wrap(server.clone()).send(request).await.unwrap().status(), 200);
        let bases = ["https://a.test/v1", "http://b.test:81/secret", "https://c.test"];
        assert_eq!(urls(&server), bases.map(|base| format!("{base}/users/1?full=yes")));
        assert_eq!(rt.now() - start, seconds(10) + ms(2));
        assert!(server.requests().iter().all(|request| request.headers().is_empty()));
    });
}

#[test]
fn a_grpc_pushback_that_forbids_retries_pauses_no_endpoint() {
    // `UNAVAILABLE` is an outage, and `RESOURCE_EXHAUSTED` is not.
    for (code, failures) in [("14", 1), ("8", 0)] {
        Sim::run(0, |rt| async move {
            let pushback = ("grpc-retry-pushback-ms", "-1".to_owned());
            let reply = Reply::Status(200, vec![("grpc-status", code.to_owned()), pushback]);
            let server = Server::new(&rt, &[reply]);
            let urls = ["http://a.test", "http://b.test"].map(|url| url.parse().unwrap());
            let endpoints = Endpoints::in_order(urls).build(&rt).unwrap();
            let layer = ClientLayer::new(&rt).unwrap().upstream_endpoints(&endpoints);
            let client = layer.wrap(server.clone());

            let response = client.send(get("/")).await.unwrap();
            assert!(!client.failure(&response).unwrap().is_retryable());
            assert_eq!(hosts(&server), "a");

            rt.sleep(seconds(2)).await;
            client.send(get("/")).await.unwrap();
            assert_eq!(hosts(&server), "aa");
            assert_eq!(endpoints.stats().endpoints[0].failures, failures);
        });
    }
}

#[test]
fn no_path_can_change_the_host() {
    Sim::run(0, |rt| async move {
        let server = Server::new(&rt, &[]);
        let layer = ClientLayer::new(&rt).unwrap().upstreams(["https://a.test/key"]).unwrap();
        let client = layer.wrap(server.clone());
        for target in ["/", "/?a=1", "//b.test/x", "http://b.test/x"] {
            client.send(get(target)).await.unwrap();
        }
        let base = "https://a.test/key";
        let expected =
            [base, &format!("{base}?a=1"), &format!("{base}//b.test/x"), &format!("{base}/x")];
        assert_eq!(urls(&server), expected);

        for target in ["*".to_owned(), "/x".repeat(32_766)] {
            let error = client.send(get(&target)).await.unwrap_err();
            assert_eq!(error.policy().failed(), Some(&Failure::Permanent));
        }
        assert_eq!(server.requests().len(), 4);
    });
}

#[test]
fn upstreams_get_every_request_whatever_host_it_names() {
    Sim::run(0, |rt| async move {
        let server = Server::new(&rt, &[]);
        let layer = ClientLayer::new(&rt).unwrap().upstreams(["https://a.test/v1"]).unwrap();
        let client = layer.wrap(server.clone());
        for target in ["/x?a=1", "http://b.test/x?a=1", "https://me:pw@b.test:81/x?a=1"] {
            let mut request = get(target);
            *request.version_mut() = Version::HTTP_2;
            request.headers_mut().insert(HOST, "b.test".parse().unwrap());
            client.send(request).await.unwrap();
        }
        let error = client.send(request(Method::CONNECT, "b.test:443")).await.unwrap_err();
        assert_eq!(error.policy().failed(), Some(&Failure::Permanent));

        assert_eq!(urls(&server), ["https://a.test/v1/x?a=1"; 3]);
        for request in server.requests() {
            assert_eq!((request.version(), request.headers().len()), (Version::HTTP_11, 0));
        }
    });
}

#[test]
fn no_path_leaves_the_base_path_of_an_upstream() {
    Sim::run(0, |rt| async move {
        let server = Server::new(&rt, &[]);
        let endpoints = Endpoints::in_order(["https://a.test/v1".parse().unwrap()]);
        let endpoints = endpoints.build(&rt).unwrap();
        let layer = ClientLayer::new(&rt).unwrap().upstream_endpoints(&endpoints);
        let client = layer.wrap(server.clone());
        for target in [
            "/../admin",
            "/x/../..",
            "http://b.test/../admin",
            "/%2e%2E/admin",
            "/.%2e?a=1",
            "/..%2Fadmin",
            "/x%2f..%2f..%2fadmin",
            "/..\\admin",
            "/..%5cadmin",
            "/..;x/admin",
            "*",
        ] {
            let error = client.send(get(target)).await.expect_err(target);
            assert_eq!(error.policy().failed(), Some(&Failure::Permanent), "{target}");
        }
        assert_eq!((server.requests().len(), endpoints.stats().endpoints[0].attempts), (0, 0));

        let harmless = ["/a..b/...", "/.well-known/..x", "/a%2Fb/%", "/x?up=/../", "//b.test/@c"];
        for target in harmless {
            client.send(get(target)).await.unwrap();
        }
        assert_eq!(urls(&server), harmless.map(|path| format!("https://a.test/v1{path}")));
    });
}

/// The next hop would drop the headers that `Connection` names, including those that a gateway has added.
#[test]
fn upstreams_get_a_connection_header_only_for_an_upgrade() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap().upstreams(["https://a.test"]).unwrap();
        for (received, sent) in [("close, x-user", None), ("x-user, Upgrade", Some("upgrade"))] {
            let server = Server::new(&rt, &[]);
            let mut request = get("/");
            request.headers_mut().insert(CONNECTION, received.parse().unwrap());
            request.headers_mut().insert("x-user", "ada".parse().unwrap());
            layer.wrap(server.clone()).send(request).await.unwrap();
            let headers = server.requests()[0].headers().clone();
            assert_eq!(headers.get(CONNECTION).map(|value| value.to_str().unwrap()), sent);
            assert_eq!(headers["x-user"], "ada");
        }
    });
}

#[test]
fn a_permanent_error_moves_on_only_if_nothing_was_sent() {
    Sim::run(0, |rt| async move {
        for method in [Method::GET, Method::POST] {
            for (is_unsent, asked) in [(true, "ab"), (false, "a")] {
                let layer = layer(&rt).permanent_if(|_: &io::Error| true);
                let server = Server::new(&rt, &[Breaks]);
                let client = layer.unsent_if(move |_: &io::Error| is_unsent).wrap(server.clone());
                let result = client.send(request(method.clone(), "/")).await;
                assert_eq!((result.is_ok(), &*hosts(&server)), (is_unsent, asked));
            }
        }
    });
}

#[test]
fn a_404_stays_and_a_429_makes_its_endpoint_the_last_choice() {
    Sim::run(0, |rt| async move {
        let busy = Reply::Status(429, vec![("retry-after", "20".to_owned())]);
        let server = Server::new(&rt, &[404.into(), busy]);
        let client = layer(&rt).wrap(server.clone());
        for (status, wait) in [(404, 0), (200, 19), (200, 1), (200, 0)] {
            assert_eq!(client.send(get("/")).await.unwrap().status(), status);
            rt.sleep(seconds(wait)).await;
        }
        assert_eq!(hosts(&server), "aabba");
    });
}

#[test]
fn a_post_moves_on_only_if_it_was_never_sent() {
    survives(|rt| async move {
        let is_reset = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionReset;
        for (is_unsent, replies, asked, status) in [
            (false, vec![Breaks], "a", None),
            (true, vec![Hangs], "a", None),
            (true, vec![Breaks, 503.into()], "ab", Some(503)),
            (true, vec![Breaks, Breaks], "abc", Some(200)),
            (true, vec![Breaks; 9], "abc", None),
        ] {
            let server = Server::new(&rt, &replies);
            let layer = if is_unsent { layer(&rt).unsent_if(is_reset) } else { layer(&rt) };
            let client = layer.wrap(server.clone());
            let post = async move { client.send(request(Method::POST, "/orders")).await };
            let Ok(response) = rt.spawn_named("worker", post).await else { continue };
            assert_eq!(response.ok().map(|response| response.status().as_u16()), status);
            assert_eq!(hosts(&server), asked);
        }
    });
}

#[test]
fn the_error_of_a_post_says_if_no_host_has_received_it() {
    Sim::run(0, |rt| async move {
        for (is_unsent, note) in [
            (true, "(no host has received the request)"),
            (false, "(not retried: the request is not idempotent)"),
        ] {
            let layer = layer(&rt).unsent_if(move |_: &io::Error| is_unsent);
            let client = layer.wrap(Server::new(&rt, &[Breaks, Breaks, Breaks]));
            let error = client.send(request(Method::POST, "/orders")).await.unwrap_err();
            assert!(error.to_string().ends_with(note), "{error}");
        }
    });
}

#[test]
fn the_list_can_be_replaced_and_its_metrics_name_only_the_hosts() {
    Sim::run(0, |rt| async move {
        let url = |text: &str| text.parse::<BaseUrl>().unwrap();
        let endpoints = Endpoints::least_busy([url("http://a.test")]).build(&rt).unwrap();
        let server = Server::new(&rt, &[]);
        let client =
            ClientLayer::new(&rt).unwrap().upstream_endpoints(&endpoints).wrap(server.clone());
        client.send(get("/")).await.unwrap();
        endpoints.replace([url("http://b.test")]).unwrap();
        client.send(get("/")).await.unwrap();
        assert_eq!(hosts(&server), "ab");

        let (layer, registry) = (layer(&rt), Registry::new());
        layer.watch(&registry, "api").unwrap();
        layer.wrap(Server::new(&rt, &[Breaks])).send(get("/")).await.unwrap();
        let text = registry.render();
        for line in [
            r#"mtaio_endpoint_failures_total{endpoint="a.test",name="api"} 1"#,
            r#"mtaio_endpoint_attempts_total{endpoint="b.test:81",name="api"} 1"#,
            r#"mtaio_policy_retries_total{key="endpoints",name="api"} 1"#,
        ] {
            assert!(text.contains(line), "expected {line} in {text}");
        }
        assert!(!format!("{text}{layer:?}{:?}", url("http://a.test/secret")).contains("secret"));
    });
}

#[test]
fn an_invalid_base_url_is_rejected_without_showing_its_secrets() {
    for (text, shown) in [
        ("a.test", "a.test"),
        ("/v1", "/***"),
        ("ftp://a.test/secret", "ftp://a.test/***"),
        ("https://me:secret@a.test", "https://***@a.test"),
        ("https://a.test?key=secret", "https://a.test?***"),
        ("https://a.test/#top", "https://a.test/***"),
        ("", ""),
        ("https://me:sec?ret@a.test", "https://***"),
        ("https://a.test?key=me@secret", "https://***"),
        ("https://me:secret?", "https://me:***?***"),
        ("me:secret@a.test/?next=http://b.test", "***@a.test/***"),
        ("ftp://[::1]:80800", "ftp://[::1]:80800"),
    ] {
        let error = text.parse::<BaseUrl>().unwrap_err();
        assert_eq!((error.field(), error.value()), ("base_url", &*format!("{shown:?}")));
    }
    Sim::run(0, |rt| async move {
        let error = ClientLayer::new(&rt).unwrap().upstreams::<&str>([]).unwrap_err();
        assert_eq!(error.to_string(), "invalid `endpoints`: 0, expected 1 or more");
    });
}
