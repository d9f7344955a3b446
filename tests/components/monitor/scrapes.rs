//! A scrape copies only what it exports, and its text is the same as a snapshot's.

use std::time::Duration;

use allocation_counter::measure;
use mtaio::RuntimeExt;
use mtaio::monitor::{HistogramOptions, Registry};
use mtaio_sim::Sim;

const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn a_scrape_has_the_same_text_as_a_snapshot() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let options = [
            HistogramOptions::new(),
            HistogramOptions::new().bounds([]),
            HistogramOptions::new().prometheus_bounds().exemplars(),
            HistogramOptions::new().window(&rt, MINUTE),
            HistogramOptions::new().window(&rt, MINUTE).bounds([0.5, 1.0, 1e20]),
        ];
        let create = |(number, options): (usize, &HistogramOptions)| {
            registry.histograms(&format!("h{number}"), "H.", ["route"], options).unwrap()
        };
        let families: Vec<_> = options.iter().enumerate().map(create).collect();

        for step in 0..10 {
            for family in &families {
                family.with(["empty"]);
                family.with(["plain"]).record(0.003 * f64::from(1 << step));
                family.with(["traced"]).record_in_trace(f64::from(step), "abc");
                family.with(["saturated"]).record_many(f64::from(step), u64::MAX / 4);
            }
            rt.sleep(MINUTE / 4).await;
            assert_eq!(registry.render(), registry.gather().to_prometheus());
            assert_eq!(registry.render_openmetrics(), registry.gather().to_openmetrics());
        }
    });
}

#[test]
fn each_series_of_a_family_is_exported_with_its_own_bounds() {
    let snapshot = |bounds: &[f64]| {
        let registry = Registry::new();
        let options = HistogramOptions::new().bounds(bounds.iter().copied());
        registry.histogram_with("h", "H.", &options).unwrap().record(1.5);
        registry.gather()
    };
    let mut mixed = snapshot(&[1.0, 2.0]);
    for bounds in [&[1.0, 3.0, 4.0][..], &[0.5]] {
        mixed.families[0].samples.append(&mut snapshot(bounds).families[0].samples);
    }

    let text = mixed.to_prometheus();
    let bounds: Vec<_> = text.lines().filter_map(|line| line.split('"').nth(1)).collect();
    assert_eq!(bounds, ["1", "2", "+Inf", "1", "3", "4", "+Inf", "0.5", "+Inf"]);
}

#[test]
fn a_scrape_allocates_nothing_for_percentiles() {
    let allocated = |values: &[f64]| {
        let registry = Registry::new();
        let latency = registry.histogram("latency_seconds", "Latency.").unwrap();
        values.iter().for_each(|value| latency.record(*value));
        let scrape = || drop((registry.render(), registry.render_openmetrics()));
        scrape();
        measure(scrape).count_total
    };
    let spread: Vec<_> = (-10..10).map(|power| 2_f64.powi(power)).collect();
    assert!(allocated(&spread) <= allocated(&[]) + 2);
}
