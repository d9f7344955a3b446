//! The window of recent calls that a closed breaker evaluates.

use std::collections::VecDeque;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::config::BreakerSettings;

/// The number of buckets in a time-based window.
pub(super) const BUCKETS: u64 = 10;

/// Counters for calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) calls: u64,
    pub(super) failures: u64,
    pub(super) slow: u64,
    /// The successes that stand in for streams that haven't ended.
    pub(super) provisional: u64,
}

impl Tally {
    /// A stream that has reached its first item.
    pub(super) const PROVISIONAL: Self = Self { calls: 1, failures: 0, slow: 0, provisional: 1 };

    /// One call that has ended.
    pub(super) const fn ended(is_failure: bool, is_slow: bool) -> Self {
        Self { calls: 1, failures: is_failure as u64, slow: is_slow as u64, provisional: 0 }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.calls += other.calls;
        self.failures += other.failures;
        self.slow += other.slow;
        self.provisional += other.provisional;
    }

    fn remove(&mut self, other: Self) {
        self.calls -= other.calls;
        self.failures -= other.failures;
        self.slow -= other.slow;
        self.provisional -= other.provisional;
    }
}

/// The most recent calls, bounded either by count or by time. The unused limit is set so high that it never applies.
pub(super) struct Window {
    /// The maximum number of calls, or `u64::MAX` for a time-based window.
    size: u64,
    /// The length of a bucket in nanoseconds.
    width: u64,
    /// Groups of calls with their bucket's start time, oldest first. In a time-based window, each group is a bucket.
    /// Otherwise, it is a run of calls with the same outcome.
    groups: VecDeque<(u64, Tally)>,
    total: Tally,
}

impl Window {
    pub(super) fn new(settings: &BreakerSettings) -> Self {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let size = settings.time_window.map_or(settings.window.into(), |_| u64::MAX);
        let width = settings.time_window.map_or(u64::MAX, nanos) / BUCKETS;
        Self { size, width, groups: VecDeque::new(), total: Tally::default() }
    }

    /// Adds a call, and returns the window's counts. Only time-based windows use `now`.
    pub(super) fn record(&mut self, now: Instant, call: Tally) -> Tally {
        let begin = self.begin_of_bucket(now);
        let fits = |group: &Tally| {
            let is_alike = group.failures == group.calls * call.failures
                && group.slow == group.calls * call.slow
                && group.provisional == group.calls * call.provisional;
            self.size == u64::MAX || is_alike
        };
        match self.groups.back_mut() {
            Some((last, group)) if *last >= begin && fits(group) => group.add(call),
            _ => self.groups.push_back((begin, call)),
        }
        self.total.add(call);
        self.total(now)
    }

    /// Removes a provisional success, if there is one, to make way for the outcome of a stream.
    ///
    /// It takes the newest, since the stream's own may have left the window long ago. If the outcome were only added,
    /// the first items of newer streams would dilute it: a service that breaks every stream would fail only half of
    /// the calls in the window.
    pub(super) fn retract_provisional(&mut self) {
        if self.total.provisional == 0 {
            return;
        }
        let newest = self.groups.iter().rposition(|(_, group)| group.provisional > 0);
        let Some(index) = newest else { return };

        let (_, group) = &mut self.groups[index];
        group.remove(Tally::PROVISIONAL);
        self.total.remove(Tally::PROVISIONAL);
        if group.calls == 0 {
            self.groups.remove(index);
        }
    }

    /// Evicts calls that have fallen out of the window, and returns the remaining counts.
    pub(super) fn total(&mut self, now: Instant) -> Tally {
        let begin = self.begin_of_bucket(now);
        while let Some((first, group)) = self.groups.front_mut() {
            let old = if begin.saturating_sub(*first) >= BUCKETS * self.width {
                *group
            } else if self.total.calls > self.size {
                let provisional = group.provisional.min(1);
                Tally { provisional, ..Tally::ended(group.failures > 0, group.slow > 0) }
            } else {
                break;
            };
            self.total.remove(old);
            group.remove(old);
            if group.calls == 0 {
                self.groups.pop_front();
            }
        }
        self.total
    }

    /// Whether another success would leave the counts unchanged.
    pub(super) const fn is_full_of_successes(&self) -> bool {
        let Tally { calls, failures, slow, .. } = self.total;
        calls == self.size && failures + slow == 0
    }

    /// Changes the window's size or kind, keeping the calls that fit. When switching between count-based and time-based
    /// windows, the calls are treated as if they had just finished. If they don't all fit, a sample with the same
    /// failure and slow-call rates is kept.
    pub(super) fn change(&mut self, settings: &BreakerSettings, now: Instant) {
        let Tally { calls, failures, slow, mut provisional } = self.total(now);
        let Self { size, width, .. } = Self::new(settings);
        let is_same_kind = (self.size == u64::MAX) == (size == u64::MAX);
        (self.size, self.width) = (size, width);
        if !is_same_kind {
            self.clear();
            for n in 0..calls.min(size) {
                // Space the failures evenly, so that they also leave the window evenly.
                let part = |count: u64| count * (n + 1) / calls - count * n / calls;
                let mut call = Tally::ended(part(failures) > 0, part(slow) > 0);
                if provisional > 0 && call.failures + call.slow == 0 {
                    provisional -= 1;
                    call = Tally::PROVISIONAL;
                }
                self.record(now, call);
            }
        }
        self.total(now);
    }

    pub(super) fn clear(&mut self) {
        self.groups.clear();
        self.total = Tally::default();
    }

    const fn begin_of_bucket(&self, now: Instant) -> u64 {
        now.as_nanos() - now.as_nanos() % self.width
    }
}
