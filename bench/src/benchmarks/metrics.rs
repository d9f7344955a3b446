//! Metrics whose labels are looked up for each use.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::hint::black_box;

use axum::http::{Request, Response};
use mtaio::monitor::Registry;
use mtaio_http::server::MetricsLayer;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tower::{Layer, Service, service_fn};

use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost, repeated};

pub(super) fn benchmarks(host: &TokioHost) -> Outcome<[Benchmark; 2]> {
    Ok([counter()?, server_layer(host)?])
}

fn counter() -> Outcome<Benchmark> {
    let labels = || black_box(["GET", "200"]);
    let ours = Registry::new().counters("replies_total", "Replies.", ["method", "status"])?;
    let ours = repeated(move || ours.with(labels()).inc());

    // Like a struct that derives `EncodeLabelSet`, this key hashes only the values.
    let theirs = Family::<(&str, &str), Counter>::default();
    let theirs = repeated(move || theirs.get_or_create(&labels().into()).inc());

    let benchmark = Benchmark::new("counter with two labels", ours);
    Ok(benchmark.peer("prometheus-client", Some(Target::Cpu(1.0)), theirs))
}

fn server_layer(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let standard = MetricsLayer::opentelemetry(rt, &Registry::new(), |_| "/users/{id}")?;
    let own = MetricsLayer::new(rt, &Registry::new(), |_| "/users/{id}")?;

    let benchmark =
        Benchmark::new("request through `MetricsLayer::opentelemetry`", requests(host, standard));
    Ok(benchmark.peer("`MetricsLayer::new`", Some(Target::Cpu(1.7)), requests(host, own)))
}

fn requests(host: &TokioHost, layer: MetricsLayer) -> Side {
    host.side(move |count| {
        let respond = |_: Request<()>| ready(Ok::<_, Infallible>(Response::new(())));
        let mut service = layer.layer(service_fn(respond));
        async move {
            for _ in 0..count {
                poll_fn(|cx| service.poll_ready(cx)).await?;
                black_box(service.call(Request::new(())).await?);
            }
            Ok(())
        }
    })
}
