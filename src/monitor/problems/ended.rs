//! Remembers the problems that have ended, so that the live page can say what happened and when.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::outage;
use super::problem::{Id, Measure, Problem};
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::{sort_by, sort_by_key};

/// How many ended problems are kept.
const MAX_EPISODES: usize = 100;

/// A problem that returns within this time continues its episode, like a breaker that reopens.
/// After a longer time without readings, nobody knows when a problem ended.
const MAX_BREAK: Duration = Duration::from_mins(1);

/// An outage is over once its breaker has waited this long for a probe. It may never get one.
const MAX_WAIT_FOR_PROBE: Duration = Duration::from_mins(5);

/// Follows the active problems across readings, and keeps those that disappear.
#[derive(Default)]
pub(crate) struct Ended {
    active: BTreeMap<Id, Active>,
    /// Newest first.
    episodes: Vec<Episode>,
    /// A symptom for each [outage] that continues although the last reading didn't report it.
    pub(crate) awaiting_probe: Vec<Problem>,
}

/// A problem that has ended.
#[derive(Clone)]
pub(crate) struct Episode {
    /// The problem as it was last reported, but with its first start and its highest severity.
    pub(crate) problem: Problem,
    pub(crate) until: Instant,
}

struct Active {
    problem: Problem,
    /// The last reading that reported the problem.
    seen: Instant,
    /// The last reading at which its number of events had changed.
    last_event: Instant,
}

impl Ended {
    /// Processes the problems that are active at a reading.
    pub(super) fn update<'a>(
        &mut self,
        now: Instant,
        present: impl Iterator<Item = &'a Problem>,
        metrics: &Snapshot,
    ) {
        let mut gone = std::mem::take(&mut self.active);
        for problem in present.map(outage::merge_phases) {
            let id = problem.id();
            let mut active = Active { problem, seen: now, last_event: now };
            // Two breakers with the same name may be in different phases of an outage.
            if let Some(before) = gone.remove(&id).or_else(|| self.active.remove(&id)) {
                active.continues(&before.problem);
                if before.problem.events == active.problem.events {
                    active.last_event = before.last_event;
                }
            } else if let Some(episode) = self.reopen(now, &id) {
                active.continues(&episode.problem);
            }
            self.active.insert(id, active);
        }

        let gone = self.keep_outages(now, gone, metrics);
        if !gone.is_empty() {
            self.episodes.extend(gone.into_values().map(|active| active.end(now)));
            sort_by_key(&mut self.episodes, |episode| Reverse(episode.until));
            self.trim();
        }
    }

    /// Keeps the outages whose breakers are only waiting for a probe. Returns the other problems.
    fn keep_outages(
        &mut self,
        now: Instant,
        gone: BTreeMap<Id, Active>,
        metrics: &Snapshot,
    ) -> BTreeMap<Id, Active> {
        let tripped = LazyCell::new(|| outage::tripped_breakers(metrics));
        let (waiting, over): (BTreeMap<_, _>, _) = gone.into_iter().partition(|(_, it)| {
            outage::is_outage(&it.problem)
                && now - it.seen < MAX_WAIT_FOR_PROBE
                && tripped.contains(&it.problem.labels)
        });

        self.awaiting_probe =
            waiting.values().map(|it| outage::awaiting_probe(&it.problem)).collect();
        self.active.extend(waiting);
        over
    }

    /// Gives a built-in component's state the start of its episode. Breakers, endpoints and
    /// nodes report their problem anew after each failed probe.
    pub(crate) fn backdate(&self, problem: &mut Problem) {
        let is_built_in = problem.metric.split('_').next() == Some("mtaio");
        if problem.measure != Measure::State || !is_built_in {
            return;
        }
        if let Some(active) = self.active.get(&outage::merge_phases(problem).id()) {
            problem.since = active.problem.since;
        }
    }

    /// Returns the problems that ended within `period` before `now`, newest first.
    pub(crate) fn within(&self, period: Duration, now: Instant) -> Vec<Episode> {
        self.episodes.iter().take_while(|episode| now - episode.until <= period).cloned().collect()
    }

    /// Removes the episode that a problem continues, if there is one. A new run of events is
    /// counted from zero, so it starts an episode of its own.
    fn reopen(&mut self, now: Instant, id: &Id) -> Option<Episode> {
        let mut recent = self.episodes.iter().take_while(|it| now - it.until <= MAX_BREAK);
        let place = recent.position(|it| it.problem.events.is_none() && it.problem.id() == *id)?;
        Some(self.episodes.remove(place))
    }

    /// Drops the episodes beyond the limit. Repetitions go first, so that a component with many
    /// keys, or one that fails again and again, doesn't displace the others.
    fn trim(&mut self) {
        if self.episodes.len() <= MAX_EPISODES {
            return;
        }

        let mut counts = BTreeMap::<_, usize>::new();
        let ranks = self.episodes.iter().enumerate().map(|(place, Episode { problem, .. })| {
            let repetitions =
                counts.entry((problem.labels.get("name"), &problem.text)).or_default();
            *repetitions += 1;
            (*repetitions, place)
        });
        let mut ranks: Vec<_> = ranks.collect();
        sort_by(&mut ranks, Ord::cmp);
        ranks.truncate(MAX_EPISODES);

        sort_by_key(&mut ranks, |(_, place)| *place);
        self.episodes = ranks.iter().map(|(_, place)| self.episodes[*place].clone()).collect();
    }
}

impl Active {
    fn continues(&mut self, earlier: &Problem) {
        self.problem.severity = self.problem.severity.max(earlier.severity);
        // Without readings in between, one run of events may directly follow another.
        if self.problem.events.is_none() {
            self.problem.since = self.problem.since.min(earlier.since);
        }
    }

    /// Ends the problem at the first reading that doesn't report it.
    fn end(self, now: Instant) -> Episode {
        let until = if self.problem.events.is_some() && !self.problem.stays {
            self.last_event
        } else if now - self.seen <= MAX_BREAK {
            now
        } else {
            self.seen
        };
        Episode { problem: self.problem, until }
    }
}
