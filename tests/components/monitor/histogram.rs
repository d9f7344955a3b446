//! Percentiles, compared with an exact sort on difficult distributions.

use mtaio::Runtime;
use mtaio::monitor::{Distribution, Histogram, HistogramOptions};
use mtaio_sim::Sim;

const PERCENTS: [f64; 9] = [0.0, 1.0, 25.0, 50.0, 75.0, 90.0, 99.0, 99.9, 100.0];

/// The range in which a percentile is within 1 %.
const LEAST: f64 = 1.0 / 4_294_967_296.0;
const MOST: f64 = 281_474_976_710_656.0;

/// Computes a value from a random number from 0 to 1 and the index of the value.
type Source = fn(f64, usize) -> f64;

const SOURCES: [(&str, Source); 16] = [
    ("constant", |_, _| 0.123_456_789),
    ("uniform", |u, _| u),
    ("exponential", |u, _| -(1.0 - u).ln() * 0.01),
    ("log-normal", |u, _| (4.0 * (u - 0.5).tan()).clamp(-20.0, 20.0).exp()),
    ("pareto", |u, _| 0.001 / (1.0 - u).powi(2)),
    ("two far apart", |u, _| if u < 0.99 { 1e-6 } else { 1e6 }),
    ("one outlier", |_, at| if at == 500 { 1e9 } else { 0.1 }),
    ("counting", |_, at| at as f64 + 1.0),
    ("counting down", |_, at| 100_000.0 - at as f64),
    ("powers of two", |_, at| 2_f64.powi(at as i32 % 80 - 31)),
    ("just above powers of two", |_, at| 2_f64.powi(at as i32 % 79 - 31).next_up()),
    ("just below powers of two", |_, at| 2_f64.powi(at as i32 % 79 - 30).next_down()),
    ("all octaves", |u, _| (u * 79.0 - 31.0).exp2()),
    ("edges of buckets", |_, at| (1.0 + (at % 64) as f64 / 64.0) * 1024.0),
    ("just above edges", |_, at| ((1.0 + (at % 64) as f64 / 64.0) * 1024.0).next_up()),
    ("the ends", |u, _| if u < 0.5 { LEAST.next_up() } else { MOST }),
];

const SIZES: [usize; 8] = [1, 2, 3, 10, 99, 1_000, 1_001, 20_000];

#[test]
fn percentiles_are_close_to_those_of_an_exact_sort() {
    for seed in 0..seeds() {
        Sim::run(seed, |rt| async move {
            for (name, source) in SOURCES {
                for size in SIZES {
                    let values = draw(&rt, source, size);
                    near_to_sort(name, &values, &recorded(&values));
                }
            }
        });
    }
}

#[test]
fn percentiles_stay_close_after_a_merge() {
    for seed in 0..seeds() {
        Sim::run(seed, |rt| async move {
            for (name, source) in SOURCES {
                // Some parts overlap, others don't.
                let (mut values, mut merged) = (Vec::new(), Distribution::new());
                for part in 0..5 {
                    let scale = if part % 2 == 0 { 1.0 } else { 0.5 };
                    let size = SIZES[(rt.entropy() >> 61) as usize].min(2_000);
                    let mut more = draw(&rt, source, size);
                    more.iter_mut()
                        .for_each(|value| *value = (*value * scale).max(LEAST.next_up()));
                    merged.merge(&recorded(&more));
                    values.extend(more);
                }
                near_to_sort(name, &values, &merged);
                let whole = recorded(&values);
                for percent in PERCENTS {
                    assert_eq!(merged.percentile(percent), whole.percentile(percent), "{name}");
                }
                assert!((merged.sum() / whole.sum() - 1.0).abs() < 1e-9);
            }
        });
    }
}

#[test]
fn a_single_value_is_exact() {
    for value in [0.0, 5e-324, 1e-12, 0.3, 1.0, 7e14, f64::MAX] {
        let one = recorded(&[value]);
        assert_eq!(PERCENTS.map(|percent| one.percentile(percent)), [Some(value); 9]);
        assert_eq!((one.min(), one.max(), one.mean()), (Some(value), Some(value), Some(value)));
    }
}

#[test]
fn values_out_of_range_count_as_the_extremes() {
    let values = [1e-300, 1e-12, 1.0, 1e20, 1e300];
    let all = recorded(&values);
    assert_eq!((all.count(), all.min(), all.max()), (5, Some(1e-300), Some(1e300)));
    assert_eq!(all.percentile(40.0), Some(1e-300), "small values should count as the minimum");
    assert_eq!(all.percentile(80.0), Some(1e300), "large values should count as the maximum");
    assert!((all.percentile(50.0).unwrap() - 1.0).abs() < 0.01);
}

#[test]
fn negative_infinite_and_nan_values_are_refused() {
    let histogram = histogram();
    for value in [f64::NAN, -f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -1e-300, -1.0] {
        histogram.record(value);
    }
    histogram.record_many(f64::NAN, 4);
    assert_eq!((histogram.total(), histogram.refused()), (Distribution::new(), 10));
    histogram.record(-0.0);
    assert_eq!((histogram.total().min(), histogram.refused()), (Some(0.0), 10));
    assert!(histogram.total().min().is_some_and(f64::is_sign_positive));
}

#[test]
fn sums_and_counts_never_wrap_around() {
    let histogram = histogram();
    histogram.record_many(1.0, u64::MAX);
    histogram.record_many(1.0, 5);
    histogram.record_many(4.0, 5);
    let total = histogram.total();
    assert_eq!(total.count(), u64::MAX);
    assert_eq!(total.percentile(50.0).map(|p50| (p50 - 1.0).abs() < 0.01), Some(true));
    histogram.record(f64::MAX);
    histogram.record(f64::MAX);
    assert_eq!(histogram.total().sum(), f64::INFINITY);
    let mut twice = histogram.total();
    twice.merge(&total);
    assert_eq!(twice.count(), u64::MAX);
}

#[test]
fn a_value_can_be_recorded_many_times() {
    let histogram = histogram();
    histogram.record_many(0.25, 999);
    histogram.record_many(8.0, 1);
    histogram.record_many(300.0, 0);
    let total = histogram.total();
    assert_eq!((total.count(), total.sum(), total.max()), (1_000, 257.75, Some(8.0)));
    assert!((total.percentile(99.9).unwrap() / 0.25 - 1.0).abs() < 0.01);
    assert_eq!(total.percentile(99.91), Some(8.0));
    assert_eq!(total.percentile(1_000.0), Some(8.0));
    assert_eq!(total.percentile(-1.0), Some(0.25));
    assert_eq!(total.percentile(f64::NAN), None);
    assert_eq!(Distribution::new().percentile(50.0), None);
    assert_eq!((Distribution::new().min(), Distribution::new().mean()), (None, None));
}

#[test]
fn recording_a_value_zero_times_has_no_effect() {
    let histogram = histogram();
    histogram.record_many(3.0, 0);
    let total = histogram.total();
    assert_eq!((total.min(), total.max(), total.mean(), total.sum()), (None, None, None, 0.0));
}

fn near_to_sort(name: &str, values: &[f64], told: &Distribution) {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    assert_eq!(told.count(), values.len() as u64);
    assert_eq!((told.min(), told.max()), (sorted.first().copied(), sorted.last().copied()));
    for percent in PERCENTS {
        let exact = sorted[rank(percent, sorted.len()) - 1];
        let near = told.percentile(percent).unwrap();
        let error = (near / exact - 1.0).abs();
        assert!(error <= 0.01, "{name}, {percent} % of {}: {near}, not {exact}", values.len());
    }
}

/// The rank of a percentile in whole numbers: percents have one decimal here.
fn rank(percent: f64, count: usize) -> usize {
    let per_mille = (percent * 10.0).round() as usize;
    (per_mille * count).div_ceil(1_000).max(1)
}

fn draw<R: Runtime>(rt: &R, source: Source, size: usize) -> Vec<f64> {
    let unit = || (rt.entropy() >> 11) as f64 / (1_u64 << 53) as f64;
    (0..size).map(|at| source(unit(), at).clamp(LEAST.next_up(), MOST)).collect()
}

fn recorded(values: &[f64]) -> Distribution {
    let histogram = histogram();
    values.iter().for_each(|&value| histogram.record(value));
    assert_eq!(histogram.refused(), 0);
    histogram.total()
}

fn histogram() -> Histogram {
    Histogram::new(&HistogramOptions::new()).unwrap()
}

/// The number of seeds, which the soak multiplies.
fn seeds() -> u64 {
    let factor = std::env::var("MTAIO_SIM_SEEDS").ok().and_then(|factor| factor.parse().ok());
    2 * factor.unwrap_or(1)
}

#[test]
fn counts_are_exact_for_values_in_any_order_and_for_any_number_of_bounds() {
    let mut rng = mtaio_test::Rng::new(0);
    for count in [0, 1, 15, 600] {
        let bounds = Vec::from_iter((0..count).map(|power| 1e-3 * 1.05_f64.powi(power)));
        let options = HistogramOptions::new().bounds(bounds.clone());
        let mut values =
            Vec::from_iter((0..3_000).map(|_| 1e-12 * (rng.below(700) as f64 / 10.0).exp()));
        values.extend(bounds.iter().rev().chain(&bounds));

        let shuffled = Histogram::new(&options).unwrap();
        values.iter().for_each(|value| shuffled.record(*value));
        values.sort_by(f64::total_cmp);
        let sorted = Histogram::new(&options).unwrap();
        values.iter().for_each(|value| sorted.record(*value));

        for (bound, count) in shuffled.value().buckets() {
            assert_eq!(count as usize, values.partition_point(|value| *value <= bound));
        }
        for percent in (0..=100).map(f64::from) {
            assert_eq!(shuffled.total().percentile(percent), sorted.total().percentile(percent));
        }
    }
}
