//! The length and the number of keys, which a client controls.

use std::convert::Infallible;
use std::future::{pending, ready};

use allocation_counter::measure;
use futures::FutureExt;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use mtaio::limit::Rate;
use mtaio_http::ClientLayer;
use mtaio_http::server::LimitLayer;
use mtaio_sim::Sim;
use tower::{Layer, Service, ServiceExt, service_fn};

const KEYS: i64 = 500;

/// Returns 8 kB, of which only the end tells it from other keys.
fn long(number: i64) -> String {
    format!("{}{number}", "k".repeat(8_000))
}

fn api_key(head: &Parts) -> Option<HeaderValue> {
    head.headers.get("x-api-key").cloned()
}

fn request(number: i64) -> Request<()> {
    Request::get("/").header("x-api-key", long(number)).body(()).unwrap()
}

fn app() -> impl Service<Request<()>, Response = Response<()>, Error = Infallible> + Clone {
    service_fn(|_| ready(Ok(Response::new(()))))
}

fn status(layer: &LimitLayer, number: i64) -> u16 {
    let response = layer.layer(app()).oneshot(request(number)).now_or_never();
    response.unwrap().unwrap().status().as_u16()
}

/// Sends a request for each key, all of which must be admitted.
fn bytes_per_key(layer: &LimitLayer) -> i64 {
    let used = measure(|| (0..KEYS).for_each(|number| assert_eq!(status(layer, number), 200)));
    used.bytes_current / KEYS
}

#[test]
fn a_rate_limit_does_not_store_long_keys() {
    Sim::run(0, async |rt| {
        let layer = LimitLayer::rate(&rt, Rate::per_minute(1).unwrap(), 1, api_key).unwrap();

        let bytes = bytes_per_key(&layer);
        assert!(bytes < 100, "{bytes} bytes per key");
        assert_eq!(status(&layer, 7), 429);
    });
}

#[test]
fn a_concurrency_limit_does_not_store_long_keys() {
    Sim::run(0, async |rt| {
        let layer = LimitLayer::concurrency(&rt, 1, api_key).unwrap();

        let bytes = bytes_per_key(&layer);
        assert!(bytes < 1_500, "{bytes} bytes per key");

        let _in_flight = layer.layer(app()).call(request(7));
        assert_eq!([status(&layer, 7), status(&layer, 8)], [429, 200]);
    });
}

#[test]
fn a_client_gives_each_long_host_a_policy_without_storing_its_name() {
    Sim::run(0, async |rt| {
        let bytes_per_host = |host: fn(i64) -> String| {
            let server =
                service_fn(|_: Request<String>| ready(Response::builder().body(String::new())));
            let client = ClientLayer::new(&rt).unwrap().wrap(server);
            let used = measure(|| {
                for number in 0..KEYS {
                    let request = Request::get(format!("http://{}.test/", host(number)));
                    let sent = client.send(request.body(String::new()).unwrap());
                    mtaio_test::block_on(sent).unwrap();
                }
            });
            used.bytes_current / KEYS
        };

        let extra = bytes_per_host(long) - bytes_per_host(|number| number.to_string());
        assert!((0..1_000).contains(&extra), "{extra} more bytes per host");
    });
}

#[test]
fn a_client_serves_further_hosts_while_all_of_its_policies_are_in_use() {
    Sim::run(0, async |rt| {
        let server =
            service_fn(|_: Request<String>| pending::<Result<Response<String>, Infallible>>());
        let client = ClientLayer::new(&rt).unwrap().wrap(server);

        let mut in_flight = Vec::new();
        for number in 0..=10_000 {
            let request = Request::get(format!("http://{number}.test/"));
            let mut sent = Box::pin(client.send(request.body(String::new()).unwrap()));
            assert!(sent.as_mut().now_or_never().is_none(), "request {number} should be sent");
            in_flight.push(sent);
        }
    });
}
