//! The graphs that we accept below 90%. Any other fails the sweep.

use super::graph::{Fault, Graph};
use crate::pages::Page;

pub(super) struct Accepted {
    pub(super) cause: &'static str,
    /// The first case that applies to a graph counts.
    pub(super) applies_to: fn(&Graph) -> bool,
    /// How many of the sweep's graphs may do badly for this cause.
    pub(super) max_graphs: usize,
    /// The sentence of "Services that call services" that warns of it.
    warning: &'static str,
}

pub(super) const ACCEPTED: [Accepted; 1] = [Accepted {
    cause: "the only other instance can't handle the traffic",
    applies_to: |graph| {
        let (Fault::Frozen { hop } | Fault::Crashed { hop }) = graph.fault else { return false };
        let busy_cores = graph.work.as_secs_f64() * f64::from(graph.per_second);
        graph.hops[hop].instances == 2 && busy_cores > 1.0
    },
    max_graphs: 2,
    warning: "If one of two busy instances fails, the other one is overloaded.",
}];

#[test]
fn the_page_warns_of_each_accepted_case() {
    let text = Page::read("docs/http/call_graphs.md").unwrap().text;
    for Accepted { warning, .. } in ACCEPTED {
        assert!(text.contains(warning), "expected {warning:?}");
    }
}
