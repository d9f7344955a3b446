//! A circuit breaker's outage, which the live page shows as one problem.
//!
//! While its service is down, a breaker cycles through three phases: it is open, it waits for a
//! call to use as a probe, and it is half-open. It reports a different problem in the first and the
//! last, and none in between, because a health check must let that call through.

use super::problem::Problem;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::SortedSet;

pub(crate) const OPEN: &str = "is open and rejects calls";
pub(crate) const HALF_OPEN: &str =
    "is half-open: a few calls test whether the service has recovered";
const AWAITS_PROBE: &str = "is waiting for a call to test whether the service has recovered";

const STATE: &str = "mtaio_breaker_state";

/// Gives a half-open breaker's problem the text of an open breaker. Other problems are unchanged.
pub(super) fn merge_phases(problem: &Problem) -> Problem {
    let mut merged = problem.clone();
    if &*problem.metric == STATE && problem.text == HALF_OPEN {
        merged.text = OPEN.into();
    }
    merged
}

pub(super) fn is_outage(merged: &Problem) -> bool {
    &*merged.metric == STATE && merged.text == OPEN
}

/// Returns the symptom that the page lists between two probes of an outage. It is only an `Info`,
/// since the service may have recovered.
pub(super) fn awaiting_probe(outage: &Problem) -> Problem {
    Problem { severity: Severity::Info, text: AWAITS_PROBE.into(), ..outage.clone() }
}

/// Returns the labels of the breakers that are open or half-open.
pub(super) fn tripped_breakers(metrics: &Snapshot) -> SortedSet<Labels> {
    let states = metrics.family(STATE).into_iter().flat_map(|family| &family.samples);
    let current = states.filter(|state| state.value.as_f64() > 0.0).map(|state| &state.labels);
    let tripped =
        current.filter(|labels| matches!(labels.get("state"), Some("open" | "half_open")));

    let without_state = |labels: &Labels| {
        Labels::of(labels.pairs().iter().filter(|(name, _)| &**name != "state").cloned())
    };
    tripped.map(without_state).collect()
}
