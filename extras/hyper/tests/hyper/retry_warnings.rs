//! `ClientLayer` logs the root cause of each attempt that it retries.

use std::error::Error;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Request, Response, Version};
use mtaio_http::ClientLayer;
use mtaio_hyper::Client;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_test::log::{Recorder, set_subscriber};
use tower::service_fn;

use crate::common::*;

#[derive(Debug, thiserror::Error)]
#[error("can't get http://api/?key=secret")]
struct Unsent(#[source] io::Error);

fn logged_errors(scenario: impl AsyncFnOnce(Sim)) -> Vec<String> {
    let warnings = Recorder::warnings();
    let _guard = set_subscriber(warnings.clone());
    Sim::run(0, async move |rt| scenario(rt).await);

    let text = |field: &String| Some(field.strip_prefix("error=")?.trim_matches('"').to_owned());
    warnings.fields().iter().filter_map(text).collect()
}

#[test]
fn our_client_reports_its_root_cause() {
    for url in ["http://api/", "/"] {
        let errors = logged_errors(async |rt| {
            let net = Net::new(&rt);
            let _api = net.host("api");
            let host = net.host("client");
            let layer = ClientLayer::new(&host).unwrap().upstreams(["http://api"]).unwrap();
            layer.wrap(Client::new(&host)).send(request(Version::HTTP_11, url)).await.unwrap_err();
        });
        assert_eq!(errors, ["no response: `api:80` refuses"; 2], "{url}");
    }
}

/// Sends a request that fails with `error` once, and with a status from then on.
fn retry<E: Send + 'static>(
    configure: fn(ClientLayer) -> ClientLayer,
    error: fn(Unsent) -> E,
) -> Vec<String> {
    logged_errors(async |rt| {
        let has_failed = Arc::new(AtomicBool::new(false));
        let client = service_fn(move |_: Request<String>| {
            ready(if has_failed.swap(true, Ordering::Relaxed) {
                Ok(Response::builder().status(502).body(()).unwrap())
            } else {
                Err(error(Unsent(io::Error::other("reset"))))
            })
        });
        let client = configure(ClientLayer::new(&rt).unwrap()).wrap(client);
        assert!(client.send(request(Version::HTTP_11, "http://api/")).await.is_ok());
    })
}

#[test]
fn other_clients_report_it_if_their_error_type_is_known() {
    let expected = ["no response: reset", "status 502 Bad Gateway"];
    assert_eq!(retry(|layer| layer, |error| error.0), expected);
    assert_eq!(retry(|layer| layer, Box::<dyn Error + Send + Sync>::from), expected);
    assert_eq!(retry(ClientLayer::log_errors::<Unsent>, |error| error), expected);
    assert_eq!(retry(|layer| layer, |error| error), ["no response", expected[1]]);
}

#[test]
fn a_root_cause_is_one_short_line_without_urls() {
    let logged = |error: fn(Unsent) -> io::Error| retry(|layer| layer, error).remove(0);

    assert_eq!(
        logged(|_| io::Error::other("get http://user:secret@api")),
        "no response: get [URL]"
    );
    assert_eq!(
        logged(|_| io::Error::other("GET /a?key=secret\nfailed")),
        "no response: GET [URL] failed"
    );
    assert_eq!(
        logged(|_| io::Error::other("é".repeat(9_000))),
        format!("no response: {}...", "é".repeat(256))
    );
}
