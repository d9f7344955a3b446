//! What the test has counted, to compare with the page.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// Values by [`series`].
pub(super) type Figures = BTreeMap<String, f64>;

/// The beginnings of series that callers can't count, because they describe a component's internals.
const INTERNAL: &[&str] = &[
    "redis_calls_total",
    "jobs_store_errors_total",
    "jobs_wait_seconds_sum",
    "stream_errors_total",
    "keyed_limit_bytes",
    "retry_budget_saved",
    "cache_node_outages_total",
    "cache_node_refused_total",
    "cache_expirations_total users",
    "near_cache_invalidations_total",
];

#[derive(Clone, Default)]
pub(super) struct Tally(Arc<Mutex<Figures>>);

impl Tally {
    pub(super) fn count(&self, series: &str) {
        self.add(series, 1);
    }

    pub(super) fn count_up_to(&self, series: &str, max: u32) {
        let mut figures = self.0.lock().unwrap();
        let count = figures.entry(series.to_owned()).or_default();
        *count = (*count + 1.0).min(max.into());
    }

    pub(super) fn add(&self, series: &str, more: impl Into<f64>) {
        *self.0.lock().unwrap().entry(series.to_owned()).or_default() += more.into();
    }

    pub(super) fn set(&self, series: &str, value: impl Into<f64>) {
        self.0.lock().unwrap().insert(series.to_owned(), value.into());
    }

    /// Forgets the series that contain a label value.
    pub(super) fn forget(&self, value: &str) {
        self.0.lock().unwrap().retain(|series, _| series.split(' ').all(|word| word != value));
    }

    pub(super) fn figures(&self) -> Figures {
        self.0.lock().unwrap().clone()
    }

    /// Describes each difference from the page's `metrics`. A missing series counts as zero.
    pub(super) fn compare(&self, metrics: &Value) -> Vec<String> {
        let mut pairs = BTreeMap::<_, (f64, f64)>::new();
        for (series, value) in shown(metrics) {
            pairs.entry(series).or_default().0 = value;
        }
        for (series, value) in self.figures() {
            pairs.entry(series).or_default().1 = value;
        }

        pairs.retain(|series, (shown, counted)| {
            let tolerance = match series.split(' ').next() {
                // A histogram's maximum is within 1%.
                Some(metric) if metric.starts_with("runtime_max_lag") => 0.01,
                // A new entry waits for the consumer's next poll.
                Some("stream_age_seconds") => 0.2,
                _ => 1e-6,
            };
            (*shown - *counted).abs() > tolerance
                && !INTERNAL.iter().any(|it| series.starts_with(it))
        });
        let describe = |(series, (shown, counted))| format!("{series} is {shown}, not {counted}");
        pairs.into_iter().map(describe).collect()
    }
}

/// Names a series by its metric without `mtaio_`, its `name`, and the values of its other labels:
/// `breaker_state payments open`.
pub(super) fn series(metric: &str, labels: &Value) -> String {
    let others = labels.as_object().unwrap().iter().filter(|(label, _)| *label != "name");
    let values = [&labels["name"]].into_iter().chain(others.map(|(_, value)| value));
    let mut words = vec![metric.trim_start_matches("mtaio_")];
    words.extend(values.map(|value| value.as_str().unwrap()));
    words.join(" ")
}

fn shown(metrics: &Value) -> Figures {
    let mut figures = Figures::new();
    for family in metrics["families"].as_array().unwrap() {
        let name = family["name"].as_str().unwrap();
        for sample in family["samples"].as_array().unwrap() {
            let mut add = |metric: &str, value: &Value| {
                figures.insert(series(metric, &sample["labels"]), value.as_f64().unwrap());
            };
            match &sample["value"] {
                Value::Object(histogram) => {
                    add(&format!("{name}_count"), &histogram["count"]);
                    add(&format!("{name}_sum"), &histogram["sum"]);
                }
                value => add(name, value),
            }
        }
    }
    figures
}
