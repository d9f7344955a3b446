//! A server whose responses are long streams.

use std::io;

use anyhow::Result;
use axum::body::Body;
use http::{Request, Response};
use http_body_util::BodyExt;
use mtaio_http::server::MetricsLayer;
use tower::{Layer, ServiceExt, service_fn};

use super::http::{Naming, metrics};
use super::service::{Service, TICK};
use crate::support::streams::{End, Reply};

pub(super) fn breaks_late(service: &Service, naming: Naming) -> Result<()> {
    serve(service, &metrics(service, naming)?)
}

pub(super) fn covered_body_breaks_late(service: &Service) -> Result<()> {
    serve(service, &metrics(service, Naming::Own)?.cover_bodies(&service.registry)?)
}

/// Each response has status 200 and lasts for a minute. During the event, its body then breaks.
fn serve(service: &Service, layer: &MetricsLayer) -> Result<()> {
    let clock = service.clone();
    let server = layer.layer(service_fn(move |_: Request<()>| {
        let end = if clock.is_in_event() { End::Breaks } else { End::Whole };
        let body = Body::from_stream(Reply::lasting(60, end).stream(&clock.rt));
        std::future::ready(io::Result::Ok(Response::new(body)))
    }));
    service.every(TICK, move |_| {
        let response = server.clone().oneshot(Request::new(()));
        async move { response.await.unwrap().into_body().collect().await.is_ok() }
    });
    Ok(())
}
