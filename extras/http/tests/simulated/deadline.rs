//! Deadlines that travel from one service to the next, in the simulator.

use std::convert::Infallible;
use std::time::Duration;

use crate::common::{Body, Reply, Server, ms, survives};
use http::{HeaderName, Request, Response};
use mtaio::time::{Deadline, until_deadline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::{ClientLayer, ReceiveDeadline, SendDeadline};
use mtaio_sim::Sim;
use tower::{ServiceExt, service_fn};
use tower_layer::Layer;

const MILLIS: &str = "x-request-timeout-ms";
const GRPC: &str = "grpc-timeout";
const OWN: &str = "x-left";

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn request(header: &str, value: &str) -> Request<Body> {
    let (method, of_type) =
        if header == GRPC { ("POST", "application/grpc") } else { ("GET", "text/plain") };
    let request = Request::builder().method(method).uri("http://a.test/");
    let request = request.header("content-type", of_type);
    request.header(header, value).body(Body::default()).unwrap()
}

/// The time that a handler has for a request with this header, of at most 5 s.
async fn received(rt: &Sim, header: &str, value: &str) -> Duration {
    let clock = rt.clone();
    let handler = service_fn(move |_: Request<Body>| {
        let left = Deadline::current().unwrap().remaining(&clock);
        async move { Ok::<_, Infallible>(Response::new(left)) }
    });
    let layer = ReceiveDeadline::new(rt, seconds(5)).unwrap().trust_callers();
    let layer = if header == OWN { layer.header(HeaderName::from_static(OWN)) } else { layer };
    layer.layer(handler).oneshot(request(header, value)).await.unwrap().into_body()
}

/// The header that a client sends that has this much time, for a request with this one.
async fn sent(rt: &Sim, limit: Duration, header: &str, value: &str) -> Option<String> {
    let server = Server::new(rt, &[]);
    let call = SendDeadline::new(rt).header(HeaderName::from_static(OWN)).layer(server.clone());
    let call = call.oneshot(request(header, value));
    // If there is no time left, nobody waits for the response.
    let _ = Deadline::after(rt, limit).run(rt, call).await;
    let (header, requests) = (if header == GRPC { GRPC } else { OWN }, server.requests());
    Some(requests[0].headers().get(header)?.to_str().unwrap().to_owned())
}

#[test]
fn a_request_has_the_time_that_its_caller_waits() {
    Sim::run(0, |rt| async move {
        for (header, value, expected) in [
            (MILLIS, "200", ms(200)),
            (OWN, "200", ms(200)),
            (GRPC, "200m", ms(200)),
            (GRPC, "99999999n", Duration::from_nanos(99_999_999)),
            (GRPC, "1S", seconds(1)),
            // No more than the server allows.
            (MILLIS, "5001", seconds(5)),
            (MILLIS, "99999999999999999999999999", seconds(5)),
            (GRPC, "99999999H", seconds(5)),
        ] {
            assert_eq!(received(&rt, header, value).await, expected, "{header}: {value}");
        }
        // Malformed.
        for value in ["", "-1", "+1", "1.5", "1 s", "soon"] {
            assert_eq!(received(&rt, MILLIS, value).await, seconds(5), "{value}");
        }
        for value in ["", "S", "1", "1s", "-1S", "+1S", "1.5S", "000000001S", "1 S", "1SS"] {
            assert_eq!(received(&rt, GRPC, value).await, seconds(5), "{value}");
        }
        assert!(ReceiveDeadline::new(&rt, Duration::ZERO).is_err());
    });
}

#[test]
fn ignoring_callers_gives_the_whole_limit_and_removes_every_deadline_header() {
    Sim::run(0, |rt| async move {
        let handler = service_fn(|request: Request<Body>| {
            let left = Deadline::current().unwrap().remaining(&rt);
            let names = Vec::from_iter(request.headers().keys().map(HeaderName::to_string));
            async move { Ok::<_, Infallible>(Response::new((left, names))) }
        });
        let layer = ReceiveDeadline::new(&rt, seconds(5)).unwrap().ignore_callers();
        let server = layer.header(HeaderName::from_static(OWN)).layer(handler);

        for (header, value) in [(MILLIS, "0"), (OWN, "50"), (GRPC, "50m"), (GRPC, "soon")] {
            let mut request = request(header, value);
            for (header, value) in [(MILLIS, "1"), (OWN, "1"), (GRPC, "1m")] {
                request.headers_mut().append(header, value.parse().unwrap());
            }
            for header in [
                "connect-timeout-ms",
                "l5d-ctx-deadline",
                "l5d-response-timeout",
                "l5d-retry-timeout",
                "l5d-timeout",
                "x-envoy-upstream-stream-duration-ms",
            ] {
                request.headers_mut().append(header, "1".parse().unwrap());
            }

            let seen = server.clone().oneshot(request).await.unwrap().into_body();
            assert_eq!(seen, (seconds(5), vec!["content-type".to_owned()]), "{header}: {value}");
        }
    });
}

#[test]
fn the_shorter_time_is_sent() {
    Sim::run(0, |rt| async move {
        let day = seconds(86_400);
        for (limit, header, value, expected) in [
            (seconds(1), "a", "b", "1000"),
            (seconds(1), OWN, "300", "300"),
            (seconds(1), OWN, "3000", "1000"),
            (seconds(1), GRPC, "300m", "300m"),
            (seconds(1), GRPC, "3S", "1000000u"),
            // To gRPC 0 is invalid, and to proxies it means that there is no limit.
            (Duration::ZERO, GRPC, "", "1n"),
            (Duration::ZERO, "a", "b", "1"),
            (Duration::from_micros(999), "a", "b", "1"),
            // In the finest unit that has room in 8 digits.
            (Duration::from_nanos(99_999_999), GRPC, "", "99999999n"),
            (ms(200), GRPC, "", "200000u"),
            (day, GRPC, "", "86400000m"),
            (100 * 365 * day, GRPC, "", "52560000M"),
        ] {
            assert_eq!(
                sent(&rt, limit, header, value).await.unwrap(),
                expected,
                "{header}: {value}"
            );
        }
        assert_eq!(sent(&rt, Duration::MAX, "a", "b").await, None);
    });
}

#[test]
fn envoy_sends_and_receives_zero_for_no_limit() {
    Sim::run(0, |rt| async move {
        let (sent, received) = ("x-envoy-upstream-rq-timeout-ms", "x-envoy-expected-rq-timeout-ms");
        let server = Server::new(&rt, &[]);
        let client = SendDeadline::new(&rt).header(HeaderName::from_static(sent));
        let call = client.layer(server.clone()).oneshot(request(sent, "0"));
        Deadline::after(&rt, seconds(1)).run(&rt, call).await.unwrap().unwrap();
        assert_eq!(server.requests()[0].headers()[sent], "1000");

        let layer = ReceiveDeadline::new(&rt, seconds(5)).unwrap().trust_callers();
        let server = layer.header(HeaderName::from_static(received)).layer(server);
        assert_eq!(server.oneshot(request(received, "0")).await.unwrap().status(), 200);
    });
}

/// The handler and the layer wait for the same deadline, and the handler is asked first.
#[test]
fn a_handler_that_hides_the_timeout_is_late_all_the_same() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let handler = service_fn(move |request: Request<Body>| {
            let clock = clock.clone();
            async move {
                let is_early = request.uri().path() == "/early";
                let wait = if is_early { ms(1) } else { seconds(60) };
                let waited = until_deadline(&clock, clock.sleep(wait)).await;
                assert_eq!(waited.is_ok(), is_early);
                let headers = request.headers();
                let response = Response::builder().status(headers["status"].to_str().unwrap());
                let response = match headers.get("code") {
                    Some(code) => response.header("grpc-status", code),
                    None => response,
                };
                Ok::<_, Infallible>(response.body(Body::default()).unwrap())
            }
        });
        let server = ReceiveDeadline::new(&rt, ms(100)).unwrap().trust_callers().layer(handler);
        for (path, status, code, expected) in [
            ("/late", "500", None, "504"),
            ("/late", "503", None, "504"),
            ("/late", "404", None, "404"),
            ("/early", "500", None, "500"),
            ("/late", "200", Some("13"), "4"),
            ("/late", "200", Some("1"), "4"),
            ("/late", "200", Some("5"), "5"),
            ("/early", "200", Some("13"), "13"),
        ] {
            let mut request = request(if code.is_some() { GRPC } else { MILLIS }, "");
            *request.uri_mut() = path.parse().unwrap();
            request.headers_mut().insert("status", status.parse().unwrap());
            code.map(|code| request.headers_mut().insert("code", code.parse().unwrap()));
            let response = server.clone().oneshot(request).await.unwrap();
            let code = response.headers().get("grpc-status").map(|code| code.to_str().unwrap());
            assert_eq!(code.unwrap_or(response.status().as_str()), expected, "{path}: {status}");
        }
    });
}

/// Each simulation has a clock of its own. That of the second host is a day ahead.
#[test]
fn the_clocks_of_two_hosts_may_differ() {
    for header in [OWN, GRPC] {
        let call = |rt| async move { sent(&rt, ms(200), header, "").await.unwrap() };
        let value = Sim::run(0, call);
        let left = Sim::run(1, |rt| async move {
            rt.sleep(seconds(86_400)).await;
            received(&rt, header, &value).await
        });
        assert_eq!(left, ms(200));
    }
}

#[test]
fn a_handler_is_ended_in_time() {
    Sim::run(0, |rt| async move {
        let server = ReceiveDeadline::new(&rt, ms(100)).unwrap().trust_callers();
        let server = server.layer(Server::new(&rt, &[const { Reply::Hangs }; 9]));
        for (header, value, status, took) in [
            (MILLIS, "30", (504, None), ms(30)),
            (MILLIS, "900", (504, None), ms(100)),
            (MILLIS, "0", (504, None), ms(0)),
            (GRPC, "30m", (200, Some("4")), ms(30)),
        ] {
            let begun = rt.now();
            let response = server.clone().oneshot(request(header, value)).await.unwrap();
            let code = response.headers().get("grpc-status").map(|code| code.to_str().unwrap());
            assert_eq!((response.status().as_u16(), code), status);
            assert_eq!(rt.now() - begun, took);
        }
    });
}

#[test]
fn a_deadline_travels_over_two_hops() {
    survives(|rt| async move {
        for (header, value) in [(MILLIS, "200"), (GRPC, "200m")] {
            let backend = Server::new(&rt, &[Reply::Hangs]);
            let client = ClientLayer::new(&rt).unwrap();
            let client = client.layer(SendDeadline::new(&rt).layer(backend.clone()));
            let clock = rt.clone();
            let handler = service_fn(move |mut request: Request<Body>| {
                let (client, pause) = (client.clone(), clock.sleep(ms(50)));
                async move {
                    pause.await;
                    request.headers_mut().remove(header);
                    client.send(request).await
                }
            });
            let server =
                ReceiveDeadline::new(&rt, seconds(5)).unwrap().trust_callers().layer(handler);
            let worker = rt.spawn_named("worker", server.oneshot(request(header, value)));
            if worker.await.is_err() {
                continue;
            }
            let requests = backend.requests();
            let sent = requests[0].headers()[header].to_str().unwrap();
            let left = match sent.strip_suffix('u') {
                Some(micros) => Duration::from_micros(micros.parse().unwrap()),
                None => ms(sent.parse().unwrap()),
            };
            assert!((ms(130)..=ms(150)).contains(&left), "{header}: {sent}");
        }
    });
}

#[test]
fn ignoring_callers_removes_every_header_that_a_later_hop_reads() {
    Sim::run(0, |rt| async move {
        let layer = ReceiveDeadline::new(&rt, seconds(5)).unwrap();
        let layer = layer.header(HeaderName::from_static(OWN)).ignore_callers();
        let echo = service_fn(async |request: Request<Body>| {
            Ok::<_, Infallible>(Response::new(request.headers().clone()))
        });

        for header in [
            MILLIS,
            GRPC,
            OWN,
            "x-envoy-expected-rq-timeout-ms",
            "x-envoy-upstream-rq-timeout-ms",
            "x-envoy-upstream-rq-per-try-timeout-ms",
        ] {
            let response = layer.layer(echo).oneshot(request(header, "1")).await.unwrap();
            assert_eq!(Vec::from_iter(response.body().keys()), ["content-type"], "{header}");
        }
    });
}
