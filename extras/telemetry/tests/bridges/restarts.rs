//! Counters that restart keep counting in the `metrics` facade.

use std::sync::{Arc, Mutex};

use mtaio::monitor::{Collection, Registry};
use mtaio_telemetry::MetricsBridge;

use crate::recorder::TextRecorder;

/// In place of a count: the series is missing.
const GONE: u64 = u64::MAX;

type Action = Box<dyn FnOnce() + Send>;

/// A bridge with one counter, whose count the test sets.
#[derive(Clone)]
struct Host {
    bridge: Arc<MetricsBridge>,
    next: Arc<Mutex<(u64, Option<Action>)>>,
}

impl Host {
    fn new(registry: &Registry) -> Self {
        let next = Arc::new(Mutex::new((GONE, None::<Action>)));
        let shared = Arc::clone(&next);
        let collect = move |metrics: &mut Collection| {
            let (count, meanwhile) = std::mem::take(&mut *shared.lock().unwrap());
            if count != GONE {
                metrics.counter("failures_total", "Failures.", &[], count);
            }
            if let Some(action) = meanwhile {
                action();
            }
        };
        registry.register(collect).unwrap();
        Self { bridge: Arc::new(MetricsBridge::new(registry).unwrap()), next }
    }

    fn publish(&self, count: u64) {
        *self.next.lock().unwrap() = (count, None);
        self.bridge.publish();
    }

    /// Reads `older`, but finishes only after another publish has read `newer`.
    fn publish_concurrently(&self, older: u64, newer: u64) {
        let other = self.clone();
        *self.next.lock().unwrap() = (older, Some(Box::new(move || other.publish(newer))));
        self.bridge.publish();
    }
}

/// Returns the recorder's counter after `scenario`.
fn total(scenario: impl FnOnce(&Host, &Registry)) -> u64 {
    let seen = TextRecorder::default();
    let registry = Registry::with_max_series(200_000).unwrap();
    metrics::with_local_recorder(&seen, || scenario(&Host::new(&registry), &registry));
    seen.get("failures_total{}").unwrap().trim_start_matches("counter ").parse().unwrap()
}

fn total_of(counts: &[u64]) -> u64 {
    total(|host, _| counts.iter().for_each(|&count| host.publish(count)))
}

#[test]
fn two_outages_of_an_evicted_host_add_up() {
    assert_eq!(total_of(&[0, 100, GONE, 0, 100]), 200);
    assert_eq!(total_of(&[100, GONE, GONE, 70, 100]), 200, "its first count can be high");
    assert_eq!(total_of(&[100, 3, 100]), 200, "it can come back between two publishes");
    assert_eq!(total_of(&[100, GONE, 1, 100, GONE, 1, 100]), 300);
}

#[test]
fn a_missed_publish_or_a_dip_counts_nothing_twice() {
    assert_eq!(total_of(&[100, GONE, 100, GONE, 101]), 101);
    assert_eq!(total_of(&[100, GONE, 1, GONE, 5]), 105);
    assert_eq!(total_of(&[100, 90, 110]), 110);
}

#[test]
fn concurrent_publishes_count_nothing_twice() {
    let overtaken = total(|host, _| {
        host.publish_concurrently(1, 100);
        host.publish(101);
    });
    assert_eq!(overtaken, 101, "an older count should not look like a restart");

    let restarted = total(|host, _| {
        host.publish(100);
        host.publish_concurrently(100, 1);
        host.publish(2);
    });
    assert_eq!(restarted, 102, "a count from before the restart should be ignored");
}

#[test]
fn series_with_the_same_hash_in_the_facade_keep_their_own_totals() {
    let seen = TextRecorder::default();
    metrics::with_local_recorder(&seen, || {
        let registry = Registry::new();
        let calls = registry.counters("calls_total", "Calls.", ["tenant"]).unwrap();
        calls.with(["1000"]).add(100);
        calls.with(["10000"]).add(1);
        let bridge = MetricsBridge::new(&registry).unwrap();
        bridge.publish();
        bridge.publish();
    });
    assert_eq!(seen.get(r#"calls_total{tenant="1000"}"#).unwrap(), "counter 100");
    assert_eq!(seen.get(r#"calls_total{tenant="10000"}"#).unwrap(), "counter 1");
}

#[test]
fn the_totals_of_too_many_missing_series_are_forgotten() {
    let forgotten = total(|host, registry| {
        let keys = |metrics: &mut Collection| {
            for key in 0..100_000 {
                metrics.counter("calls_total", "Calls.", &[("key", &key.to_string())], 1);
            }
        };
        host.publish(100);
        let keys = registry.register(keys).unwrap();
        metrics::with_local_recorder(&metrics::NoopRecorder, || host.publish(100));
        registry.unregister(keys);
        [GONE, 1, 100].into_iter().for_each(|count| host.publish(count));
    });
    assert_eq!(forgotten, 100);
}
