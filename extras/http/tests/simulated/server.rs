//! The server side, in the simulator: limits, rejections, metrics, and headers that nobody should trust.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::common::{ms, survives};
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use mtaio::RuntimeExt;
use mtaio::limit::{AcquireError, ConcurrencyLimiter, KeyedRateLimiter, Rate};
use mtaio::monitor::Registry;
use mtaio::policy::{CircuitBreaker, Policy, PolicyError};
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{
    LimitLayer, MetricsLayer, RejectLayer, Rejection, RejectionText, TrustedProxies,
    client_network, peer_network,
};
use mtaio_sim::Sim;
use tower::{ServiceBuilder, ServiceExt, service_fn};
use tower_layer::Layer;

fn get(path: &str, client: &str) -> Request<()> {
    Request::get(path).header("client", client).body(()).unwrap()
}

fn grpc() -> Request<()> {
    Request::post("/users").header("content-type", "application/grpc+proto").body(()).unwrap()
}

/// The field and the body by which [`RejectionText`] says `text`. The server adds the length.
fn says(text: &str) -> String {
    format!(" content-type: text/plain; charset=utf-8{text}")
}

fn client(request: &Parts) -> Option<String> {
    Some(request.headers.get("client")?.to_str().ok()?.to_owned())
}

/// The status and all header fields.
fn head<B>(response: &Response<B>) -> String {
    let fields = response.headers().iter();
    let fields = fields.map(|(name, value)| format!(" {name}: {}", value.to_str().unwrap()));
    format!("{}{}", response.status().as_str(), fields.collect::<String>())
}

#[test]
fn a_limit_counts_by_any_part_of_a_request() {
    let path = |request: &Parts| Some(request.uri.path().to_owned());
    let peer = |request: &Parts| Some(request.extensions.get::<IpAddr>()?.to_string());
    let from = |peer: [u8; 4]| Request::get("/").extension(IpAddr::from(peer)).body(()).unwrap();
    let evil = "\"ada\";r=9, x=\"";
    for (key, request, other) in [
        (client as fn(&Parts) -> Option<String>, get("/", evil), get("/", "bob")),
        (path, get("/a?1", "ada"), get("/b?1", "ada")),
        (peer, from([10, 0, 0, 1]), from([10, 0, 0, 2])),
        // Those without a key share one.
        (client, grpc(), get("/", "ada")),
    ] {
        Sim::run(0, |rt| async move {
            let limit = LimitLayer::rate(&rt, Rate::per_minute(40).unwrap(), 2, key).unwrap();
            let service = limit.layer(service_fn(async |_| Ok::<_, Infallible>(Response::new(()))));
            let ask = async |request: &Request<()>| {
                head(&service.clone().oneshot(request.clone()).await.unwrap())
            };
            assert_eq!([ask(&request).await, ask(&request).await], ["200", "200"]);
            // After 1.5 s, rounded up.
            let fields = " retry-after: 2 ratelimit: \"default\";r=0;t=2";
            let policy = " ratelimit-policy: \"default\";q=2;w=3";
            let expected = match request.headers().contains_key("content-type") {
                true => {
                    let pushback = " grpc-retry-pushback-ms: 1500";
                    format!(
                        "200{fields} grpc-status: 8 content-type: application/grpc{pushback}{policy}"
                    )
                }
                false => format!("429{fields}{policy}"),
            };
            assert_eq!(ask(&request).await, expected);
            assert_eq!(ask(&other).await, "200");
            rt.sleep(Duration::from_secs(2)).await;
            assert_eq!(ask(&request).await, "200");
        });
    }
}

#[test]
fn the_policy_header_reports_the_rate() {
    for (rate, burst, policy) in [
        ("1000/s", 5, "q=1000;w=1"),
        ("10/s", 20, "q=20;w=2"),
        ("3/s", 1, "q=3;w=1"),
        ("6/s", 6, "q=6;w=1"),
        ("7/min", 7, "q=7;w=60"),
        ("40/min", 1, "q=1;w=2"),
        ("1/24h", 3, "q=3;w=259200"),
    ] {
        Sim::run(0, |rt| async move {
            let limiter = KeyedRateLimiter::new(&rt, rate.parse().unwrap(), burst).unwrap();
            while limiter.try_acquire(&()).is_ok() {}
            let layer = LimitLayer::with_limiter(&limiter, |_: &Parts| ());
            let service = layer.layer(service_fn(async |_| Ok::<_, Infallible>(Response::new(()))));
            let response = service.oneshot(get("/", "ada")).await.unwrap();
            assert_eq!(response.headers()["ratelimit-policy"], format!("\"default\";{policy}"));
        });
    }
}

#[test]
fn errors_of_a_policy_become_responses() {
    Sim::run(0, |rt| async move {
        let breaker = CircuitBreaker::builder(&rt).open_for(ms(2_500)).window(1).build().unwrap();
        let limit = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
        let policy =
            Policy::builder(&rt).concurrency_limit(&limit).breaker(&breaker).timeout(ms(100));
        let policy = policy.build().unwrap().layer_once();
        let ask = async |reject: RejectLayer, request: Request<()>| {
            let service =
                ServiceBuilder::new().layer(RejectionText).layer(reject).layer(policy.clone());
            let service =
                service.service_fn(async |request: Request<()>| match request.uri().path() {
                    "/hangs" => pending().await,
                    "/fails" => Err(io::Error::other("secret")),
                    _ => Ok(Response::new(String::from("hello"))),
                });
            let response = service.oneshot(request).await?;
            Ok::<_, io::Error>(head(&response) + response.body())
        };
        let usual = RejectLayer::new();
        assert_eq!(ask(usual, get("/", "ada")).await.unwrap(), "200hello");
        assert_eq!(ask(usual, get("/fails", "ada")).await.unwrap_err().to_string(), "secret");
        breaker.reset();
        let late = says("Gateway Timeout");
        assert_eq!(ask(usual, get("/hangs", "ada")).await.unwrap(), format!("504{late}"));
        let unavailable = says("Service Unavailable");
        let open = format!("503 retry-after: 3{unavailable}");
        assert_eq!(ask(usual, get("/", "ada")).await.unwrap(), open);
        // A cache could keep a status of 200 as the page.
        let page = Request::get("/").header("content-type", "application/grpc").body(()).unwrap();
        assert_eq!(ask(usual, page).await.unwrap(), open);
        let open = "200 retry-after: 3 grpc-status: 14 content-type: application/grpc \
                    grpc-retry-pushback-ms: 2500";
        assert_eq!(ask(usual, grpc()).await.unwrap(), open);

        let _permit = limit.try_acquire().unwrap();
        let busy = " retry-after: 1 ratelimit: \"default\";r=0;t=1";
        let rejected = format!("503{busy}{unavailable}");
        assert_eq!(ask(usual, get("/", "ada")).await.unwrap(), rejected);
        let too_many = usual.limit_status(StatusCode::TOO_MANY_REQUESTS);
        let rejected = format!("429{busy}{}", says("Too Many Requests"));
        assert_eq!(ask(too_many, get("/", "ada")).await.unwrap(), rejected);
    });
}

#[test]
fn a_limiter_outage_is_503_whatever_the_limit_status() {
    let retry_after = Some(ms(2_500));
    for (error, expected) in [
        (AcquireError::Unavailable { retry_after }, "503 retry-after: 3"),
        (AcquireError::Unavailable { retry_after: None }, "503 retry-after: 1"),
        (AcquireError::RuntimeGone, "503 retry-after: 1"),
        (
            AcquireError::Limited { retry_after },
            "429 retry-after: 3 ratelimit: \"default\";r=0;t=3",
        ),
    ] {
        Sim::run(0, |_| async move {
            let rejects = service_fn(move |_: Request<()>| async move {
                Err::<Response<()>, _>(PolicyError::<Infallible>::Limited(error))
            });
            let layer = RejectLayer::new().limit_status(StatusCode::TOO_MANY_REQUESTS);
            let response = layer.layer(rejects).oneshot(get("/", "ada")).await.unwrap();
            assert_eq!(head(&response), expected, "{error}");
        });
    }
}

/// A handler can turn any error of a policy into a response, also one with the text of another service.
#[test]
fn the_text_of_a_rejection_reveals_only_its_status() {
    Sim::run(0, |rt| async move {
        let policy = Policy::builder(&rt).build().unwrap();
        let error = policy.run(async |_| Err::<(), _>("secret")).await.unwrap_err();
        let service = service_fn(move |request: Request<()>| {
            let mut response = match request.uri().path() {
                "/ready" => Rejection::new(StatusCode::OK).into_response(),
                _ => Rejection::from(&error).into_response::<String>(),
            };
            let (path, headers) = (request.uri().path(), response.headers_mut());
            match path {
                "/json" => drop(headers.insert("content-type", "text/json".parse().unwrap())),
                "/counted" => drop(headers.insert("content-length", "0".parse().unwrap())),
                _ => {}
            }
            if ["/json", "/own"].contains(&path) {
                *response.body_mut() = "{}".to_owned();
            }
            async { Ok::<_, Infallible>(response) }
        });
        let service = RejectionText.layer(service);
        let bad = says("Bad Gateway");
        for (method, path, expected) in [
            ("GET", "/", format!("502{bad}")),
            ("GET", "/counted", format!("502{bad}")),
            ("HEAD", "/", format!("502{} content-length: 11", says(""))),
            ("GET", "/json", "502 content-type: text/json{}".to_owned()),
            ("GET", "/own", "502{}".to_owned()),
            ("GET", "/ready", "200".to_owned()),
        ] {
            let request = Request::builder().method(method).uri(path).body(()).unwrap();
            let response = service.clone().oneshot(request).await.unwrap();
            assert_eq!(head(&response) + response.body(), expected, "{method} {path}");
        }
    });
}

/// All layers around a service. The client of the first request goes away at one of its awaits.
#[test]
fn rejected_grpc_calls_are_counted_by_the_reason() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let metrics = MetricsLayer::new(&rt, &registry, |_| "/users").unwrap();
        let limit = LimitLayer::concurrency(&rt, 1, |_: &Parts| Some(())).unwrap();
        let deadline = ReceiveDeadline::new(&rt, ms(500)).unwrap().trust_callers();
        let service = ServiceBuilder::new().layer(metrics).layer(limit).layer(deadline);
        let service = service.service_fn(async |_: Request<()>| {
            pending::<Result<Response<String>, Infallible>>().await
        });
        let first = rt.spawn(service.clone().oneshot(grpc()));
        rt.sleep(ms(1)).await;
        service.oneshot(grpc()).await.unwrap();
        first.await.unwrap().unwrap();
        for status in [429, 504] {
            let series = format!("{{method=\"POST\",route=\"/users\",status=\"{status}\"}} 1\n");
            assert!(registry.render().contains(&series), "{}", registry.render());
        }
    });
}

#[test]
fn each_request_is_counted_once_and_gives_its_permits_back() {
    survives(|rt| async move {
        let registry = Registry::with_max_series(20).unwrap();
        let at_once = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let service = ServiceBuilder::new()
            .layer(MetricsLayer::new(&rt, &registry, |request| request.uri.path()).unwrap())
            .layer(RejectionText)
            .layer(LimitLayer::rate(&rt, Rate::per_minute(60).unwrap(), 9, client).unwrap())
            .layer(LimitLayer::concurrency(&rt, 1, client).unwrap())
            .layer(ReceiveDeadline::new(&rt, ms(500)).unwrap().trust_callers())
            .layer(RejectLayer::new())
            .layer(Policy::builder(&rt).concurrency_limit(&at_once).build().unwrap().layer_once());
        let clock = rt.clone();
        let service = service.service_fn(move |request: Request<()>| {
            let pause = clock.sleep(ms(100));
            async move {
                pause.await;
                match request.uri().path() {
                    "/fails" => Err(io::Error::other("broken")),
                    _ => Ok(Response::new(String::new())),
                }
            }
        });
        let ask = |request| {
            let response = service.clone().oneshot(request);
            async {
                let response = response.await?;
                let head = head(&response);
                let body = response.into_body().collect().await.unwrap().to_bytes();
                io::Result::Ok(head + str::from_utf8(&body).unwrap())
            }
        };
        let worker = rt.spawn_named("worker", ask(get("/", "ada")));
        rt.sleep(ms(50)).await;
        let second = rt.spawn(ask(get("/second", "ada")));
        assert_eq!(ask(get("/", "bob")).await.unwrap(), "200");
        let (worker, second) = (worker.await, second.await.unwrap().unwrap());
        let busy = "429 retry-after: 1 ratelimit: \"default\";r=0;t=1 \
                    ratelimit-policy: \"default\";q=1;qu=\"concurrent-requests\"";
        let busy = format!("{busy}{}", says("Too Many Requests"));
        assert!(second == busy || worker.is_err() && second == "200", "{worker:?}, {second}");

        // Labels escape what a client sends, or leave it out.
        let mut evil = get("/\"}\\", "ada");
        *evil.method_mut() = "EVIL~1".parse().unwrap();
        assert_eq!(ask(evil).await.unwrap(), "200");
        ask(get("/fails", "ada")).await.unwrap_err();
        let text = registry.render();
        let count = |labels: &str| {
            text.contains(&format!("http_server_requests_total{{method={labels}\"}} 1\n"))
        };
        assert!(count(r#""other",route="/\"}\\",status="200"#), "{text}");
        assert!(count(r#""GET",route="/fails",status="error"#), "{text}");
        assert!(worker.is_ok() || count(r#""GET",route="/",status="200"#), "{text}");
        assert!(text.contains("http_server_requests_in_flight 0\n"), "{text}");
    });
}

#[test]
fn metrics_can_use_opentelemetry_names() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let metrics = MetricsLayer::opentelemetry(&rt, &registry, |_| "/users/{id}").unwrap();
        // Both can stand in one registry.
        MetricsLayer::new(&rt, &registry, |_| "").unwrap();
        let clock = rt.clone();
        let service = metrics.layer(service_fn(move |request: Request<()>| {
            let pause = clock.sleep(ms(80));
            async move {
                pause.await;
                match request.uri().path() {
                    "/fails" => Err(io::Error::other("broken")),
                    "/500" => Ok(Rejection::new(StatusCode::BAD_GATEWAY).into_response::<String>()),
                    // A gRPC call that failed with INTERNAL.
                    "/grpc" => Ok(Response::builder()
                        .header("grpc-status", "13")
                        .body(String::new())
                        .unwrap()),
                    _ => Ok(Response::new(String::new())),
                }
            }
        }));
        let mut other = get("https://a.test/", "ada");
        *other.method_mut() = "EVIL~1".parse().unwrap();
        let gone = rt.spawn(service.clone().oneshot(get("/", "ada")));
        rt.sleep(ms(1)).await;
        let active = "http_server_active_requests{http_request_method=\"GET\",url_scheme=\"http\"}";
        assert!(registry.render().contains(&format!("{active} 1\n")), "{}", registry.render());
        drop(gone);
        for request in [get("/", "ada"), get("/500", "ada"), get("/fails", "ada"), grpc(), other] {
            let _ = service.clone().oneshot(request).await;
        }
        let mut call = grpc();
        *call.uri_mut() = "/grpc".parse().unwrap();
        service.oneshot(call).await.unwrap();

        let text = registry.render();
        assert!(text.contains(&format!("{active} 0\n")), "{text}");
        for (error, method, status, scheme) in [
            ("", "GET", "200", "http"),
            ("cancelled", "GET", "", "http"),
            ("502", "GET", "502", "http"),
            ("_OTHER", "GET", "", "http"),
            ("", "POST", "200", "http"),
            ("500", "POST", "500", "http"),
            ("", "_OTHER", "200", "https"),
        ] {
            let labels = format!(
                "error_type=\"{error}\",http_request_method=\"{method}\",\
                 http_response_status_code=\"{status}\",http_route=\"/users/{{id}}\",\
                 url_scheme=\"{scheme}\""
            );
            let count = format!("http_server_request_duration_seconds_count{{{labels}}} 1\n");
            assert!(text.contains(&count), "{count}{text}");
        }
        // 80 ms, between the recommended bounds of 75 and 100 ms.
        let count = |bound: &str| {
            let mut lines = text.lines().filter(|line| line.contains(&format!("le=\"{bound}\"")));
            lines
                .find(|line| line.contains("error_type=\"500\""))
                .and_then(|line| line.chars().last())
        };
        assert_eq!([count("0.075"), count("0.1")], [Some('0'), Some('1')], "{text}");
    });
}

#[test]
fn clients_cannot_create_series() {
    Sim::run(0, |rt| async move {
        let registry = Registry::with_max_series(5).unwrap();
        let layer = MetricsLayer::new(&rt, &registry, |request| request.uri.path()).unwrap();
        let service = layer.layer(service_fn(async |_| Response::builder().body(String::new())));
        for path in 0..50 {
            service.clone().oneshot(get(&format!("/{path}"), "ada")).await.unwrap();
        }
        let text = registry.render();
        let series = text.lines().filter(|line| line.starts_with("http_server_requests_total{"));
        assert!(series.count() <= 6, "{text}");
    });
}

#[test]
fn only_trusted_proxies_name_the_client() {
    let client = |proxies: &TrustedProxies, peer: &str, name: &'static str, values: &[&str]| {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        proxies.client(peer.parse().unwrap(), &headers).to_string()
    };
    let list = ["10.0.0.0/8", "192.0.2.7", "2001:db8::/32"];
    let proxies = TrustedProxies::new(list).unwrap();
    for (peer, values, expected) in [
        ("8.8.8.8", &["1.1.1.1"][..], "8.8.8.8"),
        ("10.0.0.1", &[], "10.0.0.1"),
        ("10.0.0.1", &["1.1.1.1"], "1.1.1.1"),
        ("::ffff:10.0.0.1", &["::ffff:1.1.1.1"], "1.1.1.1"),
        ("10.0.0.1", &["6.6.6.6, 1.1.1.1"], "1.1.1.1"),
        ("10.0.0.1", &["6.6.6.6", "1.1.1.1,192.0.2.7"], "1.1.1.1"),
        ("10.0.0.1", &["1.1.1.1:80 , [2001:db8::1]:443"], "1.1.1.1"),
        ("2001:db8::9", &["2a00::1"], "2a00::1"),
        ("10.0.0.1", &["10.2.0.0, 10.1.0.0"], "10.2.0.0"),
        // An element that can't be read vouches for nothing.
        ("10.0.0.1", &["1.1.1.1, unknown, 10.0.0.3"], "10.0.0.3"),
        ("10.0.0.1", &["1.1.1.1,"], "10.0.0.1"),
        ("10.0.0.1", &["1.1.1.1", "\u{fc}"], "10.0.0.1"),
        ("10.0.0.1", &["999.1.1.1"], "10.0.0.1"),
        ("10.0.0.1", &["[[[[]:99999999"], "10.0.0.1"),
    ] {
        assert_eq!(client(&proxies, peer, "x-forwarded-for", values), expected, "{values:?}");
        assert_eq!(client(&proxies, peer, "forwarded", values), peer.replace("::ffff:", ""));
    }
    let proxies = proxies.forwarded();
    assert_eq!(client(&proxies, "8.8.8.8", "forwarded", &["for=1.1.1.1"]), "8.8.8.8");
    for (value, expected) in [
        ("for=1.1.1.1", "1.1.1.1"),
        ("by=10.0.0.1; For=\"[2a00::1]:4711\";proto=http", "2a00::1"),
        ("for=6.6.6.6, for=1.1.1.1;by=9.9.9.9, for=10.0.0.2", "1.1.1.1"),
        // The client left a quote open.
        ("for=\"6.6.6.6, for=1.1.1.1", "1.1.1.1"),
        ("for=_hidden", "10.0.0.1"),
        ("1.1.1.1", "10.0.0.1"),
        (";;=;,=", "10.0.0.1"),
    ] {
        assert_eq!(client(&proxies, "10.0.0.1", "forwarded", &[value]), expected, "{value}");
    }
    let many = "10.0.0.1,".repeat(100_000) + "10.0.0.2";
    assert_eq!(client(&proxies, "10.0.0.1", "forwarded", &[&many]), "10.0.0.1");
    assert_eq!(
        client(&TrustedProxies::new(list).unwrap(), "10.0.0.1", "x-forwarded-for", &[&many]),
        "10.0.0.1"
    );

    for wrong in ["", "10.0.0.0/33", "::/129", "10.0.0/8", "proxy", "10.0.0.0/-1", "10.0.0.0/"] {
        assert_eq!(TrustedProxies::new([wrong]).unwrap_err().value(), wrong);
    }
    let all = TrustedProxies::new(["0.0.0.0/0", "::/0"]).unwrap();
    assert_eq!(client(&all, "8.8.8.8", "x-forwarded-for", &["1.1.1.1"]), "1.1.1.1");
}

#[test]
fn an_ipv6_client_is_limited_by_its_network() {
    let network = |address: &str| client_network(address.parse().unwrap()).to_string();
    assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
    assert_eq!(network("192.0.2.77"), "192.0.2.77");
    assert_eq!(network("::ffff:192.0.2.77"), "192.0.2.77");

    let peer: SocketAddr = "[2001:db8:1:2::7]:80".parse().unwrap();
    let from = Request::builder().extension(Arc::new(peer)).body(()).unwrap().into_parts().0;
    assert_eq!(peer_network::<Arc<SocketAddr>>(&from).unwrap().to_string(), "2001:db8:1:2::");
    assert_eq!(peer_network::<Box<SocketAddr>>(&from), None);
}
