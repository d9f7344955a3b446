//! Creates the series of one metric, and scrapes them. The scrape is the longest call.

use mtaio::monitor::{HistogramOptions, Registry};
use mtaio_tokio::Tokio;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry as PeerRegistry;

use crate::sample::{Filled, Outcome, Sample};

/// Prometheus' defaults.
const BOUNDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

type PeerLabels = [(&'static str, String); 1];

fn route(number: u64) -> String {
    format!("/route/{number}")
}

/// From 1 ms to 2 s. A wider range would give mtaio more buckets for percentiles.
fn latencies() -> impl Iterator<Item = f64> {
    (0..81).map(|step| 0.001 * 1.1_f64.powi(step))
}

pub(crate) fn our_counters(_: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let registry = Registry::with_max_series(size.try_into()?)?;
        let family = registry.counters("replies_total", "Replies.", ["route"])?;
        for route in (0..size).map(route) {
            watch.time(|| family.with([route.as_str()]).inc());
        }
        Ok(registry)
    })?;
    Ok(scrape_ours(filled, size))
}

pub(crate) fn our_histograms(_: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let registry = Registry::with_max_series(size.try_into()?)?;
        let options = HistogramOptions::new().bounds(BOUNDS);
        let family = registry.histograms("reply_seconds", "Latency.", ["route"], &options)?;
        for route in (0..size).map(route) {
            let series = watch.time(|| family.with([route.as_str()]));
            latencies().for_each(|latency| series.record(latency));
        }
        Ok(registry)
    })?;
    Ok(scrape_ours(filled, size))
}

pub(crate) fn peer_counters(_: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let family = Family::<PeerLabels, Counter>::default();
        for route in (0..size).map(route) {
            watch.time(|| family.get_or_create(&[("route", route)]).inc());
        }

        let mut registry = PeerRegistry::default();
        registry.register("replies", "Replies", family);
        Ok(registry)
    })?;
    scrape_peer(filled, size)
}

pub(crate) fn peer_histograms(_: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let create: fn() -> Histogram = || Histogram::new(BOUNDS);
        let family = Family::<PeerLabels, Histogram>::new_with_constructor(create);
        for route in (0..size).map(route) {
            let series = watch.time(|| family.get_or_create(&[("route", route)]).clone());
            latencies().for_each(|latency| series.observe(latency));
        }

        let mut registry = PeerRegistry::default();
        registry.register("reply_seconds", "Latency", family);
        Ok(registry)
    })?;
    scrape_peer(filled, size)
}

// Each side's second scrape counts, whose buffer has the right size from the start.

fn scrape_ours(mut filled: Filled<Registry>, size: u64) -> Sample {
    drop(filled.component.render());
    filled.watch.time(|| filled.component.render());
    filled.sample(size)
}

fn scrape_peer(mut filled: Filled<PeerRegistry>, size: u64) -> Outcome<Sample> {
    let render = |capacity| {
        let mut text = String::with_capacity(capacity);
        encode(&mut text, &filled.component).map(|()| text)
    };
    let length = render(0)?.len();
    filled.watch.time(|| render(length))?;
    Ok(filled.sample(size))
}
