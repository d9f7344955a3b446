//! `IdempotencyLayer` on several instances.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use anyhow::Result;
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use mtaio_http::server::{IdempotencyLayer, IdempotencyService};
use tower_layer::Layer;
use tower_service::Service;

use super::{HOUR, PATIENCE, Setup, on_both_drivers};

on_both_drivers!(a_request_runs_once_across_instances);

/// A handler that counts its runs, and fails in the first.
#[derive(Clone, Default)]
struct Payments(Arc<AtomicU32>);

impl Service<Request<Full<Bytes>>> for Payments {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Full<Bytes>>) -> Self::Future {
        let run = self.0.fetch_add(1, Ordering::SeqCst) + 1;
        let mut response = Response::new(format!("run\0{run}").into());
        *response.status_mut() = if run == 1 { StatusCode::BAD_GATEWAY } else { StatusCode::OK };
        ready(Ok(response))
    }
}

/// Sends a request like a client that retries after `Retry-After` and 503.
async fn post(
    setup: &Setup<'_>,
    instance: &IdempotencyService<Payments>,
    body: &'static str,
) -> Result<(StatusCode, Bytes)> {
    let mut last = None;
    let is_final = async || {
        let request = Request::post("/payments").header("idempotency-key", "8e03978e");
        let request = request.body(Full::from(body)).expect("valid request");
        let Ok(response) = instance.clone().call(request).await;
        let response = last.insert(response);
        response.status() != 503 && !response.headers().contains_key("retry-after")
    };
    setup.until("there is a final response", is_final).await;
    let (head, body) = last.expect("expected a response").into_parts();
    Ok((head.status, body.collect().await?.to_bytes()))
}

async fn a_request_runs_once_across_instances(setup: &Setup<'_>) -> Result<()> {
    let payments = Payments::default();
    let layers = setup.instances().map(|node| {
        let layer = IdempotencyLayer::new(&setup.rt, node, |_| Some("ada".to_owned()));
        layer.lease(HOUR).expect("valid settings")
    });
    let instances = layers.each_ref().map(|layer| layer.layer(payments.clone()));

    // The failure frees the key, and then one of the concurrent retries runs.
    assert_eq!(post(setup, &instances[0], "5").await?.0, StatusCode::BAD_GATEWAY);
    let retries = instances.iter().cycle().take(9).map(|instance| post(setup, instance, "5"));
    for response in try_join_all(retries).await? {
        assert_eq!(response, (StatusCode::OK, "run\x002".into()));
    }
    assert_eq!(post(setup, &instances[1], "6").await?.0, StatusCode::UNPROCESSABLE_ENTITY);
    try_join_all(layers.iter().map(|layer| layer.drain(PATIENCE))).await?;
    assert_eq!(payments.0.load(Ordering::SeqCst), 2);
    Ok(())
}
