//! The webhook client with the real reqwest, and a customer whose URL has moved or who hangs up.

#![allow(dead_code, reason = "`webhooks` tests the job's handler")]

use axum::Router;
use axum::extract::Path;
use axum::routing::{any, post};
use http::StatusCode;
use mtaio_test::canary::{CANARY, Search};
use mtaio_tokio::Tokio;
use tokio::net::TcpListener;

recipe!("examples/recipes/http_webhooks.rs");

#[tokio::test(start_paused = true)]
async fn a_redirect_is_not_a_delivery_and_only_a_refused_event_is_given_up() {
    // A blocking task keeps the paused clock from skipping ahead while a socket is awaited.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());

    let moved = async |Path(status)| (StatusCode::from_u16(status).unwrap(), [("location", "/")]);
    let router = Router::new().route("/", any(async || "welcome")).route("/{status}", post(moved));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());

    let client = client(&Tokio::current().unwrap()).unwrap();
    let send = async |path| {
        let url = format!("http://{address}/{path}");
        deliver(&client, &url, Customer("acme".into()), "key", Bytes::from("event")).await
    };
    for status in ["301", "302", "303"] {
        let error = send(status).await.expect_err("the event was not delivered");
        assert!(error.to_string().contains(status), "{error}");
    }
    send("").await.unwrap();

    for (status, is_final) in [("301", false), ("400", true), ("404", false), ("422", true)] {
        assert_eq!(GiveUp::is_in(&*send(status).await.unwrap_err()), is_final, "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_after_a_hangup_has_no_part_of_the_url() {
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { drop(listener.accept().await) });

    let rt = Tokio::current().unwrap();
    let url = format!("http://hook:{CANARY}@{address}/{CANARY}?token={CANARY}");
    let client = client(&rt).unwrap();
    let sent = deliver(&client, &url, Customer("acme".into()), CANARY, Bytes::from(CANARY)).await;

    // Only the error is searched, since hyper-util logs the credentials at `TRACE`.
    let search = Search::start(&rt);
    search.texts().error(&*sent.unwrap_err());
    search.finish(&["error sending request"]);
}
