//! The slow recoveries that we accept. Any other fails the sweep.

use super::plan::{Limit, Plan, Rule};

pub(super) struct Accepted {
    pub(super) cause: &'static str,
    /// The first case that applies to a service counts.
    pub(super) applies_to: fn(&Plan) -> bool,
    /// `None` if the guide says that such a service may never recover.
    max_seconds: Option<usize>,
    /// How many of the sweep's services may be slow for this cause.
    pub(super) max_services: usize,
}

pub(super) const ACCEPTED: [Accepted; 4] = [
    Accepted {
        cause: "the default rule of an adaptive rate regrows it by 5% for each report",
        applies_to: |plan| plan.limit == Limit::AdaptiveRate(Rule::Recovering),
        max_seconds: Some(300),
        max_services: 8,
    },
    Accepted {
        cause: "an adaptive rate regrows by one step for each report",
        applies_to: |plan| plan.limit == Limit::AdaptiveRate(Rule::Aimd),
        max_seconds: Some(300),
        max_services: 5,
    },
    Accepted {
        cause: "an adaptive concurrency limit needs hundreds of calls for a measurement",
        applies_to: |plan| plan.limit == Limit::AdaptiveConcurrency,
        max_seconds: Some(360),
        max_services: 15,
    },
    Accepted {
        cause: "a rate limit lets hedges keep a small service busy",
        applies_to: |plan| plan.has_hedge && matches!(plan.limit, Limit::Rate | Limit::SharedRate),
        max_seconds: Some(420),
        max_services: 3,
    },
];

impl Accepted {
    /// `seconds` is `None` for a service that hasn't recovered.
    pub(super) fn allows(&self, seconds: Option<usize>) -> bool {
        self.max_seconds.is_none_or(|max| seconds.is_some_and(|seconds| seconds <= max))
    }
}
