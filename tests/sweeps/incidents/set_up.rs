//! The ways in which a Prometheus may scrape a service.

use std::collections::BTreeMap;

use super::recording::{Recording, SCRAPE_INTERVAL, Series};
use super::service::EVENT_START;

/// A scrape in minute 50 fails, which must not resolve an alert. The second is for `EveryMinute`.
const FAILED_SCRAPES: [u32; 2] = [100, 101];

/// The number of scrapes before the event.
const HEALTHY_SCRAPES: u32 = (EVENT_START.as_secs() / SCRAPE_INTERVAL.as_secs()) as u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetUp {
    /// A series gets only a `job` and an `instance`.
    Plain,
    /// A series gets the Prometheus Operator's labels.
    Operator,
    /// As `Operator`, and another namespace has a healthy service with the same `job`.
    Twin,
    /// As `Operator`, with one scrape a minute. As in production, scrapes fall between evaluations.
    EveryMinute,
}

/// A series as Prometheus stores it, in promtool's notation.
pub(super) struct Input {
    pub(super) series: String,
    pub(super) values: String,
}

impl SetUp {
    pub(super) const FOR_INCIDENTS: [Self; 3] = [Self::Plain, Self::Twin, Self::EveryMinute];
    pub(super) const FOR_HEALTHY_SERVICES: [Self; 3] =
        [Self::Plain, Self::Operator, Self::EveryMinute];

    /// The `namespace` of the recorded service, which each of its alerts must have too.
    pub(super) fn namespace(self) -> Option<&'static str> {
        (self != Self::Plain).then_some("production")
    }

    /// Scrapes those series of `recording` that `is_used` selects by their metric.
    pub(super) fn scrape(
        self,
        recording: &Recording,
        is_used: impl Fn(&str) -> bool,
    ) -> Vec<Input> {
        let mut inputs = Vec::new();
        for (series, values) in recording.series.iter().filter(|(it, _)| is_used(&it.metric)) {
            let failed = FAILED_SCRAPES[usize::from(self == Self::EveryMinute)];
            let own = |scrape| values.get(&scrape).filter(|_| scrape != failed);
            let last = last_scrape(values);
            let values_of_service = self.notation(last, own);
            inputs
                .push(Input { series: name(series, self.namespace()), values: values_of_service });

            // The twin replays the time before the event, as if it restarted whenever that ends.
            if self == Self::Twin && values.range(..HEALTHY_SCRAPES).next().is_some() {
                let last = recording.series.values().map(last_scrape).max().unwrap();
                let values = self.notation(last, |scrape| values.get(&(scrape % HEALTHY_SCRAPES)));
                inputs.push(Input { series: name(series, Some("staging")), values });
            }
        }
        inputs
    }

    /// Prometheus marks a series as stale at the first scrape that fails or lacks it.
    fn notation<'a>(self, last: u32, value: impl Fn(u32) -> Option<&'a String>) -> String {
        let mut was_present = false;
        let words = (0..=last + 2).map(|scrape| {
            if self == Self::EveryMinute && scrape % 2 == 0 {
                return "_";
            }
            let absent = if was_present { "stale" } else { "_" };
            was_present = value(scrape).is_some();
            value(scrape).map_or(absent, String::as_str)
        });
        Vec::from_iter(words).join(" ")
    }
}

fn last_scrape(values: &BTreeMap<u32, String>) -> u32 {
    *values.keys().next_back().unwrap()
}

/// With a namespace, the series gets the labels that a `ServiceMonitor` adds. Those win a conflict,
/// so the service's own `endpoint` becomes `exported_endpoint`.
fn name(Series { metric, labels, instance }: &Series, namespace: Option<&str>) -> String {
    let Some(namespace) = namespace else {
        return format!(r#"{metric}{{job="shop",instance="{instance}",{labels}}}"#);
    };
    let own = format!(",{labels}").replace(",endpoint=", ",exported_endpoint=");
    let target = format!(r#"job="shop",instance="{namespace}-{instance}",pod="shop-{instance}""#);
    let service = r#"service="shop",container="shop",endpoint="web""#;
    format!(r#"{metric}{{namespace="{namespace}",{target},{service}{own}}}"#)
}
