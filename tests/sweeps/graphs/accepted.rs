//! The graphs that we accept below 90%, during their fault or 45 s after it. Any other fails the sweep.

use super::graph::{Fault, Graph};
use super::run::Outcome;
use crate::support::SECOND;

pub(super) struct Accepted {
    pub(super) cause: &'static str,
    /// The first case that applies to a graph counts.
    pub(super) applies_to: fn(&Graph, &Outcome) -> bool,
    /// How many of the sweep's graphs may do badly for this cause.
    pub(super) max_graphs: usize,
}

pub(super) const ACCEPTED: [Accepted; 2] = [
    Accepted {
        cause: "the only other instance can't handle the traffic",
        applies_to: |graph, outcome| {
            let (Fault::Frozen { hop } | Fault::Crashed { hop }) = graph.fault else {
                return false;
            };
            let busy_cores = graph.work.as_secs_f64() * f64::from(graph.per_second);
            graph.hops[hop].instances == 2 && busy_cores > 1.0 && !outcome.afterwards.is_poor()
        },
        max_graphs: 2,
    },
    Accepted {
        cause: "a fan-out of slow calls cancels the probes of the database's breaker",
        applies_to: |graph, outcome| {
            graph.fan_out > 1 && graph.query_time >= SECOND && !outcome.unrelated.is_poor()
        },
        max_graphs: 3,
    },
];
