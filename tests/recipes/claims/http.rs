//! The client's breaker and a retry around the client, according to "HTTP and gRPC", and stalled
//! uploads, according to "Networking".

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use futures::{AsyncReadExt, AsyncWriteExt};
use http::{Request, Response};
use mtaio::policy::{Retry, Verdict};
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_http::{ClientLayer, ReceiveDeadline};
use mtaio_hyper::Server;
use mtaio_sim::Sim;
use mtaio_sim::net::Net;

use crate::support::{MINUTE, SECOND};

#[test]
fn only_statuses_that_are_5xx_failures_open_the_breaker() {
    Sim::run(0, async |rt| {
        for status in [408, 429, 500, 501, 502, 503, 504, 507, 520] {
            let host = tower::service_fn(move |_: Request<Bytes>| async move {
                Response::builder().status(status).body(String::new()).map_err(io::Error::other)
            });
            let client = ClientLayer::new(&rt).unwrap().wrap(host);

            let mut is_rejected = false;
            for _ in 0..30 {
                let request = Request::get("http://users/").body(Bytes::new()).unwrap();
                is_rejected |= client.send(request).await.is_err();
            }
            assert_eq!(is_rejected, matches!(status, 500 | 502..=504), "status {status}");
        }
    });
}

#[test]
fn a_retry_around_the_client_resends_a_post_only_if_it_was_throttled() {
    Sim::run(0, async |rt| {
        let retry = Retry::builder().classify(|error: &anyhow::Error| Verdict::of(&**error));
        let retry = retry.build().unwrap();

        for (method, status, expected) in
            [("POST", 500, 1), ("POST", 504, 1), ("PATCH", 502, 1), ("POST", 429, 3)]
        {
            let received = Arc::new(AtomicU32::new(0));
            let counter = Arc::clone(&received);
            let host = tower::service_fn(move |_: Request<Bytes>| {
                counter.fetch_add(1, Ordering::Relaxed);
                let response = Response::builder().status(status).body(String::new());
                async move { response.map_err(io::Error::other) }
            });
            let client = ClientLayer::new(&rt).unwrap().wrap(host);

            let call = retry.run(&rt, |_| async {
                let request = Request::builder().method(method).uri("http://payments/");
                let response = client.send(request.body(Bytes::new())?).await?;
                match client.failure(&response) {
                    Some(failure) => Err(failure.into()),
                    None => anyhow::Ok(()),
                }
            });
            call.await.unwrap_err();
            assert_eq!(received.load(Ordering::Relaxed), expected, "{method} {status}");
        }
    });
}

#[test]
fn a_stalled_request_body_ends_at_the_deadline_or_the_idle_timeout() {
    for (has_deadline, seconds) in [(true, 5), (false, 75)] {
        Sim::run(0, async |rt| {
            let net = Net::new(&rt);
            let host = net.host("shop");
            let mut router = Router::new().route("/", post(async |body: String| body));
            if has_deadline {
                router =
                    router.layer(ReceiveDeadline::new(&host, 5 * SECOND).unwrap().trust_callers());
            }
            let server = Server::bind(&host, "0.0.0.0:80").unwrap();
            let _server = host.spawn(server.serve(router, &CancellationToken::new()));

            let mut client = net.host("laptop").connect("shop:80").await.unwrap();
            let request = b"POST / HTTP/1.1\r\nhost: shop\r\ncontent-length: 9\r\n\r\nhalf";
            client.write_all(request).await.unwrap();

            let mut response = Vec::new();
            let start = rt.now();
            timeout(&rt, 60 * MINUTE, client.read_to_end(&mut response)).await.unwrap().unwrap();
            assert_eq!((rt.now() - start).as_secs(), seconds);
        });
    }
}
