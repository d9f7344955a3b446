//! Adds up the series of each component.

use std::collections::BTreeMap;

use crate::monitor::metrics::snapshot::{Labels, Snapshot};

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

/// Returns the sums of each component that has a metric of the first one.
pub(super) fn by_component(metrics: &Snapshot, sums: &[Sum; 3]) -> BTreeMap<Labels, [f64; 3]> {
    let mut components = BTreeMap::<Labels, [f64; 3]>::new();
    for (index, sum) in sums.iter().enumerate() {
        let families = sum.metrics.iter().filter_map(|name| metrics.family(name));
        for sample in families.flat_map(|family| &family.samples) {
            let component = component(&sample.labels);
            let totals = match index {
                0 => Some(components.entry(component).or_default()),
                _ => components.get_mut(&component),
            };

            let is_selected = sum.select.is_none_or(|select| select(outcome(&sample.labels)));
            if let Some(totals) = totals.filter(|_| is_selected) {
                totals[index] += sample.value.as_f64();
            }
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
fn outcome(labels: &Labels) -> &str {
    match labels.get("error_type") {
        Some("cancelled") => "dropped",
        Some("_OTHER") => "error",
        _ => ["status", "reason", "http_response_status_code"]
            .into_iter()
            .find_map(|name| labels.get(name))
            .unwrap_or_default(),
    }
}
