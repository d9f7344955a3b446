//! Raises an alert for each metric that a rule reads, but that has never existed.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::active::{Active, Evaluation};
use super::alert::Alert;
use super::gaps::Gaps;
use super::history::PARTS;
use super::measure::{Context, Measure};
use super::rule::{Observation, Rule};
use super::signal::Signal;
use crate::monitor::collecting::late::LATE_METRICS;
use crate::monitor::metrics::kind::Kind;
use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::SortedMap;

/// How long a program may take to register a metric.
const GRACE_PERIOD: Duration = Duration::from_mins(5);

/// The metrics that no reading has had yet. One that has appeared once is known for good.
#[derive(Default)]
pub(super) struct UnknownMetrics(SortedMap<(Arc<str>, Shape), Warning>);

/// What a signal needs its metric to be.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Shape {
    /// A counter, a gauge, or a histogram's count or sum.
    Number,
    Histogram,
}

struct Warning {
    /// Has the settings of the alert. Its signal is never evaluated.
    rule: Rule,
    /// `None` until the next reading.
    active: Option<Active>,
}

impl UnknownMetrics {
    pub(super) fn add(&mut self, rule: &Rule) {
        for (metric, measure) in rule.metrics() {
            if LATE_METRICS.iter().any(|(name, _)| *name == metric) {
                continue;
            }

            let (shape, expected) = match measure {
                Measure::RecentPercentile(..) => (Shape::Histogram, "histogram"),
                _ => (Shape::Number, "counter or gauge"),
            };
            self.0.get_or_insert_with((metric.into(), shape), || {
                let name = rule.name();
                let message =
                    format!("the rule `{name}` can't fire, because no {expected} has this name");
                let rule = Rule::above("unknown_metric", Signal::value(metric), 0.0)
                    .for_at_least(GRACE_PERIOD)
                    .label("metric", metric)
                    .message(message);
                Warning { rule, active: None }
            });
        }
    }

    /// Processes a reading, and returns the alerts to emit.
    pub(super) fn evaluate(
        &mut self,
        context: &Context<'_>,
        gaps: &Gaps,
        wall_clock: SystemTime,
        episodes: &mut u64,
    ) -> Vec<Alert> {
        let Context { at, metrics, interval, .. } = *context;
        let mut alerts = Vec::new();
        self.0.retain(|(metric, shape), Warning { rule, active }| {
            let is_unknown = !gaps.is_of_system(metric) && !has(metrics, metric, *shape);
            let seen = Observation { value: f64::NAN, fires: is_unknown, keeps_firing: is_unknown };

            let now = Evaluation { rule, at, wall_clock, interval, is_blind: false };
            let active = active.get_or_insert_with(|| Active::pending(at));
            alerts.extend(active.step(&now, &Labels::NONE, Some(&seen), episodes));
            is_unknown
        });
        alerts
    }

    /// Restarts the grace period of the metrics whose alert hasn't fired.
    pub(super) fn forget_pending(&mut self) {
        for Warning { active, .. } in self.0.values_mut() {
            active.take_if(|active| active.alert.is_none());
        }
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &Active> {
        self.0.values().filter_map(|warning| warning.active.as_ref())
    }
}

/// Returns whether the metric exists, even if it has no series yet.
fn has(metrics: &Snapshot, metric: &str, shape: Shape) -> bool {
    let shape_of = |name: &str| {
        metrics.family(name).map(|family| match family.kind {
            Kind::Counter | Kind::Gauge => Shape::Number,
            Kind::Histogram | Kind::Summary => Shape::Histogram,
        })
    };
    let is_part_of_histogram = |part: &&str| {
        !part.is_empty() && metric.strip_suffix(*part).and_then(shape_of) == Some(Shape::Histogram)
    };
    shape_of(metric) == Some(shape)
        || shape == Shape::Number && PARTS.iter().any(is_part_of_histogram)
}
