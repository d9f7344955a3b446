//! The series of a family beyond its limits, which keep as many labels as there is room for.

use std::sync::Arc;

use hashbrown::HashTable;

use super::labels::{Labels, OVERFLOW};
use super::snapshot::{Sample, is_too_long};
use crate::sync::SortedSet;

/// The number of overflow series that each dropped label makes room for.
const SERIES_PER_LABEL: usize = 200;

/// The overflow series of one family. They are never removed, so the same label values keep finding
/// the same series.
pub(super) struct Overflow<M> {
    series: HashTable<Merged<M>>,
    /// The indexes of the labels that series lose, in the order in which they lose them.
    dropped: Vec<usize>,
    /// The indexes of the labels that some series lost because the value was too long.
    too_long: Vec<usize>,
}

struct Merged<M> {
    /// The hash of the label values, of which the dropped ones are empty.
    hash: u64,
    labels: Labels,
    metric: M,
}

/// A family's sorted label names, and the number of series that may have all of them.
#[derive(Clone, Copy)]
pub(super) struct Limit<'a> {
    pub(super) names: &'a [Arc<str>],
    pub(super) max_series: usize,
    /// Not for gauges: nothing removes an overflow series, so its last value would keep a rule on
    /// its labels firing.
    pub(super) keeps_labels: bool,
}

impl<M> Overflow<M> {
    /// Empties the `values` that are too long, and then one after another, until the rest has a
    /// series or there is room for one. `regular` has the labels of the series within the limit.
    pub(super) fn get_or_create<'a>(
        &mut self,
        Limit { names, max_series, keeps_labels }: Limit<'_>,
        regular: impl Iterator<Item = &'a Labels>,
        values: &mut [&str],
        hash: impl Fn(&[&str]) -> u64,
        create: impl FnOnce(&Labels) -> M,
    ) -> M
    where
        M: Clone,
    {
        let was_too_long = self.empty_long_values(values);
        if !keeps_labels {
            values.fill("");
            self.dropped.extend(self.dropped.len()..names.len());
        } else if self.dropped.is_empty() && !was_too_long {
            self.dropped.push(most_varied(names, &[], &Vec::from_iter(regular)));
        }

        // A series that has lost a long value may keep all its other labels.
        let mut lost = usize::from(!was_too_long);
        loop {
            if lost > 0 && self.dropped.is_empty() {
                // Long values have used up the room. Their label is empty in the series so far, so
                // it would pass for the least varied one.
                self.dropped.extend(self.too_long.first());
            } else if lost > self.dropped.len() {
                let full = Vec::from_iter(self.series.iter().map(|series| &series.labels));
                self.dropped.push(most_varied(names, &self.dropped, &full));
            }
            self.dropped[..lost].iter().for_each(|index| values[*index] = "");

            let hash = hash(values);
            let is_it = |it: &Merged<M>| it.hash == hash && has_values(&it.labels, names, values);
            if let Some(series) = self.series.find(hash, is_it) {
                return series.metric.clone();
            }

            let has_room = self.series.len() < lost.max(1) * SERIES_PER_LABEL.min(max_series);
            if has_room || lost == names.len() {
                let labels = labels_of(names, values);
                let metric = create(&labels);
                let series = Merged { hash, labels, metric: metric.clone() };
                self.series.insert_unique(hash, series, |series| series.hash);
                return metric;
            }
            lost += 1;
        }
    }

    /// Returns whether any value was too long.
    fn empty_long_values(&mut self, values: &mut [&str]) -> bool {
        let mut is_any = false;
        for (index, value) in values.iter_mut().enumerate().filter(|(_, it)| is_too_long(it)) {
            *value = "";
            is_any = true;
            if !self.too_long.contains(&index) {
                self.too_long.push(index);
            }
        }
        is_any
    }

    pub(super) fn len(&self) -> usize {
        self.series.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Labels, &M)> {
        self.series.iter().map(|series| (&series.labels, &series.metric))
    }

    /// Returns the names of the labels that were dropped from some series. `names` has all of the
    /// family's labels.
    pub(super) fn dropped_labels(&self, names: &[Arc<str>]) -> Vec<Arc<str>> {
        let too_long = self.too_long.iter().filter(|index| !self.dropped.contains(index));
        self.dropped.iter().chain(too_long).map(|index| Arc::clone(&names[*index])).collect()
    }
}

impl<M> Default for Overflow<M> {
    fn default() -> Self {
        Self { series: HashTable::new(), dropped: Vec::new(), too_long: Vec::new() }
    }
}

/// Sorts series by their labels, except that the one with no label but `overflow` comes last.
pub(super) fn sort(samples: &mut [Sample]) {
    samples.sort_unstable_by(|one, other| one.labels.cmp(&other.labels));

    let is_bare = |it: &Sample| it.labels.len() == 1 && it.labels.get(OVERFLOW).is_some();
    if let Some(index) = samples.iter().position(is_bare) {
        samples[index..].rotate_left(1);
    }
}

/// Leaves out empty values. Prometheus does too, and would otherwise see some series twice.
fn labels_of(names: &[Arc<str>], values: &[&str]) -> Labels {
    let kept = names.iter().zip(values).filter(|(_, value)| !value.is_empty());
    let kept = kept.map(|(name, value)| (Arc::clone(name), (*value).into()));
    Labels::of(kept.chain([(OVERFLOW.into(), "true".into())]))
}

fn has_values(labels: &Labels, names: &[Arc<str>], values: &[&str]) -> bool {
    names.iter().zip(values).all(|(name, value)| labels.get(name).unwrap_or_default() == *value)
}

/// Returns the index of the label with the most distinct values in `series`, among those that
/// aren't `dropped` yet. A tie goes to the first.
fn most_varied(names: &[Arc<str>], dropped: &[usize], series: &[&Labels]) -> usize {
    let distinct_values = |index: &usize| {
        SortedSet::from_iter(series.iter().map(|labels| labels.get(&names[*index]))).len()
    };
    let left = (0..names.len()).filter(|index| !dropped.contains(index));
    left.rev().max_by_key(distinct_values).unwrap_or_default()
}
