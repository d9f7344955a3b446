//! Heap use: updates allocate nothing, and metrics take no more memory than documented.

use allocation_counter::measure;
use mtaio::monitor::{Counter, Histogram, HistogramOptions, Registry};
use mtaio_sim::Sim;
use mtaio_test::ms;

#[test]
fn updating_a_metric_allocates_nothing() {
    let registry = Registry::new();
    let counter = registry.counter("a_total", "A.").unwrap();
    let gauge = registry.gauge("b", "B.").unwrap();
    let histogram = registry.histogram("c", "C.").unwrap();
    let labelled = registry.counters("d_total", "D.", ["x"]).unwrap();
    labelled.with(["1"]).add(10_000);
    let use_them = || {
        for step in 0..5_000_u32 {
            counter.inc();
            gauge.set(f64::from(step));
            gauge.add(1.0);
            histogram.record(f64::from(step));
            labelled.with(["1"]).inc();
        }
    };
    use_them();
    assert_eq!(measure(use_them).count_total, 0);
}

#[test]
fn looking_up_several_labels_allocates_nothing() {
    let replies = Registry::new().counters("a_total", "A.", ["y", "x"]).unwrap();
    let series = [["ab", ""], ["a", "b"], ["b", "a"], ["", "ab"]];
    let count_all = || series.iter().for_each(|values| replies.with(*values).inc());

    count_all();
    assert_eq!(measure(count_all).count_total, 0);
    assert_eq!(series.map(|values| replies.with(values).get()), [2; 4]);
}

/// The documentation of [`Histogram`] has these figures.
#[test]
fn a_histogram_takes_no_more_memory_than_documented() {
    let of = |values: fn(&Histogram)| {
        let mut kept = None;
        let taken = measure(|| {
            let histogram = Histogram::new(&HistogramOptions::new()).unwrap();
            values(&histogram);
            kept = Some(histogram);
        });
        taken.bytes_current
    };
    let empty = of(|_| {});
    assert!(empty < 2_000, "{empty}");
    let latencies = of(|histogram| {
        (100..50_000).for_each(|micros| histogram.record(f64::from(micros) * 1e-6));
    });
    assert!(latencies < 7_000, "{latencies}");
    let everything = of(|histogram| {
        for exponent in -1_074..1_023 {
            for part in 0..64 {
                histogram.record(2_f64.powi(exponent) * (1.0 + f64::from(part) / 64.0));
            }
        }
    });
    assert!(everything < 43_500, "{everything}");
}

#[test]
fn the_memory_of_a_window_is_bounded() {
    Sim::run(0, |rt| async move {
        let options = HistogramOptions::new().window(&rt, ms(60));
        let histogram = Histogram::new(&options).unwrap();
        let fill = |from: u32| {
            for step in from..from + 1_000 {
                histogram.record(f64::from(step));
            }
        };
        fill(1);
        // 8 copies of some 340 buckets with 16 bytes each, and twice that for unused capacity.
        let mut taken = 0;
        for _ in 0..1_000 {
            mtaio::RuntimeExt::sleep(&rt, ms(3)).await;
            taken += measure(|| fill(1)).bytes_current;
            assert!(taken < 8 * 16 * 340 * 2, "{taken}");
        }
        assert!(taken > 16 * 340, "the window should use memory: {taken} bytes");
    });
}

#[test]
fn the_limit_of_series_bounds_the_memory() {
    let registry = Registry::with_max_series(100).unwrap();
    let counters = registry.counters("a_total", "A.", ["user"]).unwrap();
    let ask = |users: std::ops::Range<u32>| {
        users.for_each(|user| counters.with([&format!("user number {user}")]).inc());
    };
    let first = measure(|| ask(0..101)).bytes_current;
    assert!((0..100 * 400).contains(&first), "{first}");
    let rest = measure(|| ask(101..50_000));
    // The series for overflow.
    assert!(rest.bytes_current < 1_000, "{}", rest.bytes_current);
}

#[test]
fn a_counter_takes_no_more_memory_than_documented() {
    let mut counters = Vec::with_capacity(100);
    let seldom = measure(|| counters.extend((0..100).map(|_| Counter::new()))).bytes_current;
    assert!(seldom <= 100 * 64, "{seldom}");
    let busy = measure(|| {
        for counter in &counters {
            (0..2_000).for_each(|_| counter.inc());
        }
    });
    assert!(busy.bytes_current <= 100 * 500, "{}", busy.bytes_current);
}

#[test]
fn the_text_is_rendered_into_one_allocation() {
    let registry = Registry::new();
    let counters = registry.counters("a_total", "A.", ["n"]).unwrap();
    (0..1_000).for_each(|n: u32| counters.with([&n.to_string()]).inc());
    let first = registry.render();
    let again = measure(|| assert_eq!(registry.render(), first));
    // The text, and three lists: of families, of series and of samples.
    assert!(again.count_total <= 4, "{}", again.count_total);
}
