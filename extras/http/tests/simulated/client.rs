//! The client side, in the simulator: what is sent again, when, and what the caller gets.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::common::Reply::{Breaks, Hangs, Status};
use crate::common::{Body, Reply, Server, get, ms, request, seconds, survives, with};
use http::{Method, Request, Response};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter, RateSettings};
use mtaio::policy::{Hedge, HedgeSettings, OnlyRetryable, Policy, PolicySettings, Retry};
use mtaio::settings::{Reload, ServiceSettings};
use mtaio::time::Jitter;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::client::{Idempotent, RepeatBody, SentOnce, retry_after};
use mtaio_http::{ClientLayer, Convert};
use mtaio_sim::Sim;
use tower::service_fn;
use tower_layer::Layer;

const NOT_IDEMPOTENT: &str = "(not retried: the request is not idempotent)";

fn post() -> Request<Body> {
    request(Method::POST, "http://a.test/")
}

/// A POST with an `Idempotency-Key`, and perhaps the word of the caller.
fn keyed(key: &str, idempotent: Option<bool>) -> Request<Body> {
    let mut request = post();
    request.headers_mut().insert("idempotency-key", key.parse().unwrap());
    idempotent.map(|idempotent| request.extensions_mut().insert(Idempotent(idempotent)));
    request
}

fn retry_after_field(value: &str) -> Reply {
    Status(503, vec![("retry-after", value.to_owned())])
}

const fn standard(layer: ClientLayer) -> ClientLayer {
    layer
}

fn hedged(layer: ClientLayer) -> ClientLayer {
    with(layer, |settings| settings.hedge = Some(HedgeSettings { after: ms(50), at_most: 2 }))
}

fn is_reset(error: &io::Error) -> bool {
    error.kind() == ErrorKind::ConnectionReset
}

/// Checks the status or the error that the caller of `request` gets from a server with these `replies`,
/// and the number of requests that the server gets.
///
/// In some runs the caller goes away at one of its awaits. The policy has a single permit, so the last
/// request shows that nothing was left behind.
#[track_caller]
fn expect<C: RepeatBody<Body> + Clone>(
    tune: fn(ClientLayer) -> ClientLayer<C>,
    request: &Request<Body>,
    replies: &[Reply],
    expected: &str,
    sent: usize,
) {
    survives(|rt| async move {
        let permit = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let layer = ClientLayer::with_policy(&rt, move |rt, _| {
            let policy = Policy::builder(rt).concurrency_limit(&permit);
            policy.settings(&PolicySettings::default(), OnlyRetryable)?.build()
        });
        let layer = tune(layer.unwrap());
        let server = Server::new(&rt, replies);
        let (service, copy) = (layer.layer(server.clone()), request.clone());
        let worker = rt.spawn_named("worker", async move { service.send(copy).await });
        let result = worker.await;

        let requests = server.requests();
        for copy in &requests {
            assert_eq!((copy.method(), copy.headers()), (request.method(), request.headers()));
            assert_eq!(format!("{:?}", copy.body()), format!("{:?}", request.body()));
        }
        assert!(requests.len() == sent || result.is_err() && requests.len() < sent, "{requests:?}");
        match result {
            Ok(Ok(response)) => {
                assert_eq!(response.status().as_str(), expected);
                let body = response.into_body().into_inner().unwrap();
                assert_eq!(body, format!("status {expected}"));
            }
            Ok(Err(error)) => assert!(mtaio::with_causes(&error).contains(expected), "{error:?}"),
            Err(_) => {}
        }
        let next = layer.layer(Server::new(&rt, &[])).send(get()).await;
        assert_eq!(next.unwrap().status(), 200);
    });
}

#[test]
fn idempotent_requests_are_sent_again() {
    for method in [Method::GET, Method::HEAD, Method::PUT, Method::DELETE, Method::OPTIONS] {
        expect(standard, &request(method, "/"), &[Breaks, 503.into()], "200", 3);
    }
    expect(standard, &get(), &[Hangs, retry_after_field("4")], "200", 3);
    expect(standard, &get(), &[500.into(), Breaks, 502.into()], "502", 3);
    expect(standard, &get(), &[500.into(), Breaks, Breaks], "no response: connection reset", 3);
    expect(standard, &keyed("\"8e03\"", None), &[503.into(), Breaks], "200", 3);
    expect(standard, &keyed("", Some(true)), &[503.into(), Breaks], "200", 3);
    expect(standard, &keyed("\"8e03\"", Some(false)), &[503.into()], "503", 1);
}

/// Neither after a failure nor after a timeout, nor as a hedge.
#[test]
fn a_post_is_never_sent_twice() {
    for layer in [standard, hedged] {
        expect(layer, &post(), &[503.into()], "503", 1);
        expect(layer, &keyed("", None), &[retry_after_field("0")], "503", 1);
        expect(layer, &post(), &[Breaks], NOT_IDEMPOTENT, 1);
        expect(layer, &post(), &[Hangs], NOT_IDEMPOTENT, 1);
    }
}

#[test]
fn a_slow_request_is_hedged_if_it_is_idempotent() {
    expect(hedged, &get(), &[Hangs], "200", 2);
    expect(hedged, &keyed("", Some(true)), &[Hangs], "200", 2);
    expect(hedged, &get(), &[Hangs, 503.into()], "200", 3);
}

/// Of two `DELETE`s at a time, one would get 404.
#[test]
fn a_write_is_retried_after_a_timeout_and_never_hedged() {
    let delete = request(Method::DELETE, "http://a.test/");
    for (request, is_hedged) in [
        (get(), true),
        (keyed("", Some(true)), true),
        (keyed("\"8e03\"", None), false),
        (delete, false),
        (request(Method::PUT, "http://a.test/"), false),
    ] {
        Sim::run(0, |rt| async move {
            let layer = hedged(ClientLayer::new(&rt).unwrap());
            let (server, begun) = (Server::new(&rt, &[Hangs]), rt.now());
            let response = layer.layer(server.clone()).send(request).await.unwrap();
            assert_eq!((response.status().as_u16(), server.requests().len()), (200, 2));
            let took = rt.now() - begun;
            // An attempt has 10 s, and a hedge follows after 50 ms.
            assert_eq!(took < seconds(1), is_hedged, "{took:?}");
        });
    }
}

#[test]
fn a_key_that_is_still_in_use_is_tried_again() {
    let (write, busy) = (keyed("\"8e03\"", None), || Reply::from(409));
    expect(standard, &write, &[Breaks, busy()], "200", 3);
    expect(standard, &write, &[Hangs, busy(), busy()], "409", 3);
    // The first attempt meets the request of somebody else.
    expect(standard, &write, &[busy()], "409", 1);
    // Without a key, it is the answer.
    expect(standard, &request(Method::PUT, "/"), &[Breaks, busy()], "409", 2);
}

#[test]
fn a_post_that_was_not_sent_is_sent_again() {
    let layer = |layer: ClientLayer| layer.unsent_if(is_reset);
    expect(layer, &post(), &[Breaks, Breaks, 201.into()], "201", 3);
    expect(layer, &post(), &[Breaks, Breaks, Breaks], "(no host has received the request)", 3);
    expect(layer, &post(), &[Breaks, 503.into()], "503", 2);
    expect(layer, &post(), &[Hangs], NOT_IDEMPOTENT, 1);
}

#[test]
fn a_streaming_body_is_sent_once_and_an_empty_one_again() {
    let layer = ClientLayer::streaming;
    let put = request(Method::PUT, "http://a.test/");
    expect(layer, &put, &[Breaks], "(not retried: the body is a stream)", 1);
    expect(layer, &put.map(|_| Body::default()), &[Breaks, 503.into()], "200", 3);
}

#[test]
fn each_stage_can_be_removed() {
    let layer = |layer| with(layer, |settings| settings.retry = None);
    expect(layer, &get(), &[Breaks], "no response: connection reset", 1);
    let layer = |layer| with(layer, |settings| settings.timeout = None);
    expect(layer, &get(), &[Hangs], "not done by the deadline, after 30", 1);
    let layer = |layer| with(layer, |settings| settings.deadline = None);
    expect(layer, &get(), &[Hangs, Hangs, Hangs], "not done within 10s", 3);
    // Without a deadline, the longest pause is a minute.
    expect(layer, &get(), &[retry_after_field("60")], "200", 2);
    expect(layer, &get(), &[retry_after_field("61")], "503", 1);
}

/// A status of gRPC comes with 200.
#[test]
fn only_failures_are_sent_again() {
    Sim::run(0, |rt| async move {
        let sent = async |layer: ClientLayer, reply: Reply| {
            let server = Server::new(&rt, &[reply]);
            let _ = layer.layer(server.clone()).send(get()).await;
            server.requests().len()
        };
        let layer = ClientLayer::new(&rt).unwrap();
        for status in 100..=599 {
            let is_repeated = [408, 425, 429, 500, 502, 503, 504].contains(&status);
            let attempts = sent(layer.clone(), status.into()).await;
            assert_eq!(attempts, 1 + usize::from(is_repeated), "{status}");
        }
        // UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE, DATA_LOSS and one without a name.
        let failures = [2, 4, 8, 13, 14, 15, 17, 4_294_967_296_u64];
        for code in (0..=17).chain([4_294_967_296]) {
            let reply = Status(200, vec![("grpc-status", code.to_string())]);
            let attempts = 1 + usize::from(failures.contains(&code));
            assert_eq!(sent(layer.clone(), reply).await, attempts, "{code}");
        }
        let malformed = Status(200, vec![("grpc-status", "x".to_owned())]);
        assert_eq!(sent(layer.clone(), malformed).await, 1);
        let not_found = layer.clone().failure_if(|status| status == 404);
        assert_eq!(sent(not_found.clone(), 404.into()).await, 2);
        assert_eq!(sent(not_found, 503.into()).await, 1);
        assert_eq!(sent(layer.permanent_if(is_reset), Breaks).await, 1);
    });
}

#[test]
fn an_error_says_what_happened() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap();
        let error = async |request, replies: &[Reply]| {
            layer.layer(Server::new(&rt, replies)).send(request).await.unwrap_err()
        };
        let broken = error(get(), &[500.into(), Breaks, Breaks]).await;
        assert_eq!(broken.source().unwrap().to_string(), "connection reset");
        assert_eq!((broken.policy().attempts(), broken.sent_once()), (3, None));
        assert!(broken.is_retryable() && !broken.is_timeout());
        let late = error(post(), &[Hangs]).await;
        assert_eq!((late.is_timeout(), late.sent_once()), (true, Some(SentOnce::Method)));
    });
}

#[test]
fn an_error_does_not_print_its_source() {
    Sim::run(0, |rt| async move {
        for (request, reply) in [(get(), Breaks), (post(), Breaks), (get(), Hangs), (post(), Hangs)]
        {
            let server = Server::new(&rt, &[reply.clone(), reply.clone(), reply]);
            let error =
                ClientLayer::new(&rt).unwrap().layer(server).send(request).await.unwrap_err();
            let source = error.source().unwrap().to_string();
            assert!(!error.to_string().contains(&source), "{error}");
            assert_eq!(format!("{error:#}"), format!("{error}: {source}"));
        }
    });
}

#[test]
fn the_backoff_follows_retry_after() {
    Sim::run(0, |rt| async move {
        let pause = async |reply: Reply| {
            let (server, begun) = (Server::new(&rt, &[reply]), rt.now());
            let client = ClientLayer::new(&rt).unwrap().layer(server.clone());
            client.send(get()).await.unwrap();
            (server.requests().len(), rt.now() - begun)
        };
        let is_about = |(attempts, took): (usize, Duration), asked| {
            attempts == 2 && took >= seconds(asked) && took <= seconds(asked + 1) * 3 / 2 + ms(200)
        };
        for (asked, expected) in [("4", 4), (" 4 ", 4), ("0", 0)] {
            assert!(is_about(pause(retry_after_field(asked)).await, expected), "{asked}");
        }
        // A date counts on the server's clock, if the response tells it.
        let (now, year) = (rt.wall_clock(), seconds(365 * 24 * 60 * 60));
        let date = httpdate::fmt_http_date;
        assert!(is_about(pause(retry_after_field(&date(now + seconds(9)))).await, 8));
        let dates = [("retry-after", date(now + year + seconds(5))), ("date", date(now + year))];
        assert!(is_about(pause(Status(503, dates.into())).await, 5));
        assert!(is_about(pause(retry_after_field(&date(now - year))).await, 0));

        // Longer than there is time: the response is returned at once.
        let far = date(now + year);
        for asked in ["31", "86400", "18446744073709551615", "99999999999999999999999", &*far] {
            assert_eq!(pause(retry_after_field(asked)).await, (1, ms(1)), "{asked}");
        }
        // gRPC's own field comes first, and can ask for no other attempt at all.
        for (asked, attempts, least) in
            [("4000", 2, seconds(4)), ("0", 2, ms(0)), ("-1", 1, ms(0)), ("soon", 1, ms(0))]
        {
            let code = ("grpc-status", "14".to_owned());
            let fields = vec![code, ("grpc-retry-pushback-ms", asked.to_owned())];
            let (sent, took) = pause(Status(200, fields)).await;
            assert!(
                sent == attempts && took >= least,
                "Retry-After {asked}: {sent} requests in {took:?}"
            );
        }
        // Malformed: the backoff decides.
        let long = "9".repeat(10_000) + "x";
        for asked in ["", "-1", "+5", "5.5", "1e9", "5, 5", "Fri, 99 Foo 0000 77:77:77 GMT", &long]
        {
            assert!(is_about(pause(retry_after_field(asked)).await, 0), "{asked}");
        }
    });
}

/// `mtaio-jobs` boxes the errors of its workers.
#[test]
fn a_boxed_failure_keeps_its_retry_after() {
    Sim::run(0, |rt| async move {
        let http = service_fn(async |_: Request<Body>| {
            let busy = Response::builder().status(429).header("retry-after", "20");
            Ok::<_, io::Error>(busy.body(Body::default()).unwrap())
        });
        let client = ClientLayer::new(&rt).unwrap().wrap(http);
        let response = client.send(post()).await.unwrap();
        let boxed: Box<dyn Error + Send + Sync> = client.failure(&response).unwrap().into();
        assert_eq!((boxed.is_retryable(), boxed.retry_after()), (true, Some(seconds(20))));
        assert!(!boxed.is_outage(), "a busy server should not count as down");
        assert_eq!(boxed.to_string(), "status 429 Too Many Requests");
    });
}

#[test]
fn a_failure_is_retryable_only_if_the_request_is_safe_to_resend() {
    Sim::run(0, |rt| async move {
        for (method, has_key, status, is_retryable) in [
            (Method::POST, false, 500, false),
            (Method::PATCH, false, 504, false),
            (Method::POST, false, 429, true),
            (Method::POST, true, 500, true),
            (Method::PUT, false, 500, true),
        ] {
            let reply = Status(status, vec![("retry-after", "1".to_owned())]);
            let client = ClientLayer::new(&rt).unwrap().wrap(Server::new(&rt, &vec![reply; 3]));
            let mut request = request(method.clone(), "http://a.test/");
            if has_key {
                request.headers_mut().insert("idempotency-key", "7".parse().unwrap());
            }

            let failure = client.failure(&client.send(request).await.unwrap()).unwrap();
            assert_eq!(failure.is_retryable(), is_retryable, "{method} {status}");
            assert_eq!(failure.retry_after(), Some(seconds(1)));

            let boxed: Box<dyn Error + Send + Sync> = failure.into();
            assert_eq!((boxed.is_retryable(), boxed.is_outage()), (is_retryable, status >= 500));
        }
    });
}

/// With a pause of zero, a retry without a limit would flood the server.
#[test]
fn a_retry_after_in_the_past_is_ignored() {
    Sim::run(0, |rt| async move {
        let asked = |value: &str| {
            let response = Response::builder().header("retry-after", value).body(()).unwrap();
            retry_after(&rt, response.headers())
        };
        let date = |time| httpdate::fmt_http_date(time);
        assert_eq!(asked("120"), Some(seconds(120)));
        assert!(
            asked(&date(rt.wall_clock() + seconds(60))).is_some_and(|pause| pause > ms(58_999))
        );
        for over in ["0", "-1", "soon", &*date(rt.wall_clock() - seconds(60))] {
            assert_eq!(asked(over), None, "{over}");
        }

        let layer = ClientLayer::with_policy(&rt, |rt, _| {
            let retry =
                Retry::constant(seconds(1)).only_retryable().unlimited_attempts().build()?;
            Policy::builder(rt).deadline(ms(10_500)).retry(retry).build()
        });
        let server = Server::new(&rt, &vec![retry_after_field("0"); 1_000]);
        assert_eq!(layer.unwrap().layer(server.clone()).send(get()).await.unwrap().status(), 503);
        assert_eq!(server.requests().len(), 11);
    });
}

#[test]
fn by_default_an_attempt_has_10_s_and_the_pause_full_jitter() {
    let mut pauses: Vec<Duration> = (0..50)
        .map(|seed| {
            Sim::run(seed, |rt| async move {
                let (server, begun) = (Server::new(&rt, &[Hangs]), rt.now());
                let layer = ClientLayer::new(&rt).unwrap();
                assert_eq!(layer.layer(server).send(get()).await.unwrap().status(), 200);
                rt.now() - begun - seconds(10) - ms(1)
            })
        })
        .collect();
    pauses.sort();
    assert!(pauses[0] < ms(10) && pauses[49] > ms(90) && pauses[49] <= ms(100), "{pauses:?}");
}

#[test]
fn a_policy_is_shared_by_all_services_of_a_layer() {
    Sim::run(0, |rt| async move {
        let shared = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&shared);
        let layer = ClientLayer::with_policy(&rt, move |rt, authority| {
            count.fetch_add(usize::from(authority.is_none()), Ordering::Relaxed);
            let attempts = if authority == Some("b.test") { 2 } else { 4 };
            let retry = Retry::constant(ms(1)).jitter(Jitter::Full).only_retryable();
            let retry = retry.max_attempts(attempts).build()?;
            Policy::builder(rt).retry(retry).hedge(Hedge::after(ms(9))?).build()
        });
        let layer = layer.unwrap();
        // So the function can register metrics of each policy under a name.
        assert_eq!(shared.load(Ordering::Relaxed), 1);
        for (uri, attempts) in [("http://b.test/", 2), ("http://c.test/", 4)] {
            let server = Server::new(&rt, &[const { Breaks }; 9]);
            layer.layer(server.clone()).send(request(Method::GET, uri)).await.unwrap_err();
            assert_eq!(server.requests().len(), attempts);
        }
        assert!(layer.apply(&PolicySettings::default()).is_err());
    });
}

#[test]
fn settings_change_while_a_client_is_in_use() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap();
        let attempts = async |uri: &str| {
            let server = Server::new(&rt, &[const { Breaks }; 9]);
            layer.layer(server.clone()).send(request(Method::GET, uri)).await.unwrap_err();
            server.requests().len()
        };
        assert_eq!(attempts("http://a.test/").await, 3);
        with(layer.clone(), |settings| settings.retry.as_mut().unwrap().max_attempts = 2);
        // For an authority that has a policy, and for a new one.
        for uri in ["http://a.test/", "http://b.test/"] {
            assert_eq!(attempts(uri).await, 2);
        }
        let wrong = PolicySettings { timeout: Some(Duration::ZERO), ..PolicySettings::default() };
        let refused = layer.apply(&wrong).unwrap_err().to_string();
        assert!(refused.contains("timeout"), "{refused}");
        assert_eq!(attempts("http://a.test/").await, 2);
    });
}

/// The settings of a service come from one file, by the name of each part.
#[test]
fn a_reload_changes_only_the_edited_fields_of_a_client() {
    Sim::run(0, |rt| async move {
        let file = |timeout| {
            let mut settings = ServiceSettings::default();
            settings.policies.entry("users".to_owned()).or_default().timeout = Some(timeout);
            settings
        };
        let layer = with(ClientLayer::new(&rt).unwrap(), |settings| settings.retry = None);
        let edited = file(ms(2_000));
        layer.prepare(&file(ms(5_000)), &edited, "users").unwrap()();

        let start = rt.now();
        let hung =
            service_fn(|_: Request<Body>| std::future::pending::<io::Result<Response<Body>>>());
        layer.layer(hung).send(get()).await.unwrap_err();
        assert_eq!(rt.now() - start, ms(2_000));
    });
}

#[test]
fn a_file_of_settings_changes_a_client_or_nothing() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap();
        let rate = RateLimiter::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();
        let attempts = async || {
            let server = Server::new(&rt, &[const { Breaks }; 9]);
            layer.layer(server.clone()).send(get()).await.unwrap_err();
            server.requests().len()
        };
        let settings = |max_attempts: u32, burst: u32| {
            let mut settings = ServiceSettings::default();
            let users = settings.policies.entry("users".to_owned()).or_default();
            users.retry.as_mut().unwrap().max_attempts = max_attempts;
            users.breaker = None;
            let rate = RateSettings { rate: Rate::per_second(1).unwrap(), burst };
            settings.rate_limits.insert("users".to_owned(), rate);
            settings
        };
        let apply = |settings: ServiceSettings, name: &str| {
            settings.apply(&[(name, &layer), ("users", &rate)]).map_err(|error| error.to_string())
        };
        assert_eq!(attempts().await, 3);
        apply(settings(2, 5), "users").unwrap();
        assert_eq!((attempts().await, rate.burst()), (2, 5));
        for (settings, name, mistake) in [
            (settings(0, 6), "users", "max_attempts"),
            (settings(4, 0), "users", "burst"),
            (settings(4, 6), "others", "no `others`"),
        ] {
            let refused = apply(settings, name).unwrap_err();
            assert!(refused.contains(mistake), "{refused}");
            assert_eq!((attempts().await, rate.burst()), (2, 5), "{refused}");
        }
    });
}

#[test]
fn a_client_with_types_of_its_own_is_converted() {
    struct Line(String);

    impl TryFrom<Request<Body>> for Line {
        type Error = io::Error;

        fn try_from(request: Request<Body>) -> io::Result<Self> {
            let host = request.uri().host().ok_or(ErrorKind::InvalidInput)?;
            Ok(Self(format!("GET {host}")))
        }
    }

    impl From<Line> for Response<String> {
        fn from(line: Line) -> Self {
            Self::new(line.0)
        }
    }

    Sim::run(0, |rt| async move {
        let echo = service_fn(async |line: Line| Ok::<_, io::Error>(line));
        let client = ClientLayer::new(&rt).unwrap().wrap(Convert::new(echo));
        assert_eq!(client.send(get()).await.unwrap().body(), "GET a.test");
        let error = client.send(request(Method::POST, "/")).await.unwrap_err();
        assert_eq!(error.inner().unwrap().kind(), ErrorKind::InvalidInput);
    });
}
