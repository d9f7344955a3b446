//! Services that ignore one of the guide's pitfalls fail the sweep, and pass it with the remedy.

use super::goodput::{Recovery, TARGET};
use super::plan::{Client, Disturbance, Front, Limit, Order, Plan, Rule, Timeouts};
use crate::support::SECOND;

const SERVICE: Plan = Plan {
    seed: 0,
    workers: 8,
    latency: SECOND,
    load_before: 75,
    load_after: 75,
    instances: 1,
    patience: SECOND.saturating_mul(10),
    has_deadline: false,
    front: Front::Direct,
    client: Client::Policy,
    timeouts: Timeouts::Short,
    limit: Limit::None,
    first_limit: 4,
    has_hedge: false,
    has_breaker: true,
    disturbance: Disturbance::Slowdown { factor: 10 },
    hits_all: true,
    duration: SECOND.saturating_mul(30),
};

#[test]
fn endpoints_need_limits() {
    let plan = Plan { client: Client::Endpoints(Order::LeastBusy), ..SERVICE };
    assert_cures(plan, Plan { limit: Limit::AdaptiveConcurrency, ..plan });
}

#[test]
fn a_hedge_needs_a_limit() {
    let plan = Plan { has_hedge: true, timeouts: Timeouts::Standard, ..SERVICE };
    assert_cures(plan, Plan { limit: Limit::Concurrency, ..plan });
}

#[test]
fn the_adaptive_limits_of_several_instances_must_start_below_the_capacity() {
    let plan = Plan {
        instances: 4,
        client: Client::Endpoints(Order::LeastBusy),
        limit: Limit::AdaptiveConcurrency,
        first_limit: 20,
        ..SERVICE
    };
    assert_cures(plan, Plan { first_limit: 1, ..plan });
}

#[test]
fn the_rate_of_a_busy_service_regrows_under_the_default_rule_but_not_under_steps() {
    let plan = Plan { limit: Limit::AdaptiveRate(Rule::Steps), ..Plan::generate(721) };
    let remedy = Plan { limit: Limit::AdaptiveRate(Rule::Recovering), ..plan };
    assert_eq!(Recovery::within(&plan, 5 * TARGET).seconds, None);
    assert!(Recovery::within(&remedy, 5 * TARGET).seconds.is_some());
}

/// At five calls a second, the budget's minimum of ten retries a second is no limit.
#[test]
fn a_small_service_with_the_standard_retry_budget_needs_the_standard_breaker() {
    let standard = Plan {
        load_before: 63,
        load_after: 63,
        patience: 30 * SECOND,
        timeouts: Timeouts::Unchanged,
        ..SERVICE
    };
    assert_cures(Plan { has_breaker: false, ..standard }, standard);
}

/// A weak twin counts as a failure, since a pitfall can bring the twin down too.
#[track_caller]
fn assert_cures(pitfall: Plan, remedy: Plan) {
    let healthy_seeds = |plan: Plan| {
        let recoveries = (0..5).map(|seed| Recovery::within(&Plan { seed, ..plan }, TARGET));
        recoveries.filter(|recovery| recovery.seconds.is_some() && !recovery.has_weak_twin).count()
    };
    let before = healthy_seeds(pitfall);
    let after = healthy_seeds(remedy);
    assert!(
        before <= 2 && after >= 4,
        "the remedy should cure most of five seeds: {before} to {after}"
    );
}
