//! Metrics whose labels are looked up for each use.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::hint::black_box;

use axum::http::{Request, Response};
use mtaio::monitor::Registry;
use mtaio_http::server::MetricsLayer;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use tower::{Layer, Service, service_fn};

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost, repeated};

/// Like a struct that derives `EncodeLabelSet`, this key hashes only the values.
pub(super) type PeerCounters = Family<(&'static str, &'static str), Counter>;

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("counter with two labels", counter);
    catalog.add("request through `MetricsLayer::opentelemetry`", || server_layer(host));
}

fn counter() -> Outcome<Benchmark> {
    let labels = || black_box(["GET", "200"]);
    let ours = Registry::new().counters("replies_total", "Replies.", ["method", "status"])?;
    let ours = repeated(move || ours.with(labels()).inc());

    let theirs = PeerCounters::default();
    let theirs = repeated(move || theirs.get_or_create(&labels().into()).inc());

    let benchmark = Benchmark::new(ours);
    Ok(benchmark.peer("prometheus-client", Some(Target::Cpu(1.0)), theirs))
}

fn server_layer(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let standard = MetricsLayer::opentelemetry(rt, &Registry::new(), |_| "/users/{id}")?;
    let own = MetricsLayer::new(rt, &Registry::new(), |_| "/users/{id}")?;

    let benchmark = Benchmark::new(requests(host, standard));
    Ok(benchmark.peer("`MetricsLayer::new`", Some(Target::Cpu(1.7)), requests(host, own)))
}

fn requests(host: &TokioHost, layer: MetricsLayer) -> Side {
    host.side(move |count| {
        let respond = |_: Request<()>| ready(Ok::<_, Infallible>(Response::new(String::new())));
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

/// Has Prometheus' default buckets.
pub(super) fn peer_histogram() -> Histogram {
    Histogram::new([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0])
}

/// The method and status of a call: one of four series.
pub(super) fn labels(call: u64) -> [&'static str; 2] {
    const STATUSES: [&str; 4] = ["200", "204", "404", "500"];
    ["GET", STATUSES[call as usize % STATUSES.len()]]
}

/// The duration of a call: up to a second.
pub(super) fn latency(call: u64) -> f64 {
    (call * 7_919 % 1_000) as f64 / 1e3
}
