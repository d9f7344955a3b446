use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};

/// Keeps each series with its value as text. The doctests use it too.
#[derive(Clone, Default)]
pub(crate) struct TextRecorder(Arc<Mutex<BTreeMap<String, String>>>);

impl TextRecorder {
    fn metric(&self, key: &Key) -> Arc<Metric> {
        let labels = key.labels().map(|label| format!("{}={:?}", label.key(), label.value()));
        let name = format!("{}{{{}}}", key.name(), labels.collect::<Vec<_>>().join(","));
        Arc::new(Metric { name, seen: self.clone() })
    }

    fn put(&self, name: String, value: String) {
        self.0.lock().unwrap().insert(name, value);
    }

    pub(crate) fn get(&self, name: &str) -> Option<String> {
        self.0.lock().unwrap().get(name).cloned()
    }
}

struct Metric {
    name: String,
    seen: TextRecorder,
}

impl CounterFn for Metric {
    fn increment(&self, _: u64) {
        panic!("counters should be set, not incremented");
    }

    /// As in real recorders, a lower value is ignored.
    fn absolute(&self, value: u64) {
        let mut seen = self.seen.0.lock().unwrap();
        let text = seen.entry(self.name.clone()).or_insert_with(|| "counter 0".to_owned());
        let before: u64 = text.trim_start_matches("counter ").parse().unwrap();
        *text = format!("counter {}", before.max(value));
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

impl Recorder for TextRecorder {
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
