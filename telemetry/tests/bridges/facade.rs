//! The facade `metrics`, with a recorder that keeps everything as text.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use mtaio::monitor::{Collection, Registry};
use mtaio_telemetry::MetricsBridge;

#[derive(Clone, Default)]
struct Seen(Arc<Mutex<BTreeMap<String, String>>>);

impl Seen {
    fn metric(&self, key: &Key) -> Arc<Metric> {
        let labels = key.labels().map(|label| format!("{}={:?}", label.key(), label.value()));
        let name = format!("{}{{{}}}", key.name(), labels.collect::<Vec<_>>().join(","));
        Arc::new(Metric { name, seen: self.clone() })
    }

    fn put(&self, name: String, value: String) {
        self.0.lock().unwrap().insert(name, value);
    }

    fn get(&self, name: &str) -> Option<String> {
        self.0.lock().unwrap().get(name).cloned()
    }
}

struct Metric {
    name: String,
    seen: Seen,
}

impl CounterFn for Metric {
    fn increment(&self, _: u64) {
        panic!("counters should be set, not incremented");
    }

    fn absolute(&self, value: u64) {
        self.seen.put(self.name.clone(), format!("counter {value}"));
    }
}

impl GaugeFn for Metric {
    fn increment(&self, _: f64) {}

    fn decrement(&self, _: f64) {}

    fn set(&self, value: f64) {
        self.seen.put(self.name.clone(), format!("gauge {value}"));
    }
}

impl HistogramFn for Metric {
    fn record(&self, value: f64) {
        let before = self.seen.get(&self.name).unwrap_or_default();
        self.seen.put(self.name.clone(), format!("{before} {value}"));
    }
}

impl Recorder for Seen {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.put(format!("help of {}", name.as_str()), help.to_string());
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.metric(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.metric(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.metric(key))
    }
}

#[test]
fn the_facade_gets_all_metrics() {
    let seen = Seen::default();
    metrics::with_local_recorder(&seen, || {
        let registry = Registry::new();
        let bridge = MetricsBridge::new(&registry).unwrap();
        assert!(MetricsBridge::new(&registry).is_err(), "a second bridge should be rejected");

        let replies = registry.counters("replies_total", "Replies.", ["route"]).unwrap();
        replies.with(["/\"a\""]).add(2);
        registry.gauge("open", "Open.").unwrap().set(1.5);
        let busy = |metrics: &mut Collection| metrics.sum("busy_seconds_total", "Busy.", &[], 0.5);
        registry.register(busy).unwrap();
        let seconds = registry.histogram("reply_seconds", "Time.").unwrap();
        seconds.record(0.25);
        seconds.record_many(0.5, 2);
        seconds.record(-1.0);
        assert_eq!(seen.get("reply_seconds{}").as_deref(), Some(" 0.25 0.5 0.5"));

        assert_eq!(seen.get("open{}"), None);
        bridge.publish();
        replies.with(["/\"a\""]).inc();
        bridge.publish();
    });
    for (name, value) in [
        ("replies_total{route=\"/\\\"a\\\"\"}", "counter 3"),
        ("open{}", "gauge 1.5"),
        ("busy_seconds_total{}", "gauge 0.5"),
        ("reply_seconds{}", " 0.25 0.5 0.5"),
        ("help of reply_seconds", "Time."),
        ("help of replies_total", "Replies."),
    ] {
        assert_eq!(seen.get(name).as_deref(), Some(value), "{name}");
    }
}
