//! Recording values in a histogram.

use std::cell::Cell;
use std::hint::black_box;

use mtaio::monitor::Registry;
use prometheus_client::metrics::histogram::{
    Histogram, NativeHistogramConfig, exponential_buckets,
};

use crate::Outcome;
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side, TokioHost, repeated};

/// Too many for a branch predictor to learn their order.
const VALUES: usize = 1 << 14;

/// A native histogram with this schema has 64 buckets for each power of two, as mtaio does.
const SCHEMA: i8 = 6;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, _: &'a TokioHost) {
    catalog.add("`Histogram::record`, 20 to 25 ms", || record(0.02, 0.025));
    catalog.add("`Histogram::record`, 10 µs to 10 s", || record(0.000_01, 10.0));
}

/// Both sides count each value twice: in a fine bucket, and within mtaio's default bounds.
fn record(min: f64, max: f64) -> Outcome<Benchmark> {
    let seconds = Registry::new().histogram("seconds", "Latency.")?;
    let ours = each_value(min, max, move |value| seconds.record(value));

    let bounds = exponential_buckets(1.0 / 1024.0, 2.0, 15);
    let fine = NativeHistogramConfig::with_schema(SCHEMA);
    let seconds = Histogram::new_classic_and_native(bounds, fine);
    let theirs = each_value(min, max, move |value| seconds.observe(value));

    Ok(Benchmark::new(ours).operations(500_000).peer("prometheus-client", None, theirs))
}

/// Records values in a random order. Their logarithms are evenly spread from `min` to `max`.
fn each_value(min: f64, max: f64, record: impl Fn(f64) + 'static) -> Side {
    let mut random = 1_u64;
    let values = Vec::from_iter((0..VALUES).map(|_| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        min * (max / min).powf(random as f64 / u64::MAX as f64)
    }));

    let next = Cell::new(0);
    repeated(move || record(black_box(values[next.replace((next.get() + 1) % VALUES)])))
}
