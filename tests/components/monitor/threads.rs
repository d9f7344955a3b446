//! Many concurrent threads: no update is lost, and readings are consistent.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use mtaio::monitor::{Counter, Gauge, Histogram, HistogramOptions, Labelled, Registry, Value};
use mtaio_test::{Host, TokioMultiThread, is_soak};

use crate::parser::parse;

fn many() -> u64 {
    if is_soak() { 1_000_000 } else { 20_000 }
}

#[test]
fn no_update_is_lost_between_threads() {
    let (counter, gauge) = (Counter::new(), Gauge::new());
    let histogram = Histogram::new(&HistogramOptions::new()).unwrap();
    let barrier = Barrier::new(6);
    thread::scope(|scope| {
        for thread in 1..=6 {
            let (counter, gauge, histogram) = (counter.clone(), gauge.clone(), histogram.clone());
            let barrier = &barrier;
            scope.spawn(move || {
                barrier.wait();
                for _ in 0..many() {
                    counter.inc();
                    gauge.add(2.0);
                    gauge.add(-1.0);
                    histogram.record(f64::from(thread));
                }
            });
        }
    });
    assert_eq!(counter.get(), 6 * many());
    assert_eq!(gauge.get(), (6 * many()) as f64);
    let total = histogram.total();
    assert_eq!((total.count(), total.sum()), (6 * many(), (21 * many()) as f64));
    assert_eq!((total.min(), total.max()), (Some(1.0), Some(6.0)));
}

/// Each pair of threads ends before the next one starts, and may reuse its memory.
#[test]
fn no_update_is_lost_when_threads_come_and_go() {
    let counter = Counter::new();
    let histogram = Histogram::new(&HistogramOptions::new()).unwrap();
    let work = || {
        for _ in 0..500 {
            counter.inc();
            histogram.record(1.0);
        }
    };
    for _ in 0..100 {
        thread::scope(|scope| {
            scope.spawn(work);
            scope.spawn(work);
        });
    }
    assert_eq!((counter.get(), histogram.total().count()), (100_000, 100_000));
}

#[test]
fn no_value_is_lost_when_two_threads_record_the_first_ones() {
    let new = |_| Histogram::new(&HistogramOptions::new()).unwrap();
    let histograms = Vec::from_iter((0..500).map(new));
    let barrier = Barrier::new(2);
    let record = || {
        for histogram in &histograms {
            barrier.wait();
            (0..20).for_each(|_| histogram.record(1.0));
        }
    };
    thread::scope(|scope| {
        scope.spawn(record);
        record();
    });
    assert!(histograms.iter().all(|histogram| histogram.total().count() == 40));
}

/// Scrapes while other threads write: the count of a histogram is the sum of its buckets, and nothing
/// ever decreases.
#[test]
fn readings_are_consistent_while_others_write() {
    let registry = Registry::new();
    let is_over = AtomicBool::new(false);
    let counters = registry.counters("c_total", "C.", ["n"]).unwrap();
    let options = HistogramOptions::new().bounds([0.5, 1.0, 2.0]);
    let times = registry.histograms("t_seconds", "T.", ["n"], &options).unwrap();
    thread::scope(|scope| {
        for thread in 0..3_u32 {
            let (counters, times, is_over) = (counters.clone(), times.clone(), &is_over);
            scope.spawn(move || write(thread, &counters, &times, is_over));
        }
        while registry.stats().series < 2 {
            thread::yield_now();
        }
        let mut last = Vec::new();
        for _ in 0..if is_soak() { 2_000 } else { 50 } {
            last = forward(&registry, &last);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert_eq!(registry.stats().overflowed, 0);
}

fn write<const N: usize>(
    thread: u32,
    counters: &Labelled<Counter, N>,
    times: &Labelled<Histogram, N>,
    is_over: &AtomicBool,
) {
    for step in 0_u32.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let label = (step % 17).to_string();
        counters.with([label.as_str(); N]).inc();
        times.with([label.as_str(); N]).record(f64::from(thread) * 0.7 + 0.1);
    }
}

/// Renders and gathers once, and checks that nothing decreased. The parser checks the buckets.
fn forward(registry: &Registry, last: &[(String, f64)]) -> Vec<(String, f64)> {
    let mut now = Vec::new();
    for family in parse(&registry.render()) {
        for line in family.lines {
            now.push((format!("{}{} {:?}", family.name, line.suffix, line.labels), line.value));
        }
    }
    for (name, value) in last {
        let found = now.iter().find(|(known, _)| known == name);
        assert!(
            found.is_some_and(|(_, now)| now >= value),
            "{name} fell from {value} to {found:?}"
        );
    }
    for family in registry.gather().families {
        for sample in family.samples {
            if let Value::Histogram(histogram) = sample.value {
                let total = histogram.total;
                let mean = total.mean().unwrap_or(0.5);
                assert!(total.count() < 100 || (0.05..2.0).contains(&mean), "{mean}");
                assert!(total.percentile(100.0).is_none_or(|most| most <= 1.5));
            }
        }
    }
    now
}

/// A window that moves while threads record: the total has all values, and never fewer than `recent`.
#[test]
fn a_moving_window_loses_no_values() {
    TokioMultiThread::run(|rt| async move {
        let window = std::time::Duration::from_micros(60);
        let options = HistogramOptions::new().window(&rt, window);
        let histogram = Histogram::new(&options).unwrap();
        thread::scope(|scope| {
            for _ in 0..3 {
                let histogram = &histogram;
                scope.spawn(move || {
                    for step in 0..many() {
                        histogram.record((step % 100) as f64);
                        if step % 64 == 0 {
                            let (recent, total) = (histogram.recent(), histogram.total());
                            assert!(recent.count() <= total.count());
                            assert!(recent.sum() <= total.sum());
                        }
                    }
                });
            }
        });
        assert_eq!(histogram.total().count(), 3 * many());
    });
}
