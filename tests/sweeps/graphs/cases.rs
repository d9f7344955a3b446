//! Graphs with one fault each: what the defaults contain, what needs the page, and what it must not hurt.

use std::time::Duration;

use mtaio_test::ms;

use super::graph::{Fault, Graph, Hop};
use super::run::{Tally, simulate};
use super::services::Config;
use crate::support::SECOND;

/// All routes share one service at each hop.
fn chain(instances: &[u32], fault: Fault) -> Graph {
    Graph {
        seed: 0,
        hops: instances.iter().map(|&instances| Hop { instances, is_split: false }).collect(),
        routes: vec![30, 70],
        fan_out: 1,
        fails_fast: true,
        tenants: 4,
        per_second: 20,
        posts: 0,
        query_time: ms(100),
        work: Duration::from_micros(100),
        round_trip: Duration::from_micros(500),
        load: 2.0 / 3.0,
        limits_tenants: true,
        fault,
        duration: 12 * SECOND,
        recovery: 10 * SECOND,
    }
}

fn unrelated(graph: &Graph, config: Config) -> Tally {
    let tally = simulate(graph, config).unrelated;
    println!("{config:?}: {tally}");
    tally
}

#[track_caller]
fn assert_all_succeed(tally: Tally) {
    assert!(tally.sent > 0 && tally.succeeded == tally.sent, "only {tally} succeeded");
}

#[track_caller]
fn assert_below(tally: Tally, percent: f64) {
    assert!(tally.percent() < percent, "{tally} succeeded, expected under {percent}%");
}

/// The header has whole milliseconds, so the next hop's 504 arrives before the gateway's deadline.
/// It takes 300 ms, since a breaker ignores a prompt one.
#[test]
fn short_deadlines_lock_out_other_clients_unless_the_gateway_ignores_them() {
    let graph = chain(&[1, 1], Fault::Impatient { disconnects: false });
    let graph = Graph { per_second: 10, load: 0.1, limits_tenants: false, ..graph };
    let graph = Graph { query_time: ms(600), ..graph };

    assert_below(unrelated(&graph, Config::DefaultsTrustingCallers), 50.0);
    assert_all_succeed(unrelated(&graph, Config::Defaults));
    assert_all_succeed(unrelated(&graph, Config::Page));
}

#[test]
fn a_dead_database_does_not_take_down_the_healthy_route() {
    let graph = chain(&[1, 1, 1], Fault::DeadDatabase);

    assert_all_succeed(unrelated(&graph, Config::Defaults));
    assert_all_succeed(unrelated(&graph, Config::Page));
}

#[test]
fn one_tenants_quota_pauses_no_other_tenant() {
    let graph = chain(&[1, 2], Fault::ExceededQuota);

    assert_all_succeed(unrelated(&graph, Config::Upstreams { timeout: 10 * SECOND }));
    assert_all_succeed(unrelated(&graph, Config::Defaults));
    assert_all_succeed(unrelated(&graph, Config::Page));
}

#[test]
fn a_frozen_inner_instance_is_ejected_only_if_each_hop_has_less_time_than_its_caller() {
    let graph = Graph { duration: 20 * SECOND, ..chain(&[1, 2, 3], Fault::Frozen { hop: 2 }) };

    let equal = simulate(&graph, Config::Upstreams { timeout: SECOND });
    let page = simulate(&graph, Config::Page);
    assert_below(equal.unrelated, 50.0);
    assert_all_succeed(page.unrelated);

    // In ten seconds, each of the four clients may probe it twice.
    assert!(page.sent_to_frozen <= 8, "{page:?}");
    assert!(equal.sent_to_frozen > 3 * page.sent_to_frozen, "{equal:?}");
}

#[test]
fn a_limit_that_is_sized_from_the_rate_admits_a_fan_out_and_slow_calls() {
    let healthy = Graph { duration: Duration::ZERO, ..chain(&[1, 1], Fault::None) };
    let fan_out = Graph { fan_out: 10, per_second: 50, query_time: ms(300), ..healthy.clone() };
    let slow_calls = Graph { per_second: 130, query_time: SECOND, ..healthy };

    for graph in [fan_out, slow_calls] {
        assert_below(unrelated(&graph, Config::PageWithoutSizing), 95.0);
        assert_all_succeed(unrelated(&graph, Config::Page));
    }
}

#[test]
fn a_busy_route_that_hangs_does_not_use_up_the_permits() {
    let graph = chain(&[1, 1], Fault::HungDatabase);
    let graph = Graph { routes: vec![70, 30], per_second: 120, ..graph };
    let graph = Graph { duration: 4 * SECOND, recovery: Duration::ZERO, ..graph };

    assert_below(unrelated(&graph, Config::PageWithoutSizing), 95.0);
    assert_all_succeed(unrelated(&graph, Config::Page));
}

#[test]
fn bursts_and_a_slightly_slower_database_cost_nothing() {
    assert_all_succeed(unrelated(&chain(&[1, 2, 2], Fault::Bursts), Config::Page));

    let outcome = simulate(&chain(&[1, 2, 2], Fault::DelayedDatabase(ms(300))), Config::Page);
    assert_all_succeed(outcome.unrelated);
    assert_all_succeed(outcome.dependent);
}

#[test]
fn plain_posts_survive_restarts_of_the_only_instance_as_well_as_with_the_defaults() {
    let graph =
        Graph { posts: 100, ..chain(&[1, 1], Fault::Restarting { hop: 1, downtime: ms(300) }) };

    let page = simulate(&graph, Config::Page).dependent;
    let defaults = simulate(&graph, Config::Defaults).dependent;
    assert!(page.succeeded >= defaults.succeeded, "{page}, but {defaults} with the defaults");
}

/// If the last hop retried its timeouts, the retries would sustain the overload.
#[test]
fn an_overloaded_database_recovers() {
    let graph = chain(&[2, 2, 10], Fault::OverloadedDatabase(2));
    let graph = Graph { routes: vec![70, 30], per_second: 30, duration: 15 * SECOND, ..graph };

    let outcome = simulate(&graph, Config::Page);
    assert_all_succeed(outcome.unrelated);
    assert_all_succeed(outcome.afterwards);
}

#[test]
fn a_fan_out_lets_a_breaker_close_only_if_it_does_not_cancel_the_probes() {
    let graph = chain(&[1, 1], Fault::DeadDatabase);
    let graph = Graph { routes: vec![100], fan_out: 10, per_second: 4, load: 0.3, ..graph };
    let graph = Graph { query_time: SECOND, duration: 5 * SECOND, recovery: 20 * SECOND, ..graph };
    assert_below(simulate(&graph, Config::Page).afterwards, 50.0);

    let graph = Graph { fails_fast: false, ..graph };
    assert_all_succeed(simulate(&graph, Config::Page).afterwards);
}
