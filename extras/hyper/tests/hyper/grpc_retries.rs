//! The guide's recipe for retrying gRPC calls, with the responses of proxies and busy servers.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::response::AppendHeaders;
use mtaio_hyper::{Client, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::common::{Running, simulate};

include!("../../../../examples/recipes/http_grpc_retries.rs");

const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// Calls a server that always sends this response, or a closed port. Checks the number of
/// attempts, and the seconds that they take.
#[track_caller]
fn check(response: Option<(u16, &[(&'static str, &'static str)])>, expected: (u32, Range<u64>)) {
    simulate(3, async |net| {
        let (_stock, host) = (net.host("stock"), net.host("shop"));
        let _server = response.map(|(status, headers)| {
            let status = http::StatusCode::from_u16(status).unwrap();
            let headers = AppendHeaders(headers.to_vec());
            let router = Router::new().fallback(async move || (status, headers));
            Running::simulated(&net, "stock", Server::builder(), router)
        });
        let client = wrap(ClientLayer::new(&host)?, Client::new(&host));
        let client = HealthClient::with_origin(client, "http://stock".parse()?);

        let start = host.now();
        let attempts = AtomicU32::new(0);
        let policy = retries(&host)?;
        let call = policy.run(|_| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let mut client = client.clone();
            async move { client.check(HealthCheckRequest::default()).await }
        });
        call.await.unwrap_err();

        let found = (attempts.into_inner(), (host.now() - start).as_secs());
        assert!(found.0 == expected.0 && expected.1.contains(&found.1), "{found:?}: {response:?}");
        Ok(())
    });
}

#[test]
fn a_refused_connection_is_retried() {
    check(None, (3, 0..1));
}

#[test]
fn a_call_that_a_proxy_may_have_passed_on_is_not_retried() {
    check(Some((502, &[])), (1, 0..1));
    check(Some((504, &[])), (1, 0..1));
    check(Some((200, &[("grpc-status", "14")])), (1, 0..1));
}

#[test]
fn a_pushback_delays_or_forbids_the_retry() {
    check(Some((200, &[("grpc-status", "14"), (PUSHBACK, "-1")])), (1, 0..1));
    check(Some((200, &[("grpc-status", "14"), (PUSHBACK, "soon")])), (1, 0..1));
    check(Some((200, &[("grpc-status", "13"), (PUSHBACK, "2000")])), (1, 0..1));

    // The retry adds up to 50% of jitter to each delay.
    check(Some((200, &[("grpc-status", "14"), (PUSHBACK, "2000")])), (3, 4..7));
    check(Some((200, &[("grpc-status", "8"), (PUSHBACK, "2000")])), (3, 4..7));
}
