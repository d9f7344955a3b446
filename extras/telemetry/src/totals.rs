//! Carries counters over their restarts, since a counter of the `metrics` facade can't fall.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use metrics::Key;

/// The maximum number of missing series whose totals are kept.
const MAX_MISSING: usize = 100_000;

/// The totals of all counters. A missing series is kept, because it may return.
#[derive(Default)]
pub(crate) struct Totals {
    /// By the series' [`fingerprint`]. Counters that have never left zero are omitted.
    series: BTreeMap<u64, Total>,
    latest: Publish,
}

/// Numbers the publishes, in the order in which they update the totals.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Publish(u64);

#[derive(Default)]
struct Total {
    /// The sum of the counts before each restart.
    carried: u64,
    /// The highest count since the last restart.
    count: u64,
    seen: Publish,
    restarted: Publish,
}

impl Totals {
    /// Call this before the registry is read, and pass the result to `carry_over`.
    pub(crate) const fn begin(&self) -> Publish {
        self.latest
    }

    /// Replaces each count with its series' total.
    pub(crate) fn carry_over(&mut self, begun: Publish, counters: &mut [(Key, u64)]) {
        self.latest.0 += 1;
        let now = self.latest;

        for (key, count) in counters {
            let series = fingerprint(key);
            if *count > 0 || self.series.contains_key(&series) {
                *count = self.series.entry(series).or_default().update(*count, begun, now);
            }
        }

        if self.series.values().filter(|total| total.seen != now).count() > MAX_MISSING {
            self.series.retain(|_, total| total.seen == now);
        }
    }
}

impl Total {
    /// Takes a count that was read after the publish `begun`, and returns the total.
    fn update(&mut self, count: u64, begun: Publish, now: Publish) -> u64 {
        if self.has_restarted(count, begun) {
            self.carried = self.carried.saturating_add(self.count);
            self.count = count;
            self.restarted = now;
        } else if self.restarted <= begun {
            // If a concurrent publish has seen a restart, `count` may be older, and is ignored.
            self.count = self.count.max(count);
        }

        self.seen = now;
        self.carried.saturating_add(self.count)
    }

    fn has_restarted(&self, count: u64, begun: Publish) -> bool {
        if self.seen > begun {
            // A concurrent publish may have read a newer count.
            false
        } else if self.seen < begun {
            // The series was missing. It keeps its count if its collector has only panicked.
            count < self.count
        } else {
            // A sum can dip when one of its parts ends.
            count < self.count.div_ceil(2)
        }
    }
}

/// Identifies a series in 8 bytes. `Key::get_hash` can't, because it is equal for label values as
/// common as `1000` and `10000`.
fn fingerprint(key: &Key) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.name().hash(&mut hasher);
    key.labels().for_each(|label| (label.key(), label.value()).hash(&mut hasher));
    hasher.finish()
}
