//! The recent values of each time series, in bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;
use std::sync::Arc;

use mtaio_runtime::Instant;

use super::snapshot::{Labels, Sample, Snapshot, Value};

/// The values of one time series, from [`Monitor::history`](super::Monitor::history).
#[doc(alias = "time series")]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Series {
    /// The labels that distinguish this series from the metric's others.
    pub labels: Labels,
    /// The values, oldest first.
    pub points: Vec<Point>,
}

/// A timestamped value.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Point {
    /// When the value was read, by the runtime's clock.
    pub at: Instant,
    /// The value.
    pub value: f64,
}

/// The recent values of all series.
#[derive(Default)]
pub(super) struct History {
    pub(super) max_points: usize,
    pub(super) max_series: usize,
    /// When the values were read, oldest first.
    pub(super) times: VecDeque<Instant>,
    pub(super) series: BTreeMap<Arc<str>, BTreeMap<Labels, Values>>,
    /// The number of values that were dropped because there were too many series.
    pub(super) refused: u64,
}

/// The values of a series, from its first reading to the monitor's latest one.
type Values = VecDeque<f64>;

/// The NaN that Prometheus stores for a missing value.
const MISSING: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// A missing value of a counter that didn't exist yet. Rates treat it as zero.
const IMPLIED_ZERO: f64 = f64::from_bits(0x7ff8_0000_0000_0003);

const fn is_implied_zero(value: f64) -> bool {
    value.to_bits() == IMPLIED_ZERO.to_bits()
}

const fn is_missing(value: f64) -> bool {
    value.to_bits() == MISSING.to_bits() || is_implied_zero(value)
}

/// Marks the gap before the newest of `readings` values as zeros. A new counter then has the same
/// rate as one that existed all along, rather than a spike over a single interval.
fn imply_zeros(values: &mut Values, readings: usize) {
    values.reserve_exact(readings - values.len());
    while values.len() < readings {
        values.push_front(MISSING);
    }
    let gap = values.iter_mut().rev().skip(1).take_while(|value| is_missing(**value));
    gap.for_each(|value| *value = IMPLIED_ZERO);
}

/// The name suffixes of a metric's series: none for a plain metric, and `_count` and `_sum` for a histogram.
pub(super) const PARTS: [&str; 3] = ["", "_count", "_sum"];

pub(super) fn number_of(value: &Value, part: &str) -> Option<f64> {
    match (value, part) {
        (Value::Histogram(histogram), "_count") => Some(histogram.total.count() as f64),
        (Value::Histogram(histogram), "_sum") => Some(histogram.total.sum()),
        (Value::Counter(_) | Value::Sum(_) | Value::Gauge(_), "") => Some(value.as_f64()),
        _ => None,
    }
}

impl History {
    /// Adds a reading, which must not be older than the previous one.
    pub(super) fn push(&mut self, at: Instant, metrics: &Snapshot, previous: Option<&Snapshot>) {
        let mut free = self.max_series - self.len();
        for values in self.series.values_mut().flat_map(BTreeMap::values_mut) {
            if values.len() == values.capacity() {
                // Double the capacity, but not beyond the retention limit.
                values.reserve_exact(values.len().min(self.max_points + 1 - values.len()));
            }
            values.push_back(MISSING);
        }
        for (family, part) in metrics.families.iter().flat_map(|it| PARTS.map(|part| (it, part))) {
            let series = self.series.entry(format!("{}{part}", family.name).into()).or_default();
            for sample @ Sample { labels, value, .. } in &family.samples {
                let Some(value) = number_of(value, part) else { continue };
                let values = match series.get_mut(labels) {
                    Some(values) => values,
                    None if free > 0 => {
                        free -= 1;
                        series.entry(labels.clone()).or_insert_with(|| [MISSING].into())
                    }
                    None => {
                        self.refused += 1;
                        continue;
                    }
                };
                values.pop_back();
                let has_appeared = values.back().is_none_or(|before| is_missing(*before));
                values.push_back(value);
                if has_appeared && previous.is_some_and(|it| it.predates(family, sample)) {
                    imply_zeros(values, self.times.len() + 1);
                }
            }
        }
        self.times.push_back(at);
        if self.times.len() > self.max_points {
            self.times.pop_front();
        }
        self.series.retain(|_, series| {
            series.retain(|_, values| {
                values.drain(..values.len().saturating_sub(self.times.len()));
                values.iter().rev().any(|value| !is_missing(*value))
            });
            !series.is_empty()
        });
    }

    /// The series of a metric. Each one's last value is from the latest reading.
    pub(super) fn columns(&self, name: &str) -> impl Iterator<Item = (&Labels, &Values)> {
        self.series.get(name).into_iter().flatten()
    }

    /// Returns the series of a metric, each with its points since the given time. `with_zeros`
    /// includes the readings from before a counter existed.
    pub(super) fn since(
        &self,
        name: &str,
        from: Instant,
        with_zeros: bool,
    ) -> impl Iterator<Item = (&Labels, impl Iterator<Item = Point>)> {
        let from = self.times.partition_point(|at| *at < from);
        self.columns(name).map(move |(labels, values)| {
            let first = self.times.len() - values.len();
            let times = self.times.range(from.max(first)..);
            let points = times.zip(values.range(from.saturating_sub(first)..));
            let points = points.map(move |(&at, &value)| {
                let value = if with_zeros && is_implied_zero(value) { 0.0 } else { value };
                Point { at, value }
            });
            (labels, points.filter(|point| !is_missing(point.value)))
        })
    }

    /// The series of a metric that have values in a range of time.
    pub(super) fn series(&self, name: &str, range: impl RangeBounds<Instant>) -> Vec<Series> {
        let series = self.since(name, Instant::ZERO, false).map(|(labels, points)| {
            let points = points.filter(|point| range.contains(&point.at)).collect();
            Series { labels: labels.clone(), points }
        });
        series.filter(|series| !series.points.is_empty()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.series.values().map(BTreeMap::len).sum()
    }
}
