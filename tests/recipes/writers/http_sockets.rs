//! The writer for an HTTP API, with the real reqwest and a server on this host.

#![allow(dead_code, reason = "`http_api` runs `main`")]

use std::net::SocketAddr;

use axum::Router;
use axum::routing::{get, post};
use http::StatusCode;
use mtaio_test::canary::CANARY;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::support::{MINUTE, tracing_subscriber};

recipe!("examples/recipes/writer_http.rs");

/// Keeps a proxy in the environment from getting the requests.
mod reqwest {
    pub(super) use reqwest::{Error, Response, Url, redirect};

    pub(super) struct Client;

    impl Client {
        pub(super) fn builder() -> reqwest::ClientBuilder {
            reqwest::Client::builder().no_proxy()
        }
    }
}

/// Redirects every `POST` to a page that a `GET` would find, except for the one to `/events`.
async fn serve() -> (SocketAddr, UnboundedReceiver<String>) {
    let (sender, bodies) = unbounded_channel();
    let store = move |body: String| async move { sender.send(body).unwrap() };
    let moved = async || (StatusCode::FOUND, [("location", "/login")]);
    let router = Router::new()
        .route("/events", post(store))
        .route("/moved", post(moved))
        .route("/login", get(async || "welcome"));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    (address, bodies)
}

fn start(url: &str) -> BatchWriter<String> {
    let events = http_writer(&Tokio::current().unwrap(), url.parse().unwrap()).unwrap();
    track(&events, "7", "signup");
    events
}

/// Returns the cause that a flush reports once a call has failed.
async fn failure(events: &BatchWriter<String>) -> String {
    loop {
        let has_failed = events.stats().failed > 0;
        let flushed = events.flush(Duration::from_millis(10)).await;
        let error = flushed.expect_err("the event should not count as written");
        if has_failed {
            assert_eq!((error.pending, error.discarded), (1, 0));
            return mtaio::with_causes(&error);
        }
    }
}

#[tokio::test]
async fn the_server_gets_a_line_of_json_for_each_event() {
    let (address, mut bodies) = serve().await;
    let events = start(&format!("http://{address}/events"));
    events.shutdown(MINUTE).await.unwrap();
    assert_eq!(bodies.recv().await.unwrap(), "{\"id\":\"7\",\"name\":\"signup\"}\n");
}

#[tokio::test]
async fn a_redirect_is_not_a_write() {
    let (address, _bodies) = serve().await;
    let cause = failure(&start(&format!("http://{address}/moved"))).await;
    assert!(cause.contains("status 302"), "{cause}");
}

#[tokio::test]
async fn a_hangup_is_retried_and_its_error_has_no_part_of_the_url() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });

    let cause = failure(&start(&format!("http://{address}/events?key={CANARY}"))).await;
    assert!(cause.contains("error sending request") && !cause.contains(CANARY), "{cause}");
}
