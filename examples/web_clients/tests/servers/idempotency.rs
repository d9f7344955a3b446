//! A `POST` over a real connection whose first response comes too late: the client retries it, and
//! it runs only once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::Request;
use axum::http::request::Parts;
use axum::routing::post;
use http_body_util::{BodyExt, Full};
use mtaio::RuntimeExt;
use mtaio::cache::MemoryNode;
use mtaio::policy::PolicySettings;
use mtaio_http::ClientLayer;
use mtaio_http::server::IdempotencyLayer;
use mtaio_tokio::Tokio;
use tokio::net::TcpListener;

use crate::hyper;

fn user(request: &Parts) -> Option<String> {
    Some(request.headers.get("user")?.to_str().ok()?.to_owned())
}

/// Serves orders, each of which takes 300 ms. Returns the address and the number of orders.
async fn serve(rt: &Tokio) -> (SocketAddr, Arc<AtomicU32>) {
    let (orders, clock) = (Arc::new(AtomicU32::new(0)), rt.clone());
    let count = Arc::clone(&orders);
    let order = async move |item: String| {
        let number = count.fetch_add(1, Ordering::Relaxed) + 1;
        clock.sleep(Duration::from_millis(300)).await;
        format!("order {number}: {item}")
    };
    let answers = MemoryNode::new(rt, 1 << 20).unwrap();
    let layer = IdempotencyLayer::new(rt, answers, user);
    let router = Router::new().route("/orders", post(order)).layer(layer);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    (address, orders)
}

#[test]
fn a_late_order_is_made_once() {
    mtaio_tokio::block_on(async |rt| {
        let (address, orders) = serve(&rt).await;
        // The attempt timeout is shorter than an order takes.
        let mut settings =
            PolicySettings { timeout: Some(Duration::from_millis(100)), ..Default::default() };
        settings.retry.as_mut().unwrap().max_attempts = 20;
        let client = ClientLayer::with_settings(&rt, &settings).unwrap().wrap(hyper());
        let request = |user: &str, item: &'static str| {
            let request = Request::post(format!("http://{address}/orders")).header("user", user);
            request
                .header("idempotency-key", "\"8e03978e\"")
                .body(Full::<Bytes>::from(item))
                .unwrap()
        };
        let ask = async |user: &str, item: &'static str| {
            let response = client.send(request(user, item)).await.unwrap();
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            (status, String::from_utf8(body.to_vec()).unwrap())
        };
        assert_eq!(ask("ada", "book").await, (200, "order 1: book".to_owned()));
        assert_eq!(ask("ada", "book").await, (200, "order 1: book".to_owned()));
        assert_eq!(ask("ada", "pen").await.0, 422);
        assert_eq!(orders.load(Ordering::Relaxed), 1);
        assert_eq!(ask("bob", "book").await, (200, "order 2: book".to_owned()));
    })
    .unwrap();
}
