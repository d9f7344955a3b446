//! Random outages, after which no endpoint may stay ejected or half-open.

use mtaio::policy::{BreakerSettings, EndpointHandle};
use mtaio_test::{Rng, scaled};

use super::Reply::{Breaks, Ends, Hangs, Refuses};
use super::*;

const RECOVERS_AT: u64 = 700;

/// Three limits, the longest ejection, and the time for the last probe to start.
const RETURNS_BY: u64 = RECOVERS_AT + 3 * LIMIT + 60 + PATIENCE;

#[test]
#[ignore = "slow"]
fn every_endpoint_returns_in_time_after_any_outage() {
    let seeds = scaled(200);
    let on_trial = (0..seeds).filter(|&seed| simulate(async |rt| outage(rt, seed).await)).count();
    assert!(on_trial as u64 > seeds / 4, "only {on_trial} of {seeds} outages had a long probe");
}

/// Returns whether the first endpoint was ejected for longer than it can be without a long probe.
async fn outage(rt: Sim, seed: u64) -> bool {
    let mut rng = Rng::new(seed);
    let is_in_order = rng.below(3) > 0;
    let mut world = random_world(&rt, &mut rng, is_in_order);
    let period = rng.pick(&[2, 3, 7]);
    let disconnects = [rng.pick(&[0, 0, 20]), rng.pick(&[0, 50, 100])];
    let has_operator = rng.below(3) == 0;

    let mut ejected_since = 0;
    let mut had_long_probe = false;
    while world.now() < RETURNS_BY + LIMIT {
        let now = world.now();
        let is_over = now >= RECOVERS_AT;
        if has_operator {
            operate(&world, &mut rng, is_over);
        }
        let leaves = rng.below(100) < disconnects[usize::from(is_over)];
        world.call(if leaves { 1 + rng.below(60) } else { FOREVER });

        // A half-open endpoint would now have a probe, and so count as ejected.
        rt.sleep(seconds(1)).await;
        let stats = world.endpoints.stats().endpoints;
        let is_back = stats.iter().all(|endpoint| !endpoint.is_ejected);
        assert!(is_back || now < RETURNS_BY, "seed {seed}, at {now} s: {stats:?}");
        if !stats[0].is_ejected {
            ejected_since = now;
        }
        had_long_probe |= !has_operator && now - ejected_since > 60 + PATIENCE;
        rt.sleep(seconds(period - 1)).await;
    }

    rt.sleep(seconds(PATIENCE)).await;
    for call in world.calls().iter().filter(|call| call.at >= RETURNS_BY) {
        let is_served = call.endpoint.is_some_and(|endpoint| endpoint == 0 || !is_in_order);
        assert!(is_served && !call.is_broken, "seed {seed}: {call:?}");
    }

    world.clients.clear();
    rt.sleep(seconds(1)).await;
    let stats = world.endpoints.stats().endpoints;
    assert!(stats.iter().all(|endpoint| endpoint.in_flight == 0), "seed {seed}: {stats:?}");
    had_long_probe
}

fn random_world(rt: &Sim, rng: &mut Rng, is_in_order: bool) -> World {
    let list = if is_in_order { Endpoints::in_order } else { Endpoints::least_busy };
    let probes = rng.pick(&[1, 1, 3]);
    let breaker = BreakerSettings { window: 10, min_calls: Some(5), probes, ..Default::default() };
    let endpoints = list([0, 1]).breaker(breaker).probe_streams_for(seconds(LIMIT));
    let endpoints = match rng.below(2) {
        0 => endpoints.timeout(seconds(15)),
        _ => endpoints.max_silence(seconds(10)),
    };

    // The backup often fails too, and the replies can become short or endless.
    let healthy = Ends(rng.pick(&[100, 145, FOREVER]));
    let late = Breaks(rng.pick(&[0, 20, 70, 70, 95]));
    let backup = rng.pick(&[healthy, healthy, healthy, late, Refuses, Hangs]);
    let afterwards = rng.pick(&[healthy, Ends(2), Ends(60), Ends(FOREVER)]);
    let plan = move |endpoint, now| match endpoint {
        _ if now >= RECOVERS_AT => afterwards,
        0 => late,
        _ => backup,
    };

    let mut world = World::new(rt, endpoints, plan);
    world.latency = rng.pick(&[0, 0, 1, 12]);
    if rng.below(3) == 0 {
        world.hedge();
    }
    world
}

/// Sometimes ejects, restores or replaces an endpoint by hand, until the outage is over.
fn operate(world: &World, rng: &mut Rng, is_over: bool) {
    let handles = world.endpoints.handles();
    if is_over {
        handles.iter().for_each(EndpointHandle::restore);
        return;
    }

    match rng.below(60) {
        0 => handles[rng.index(2)].eject(),
        1..=3 => handles[rng.index(2)].restore(),
        4 => world.endpoints.replace([0, 1]).unwrap(),
        5 => {
            world.endpoints.replace([rng.index(2)]).unwrap();
            world.endpoints.replace([0, 1]).unwrap();
        }
        _ => {}
    }
}
