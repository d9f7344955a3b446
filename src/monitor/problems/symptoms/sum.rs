//! Adds up the series of each component.

use std::collections::BTreeMap;

use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::snapshot::{Sample, Snapshot};
use crate::sync::SortedSet;

/// The series of a component that differ only in these labels are added up.
const CALL_LABELS: [&str; 7] = [
    "error_type",
    "http_request_method",
    "http_response_status_code",
    "method",
    "reason",
    "status",
    "url_scheme",
];

/// These count the requests that have failed after their head, and have no label for the outcome.
pub(super) const BROKEN_BODIES: &str = "http_server_broken_bodies_total";
pub(super) const OPENTELEMETRY_BROKEN_BODIES: &str = "http_server_broken_responses_total";

/// The total of some metrics, or of their series with certain [outcomes](outcome).
#[derive(Clone, Copy)]
pub(super) struct Sum {
    pub(super) metrics: &'static [&'static str],
    select: Option<fn(&str) -> bool>,
}

impl Sum {
    pub(super) const ZERO: Self = Self::of(&[]);

    pub(super) const fn of(metrics: &'static [&'static str]) -> Self {
        Self { metrics, select: None }
    }

    pub(super) const fn only(self, select: fn(&str) -> bool) -> Self {
        Self { select: Some(select), ..self }
    }
}

/// The series of one component, each with the name of its metric.
#[derive(Default)]
pub(super) struct Component<'a>(Vec<(&'static str, &'a Sample)>);

impl Component<'_> {
    pub(super) fn sum(&self, sum: Sum) -> f64 {
        let series = self.0.iter().filter(|(metric, sample)| {
            sum.metrics.contains(metric)
                && sum.select.is_none_or(|select| select(outcome(metric, &sample.labels)))
        });
        series.fold(0.0, |total, (_, sample)| total + sample.value.as_f64())
    }
}

/// Returns each component that has a metric of `required`, with its series of all these sums.
pub(super) fn by_component<'a>(
    metrics: &'a Snapshot,
    required: Sum,
    others: &[Sum],
) -> BTreeMap<Labels, Component<'a>> {
    let series_of = |name: &'static str| {
        let samples = metrics.family(name).into_iter().flat_map(|family| &family.samples);
        samples.map(move |sample| (name, sample))
    };

    let mut components = BTreeMap::<_, Component<'a>>::new();
    for (name, sample) in required.metrics.iter().copied().flat_map(series_of) {
        components.entry(component(&sample.labels)).or_default().0.push((name, sample));
    }

    // Several sums may read one metric, whose series must still be listed only once.
    let names: SortedSet<_> = others.iter().flat_map(|sum| sum.metrics).copied().collect();
    let names = names.into_iter().filter(|name| !required.metrics.contains(name));
    for (name, sample) in names.flat_map(series_of) {
        if let Some(component) = components.get_mut(&component(&sample.labels)) {
            component.0.push((name, sample));
        }
    }
    components
}

fn component(labels: &Labels) -> Labels {
    let is_own = |name: &str| !CALL_LABELS.contains(&name);
    if labels.iter().all(|(name, _)| is_own(name)) {
        return labels.clone();
    }
    Labels::of(labels.pairs().iter().filter(|(name, _)| is_own(name)).cloned())
}

/// How the calls of a series ended. OpenTelemetry's labels are translated into our `status`.
fn outcome<'a>(metric: &str, labels: &'a Labels) -> &'a str {
    if [BROKEN_BODIES, OPENTELEMETRY_BROKEN_BODIES].contains(&metric) {
        return "error";
    }

    match labels.get("error_type") {
        Some("cancelled") => "dropped",
        Some("_OTHER") => "error",
        _ => ["status", "reason", "http_response_status_code"]
            .into_iter()
            .find_map(|name| labels.get(name))
            .unwrap_or_default(),
    }
}
