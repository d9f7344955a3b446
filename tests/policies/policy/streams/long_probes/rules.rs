//! Each rule of the setting, with a primary and a backup.

use mtaio::policy::BreakerSettings;

use super::Reply::{Breaks, Ends, Refuses, Rejects};
use super::*;

const fn primary_breaks(endpoint: usize, _now: u64) -> Reply {
    if endpoint == 0 { Breaks(70) } else { Ends(100) }
}

/// Makes one call a second. The primary breaks its streams until it has been ejected twice, and
/// then follows `later`, from its first long probe on. Returns the time of that probe too.
async fn on_trial(
    rt: &Sim,
    endpoints: EndpointsBuilder<usize>,
    later: impl Fn(u64) -> Reply + Send + Sync + 'static,
) -> (World, u64) {
    let mut world = World::new(rt, endpoints, primary_breaks);
    while world.endpoints.stats().endpoints[0].ejections < 2 {
        world.run_until(world.now() + 1, 1).await;
    }
    while world.endpoints.stats().endpoints[0].is_ejected {
        rt.sleep(seconds(1)).await;
    }

    let began = world.now();
    world.plan = Arc::new(move |endpoint, now| match endpoint {
        0 => later(now - began),
        _ => Ends(100),
    });
    (world, began)
}

/// The time after `began` from which the primary has served every call.
fn returned_after(world: &World, began: u64) -> u64 {
    world.served_by(1).last().unwrap() + 1 - began
}

#[test]
fn few_streams_break_if_the_primary_breaks_all_of_its_streams_late() {
    let broken = |endpoints, period| {
        simulate(async |rt| {
            let mut world = World::new(&rt, endpoints, primary_breaks);
            world.run_until(3_600, period).await;
            rt.sleep(seconds(LIMIT)).await;
            let broken = world.broken();
            println!("{broken} of {} streams broke", world.calls().len());
            broken
        })
    };
    assert!(broken(Endpoints::in_order([0, 1]), 5) > 360, "the default should not have changed");
    assert!(broken(two(), 5) < 72);
    assert!(broken(two(), 1) < 216);
}

#[test]
fn it_also_protects_with_hedges_max_silence_a_slow_start_and_clients_that_disconnect() {
    for variant in 0..5 {
        simulate(async |rt| {
            let endpoints = match variant {
                0 => two().max_silence(seconds(10)),
                1 => two().breaker(BreakerSettings::default()),
                _ => two(),
            };
            let mut world = World::new(&rt, endpoints, primary_breaks);
            // The first item takes longer than a hedge waits, and than the first ejections.
            world.latency = if variant >= 3 { 12 } else { 0 };
            if variant == 4 {
                world.hedge();
            }

            for number in 0..1_800 {
                world.call(if variant == 2 && number % 5 == 0 { 10 } else { FOREVER });
                rt.sleep(seconds(2)).await;
            }
            assert!(world.broken() < 270, "variant {variant}: {} broke", world.broken());
        });
    }
}

#[test]
fn a_rolling_restart_has_the_same_results_as_without_the_setting() {
    // Each endpoint in turn breaks its open streams, and is down for 20 s.
    let plan = |endpoint: usize, now: u64| {
        let stops_at = 200 + 60 * endpoint as u64;
        match stops_at.checked_sub(now) {
            Some(left @ 1..100) => Breaks(left),
            _ if (stops_at..stops_at + 20).contains(&now) => Refuses,
            _ => Ends(100),
        }
    };
    for list in [Endpoints::in_order, Endpoints::least_busy] {
        for period in [1, 5] {
            let calls = |endpoints| {
                simulate(async |rt| {
                    let mut world = World::new(&rt, endpoints, plan);
                    world.run_until(800, period).await;
                    assert!(world.endpoints.stats().endpoints[0].ejections > 0);
                    world.calls()
                })
            };
            let with_setting = list([0, 1, 2]).probe_streams_for(seconds(LIMIT));
            assert_eq!(calls(with_setting), calls(list([0, 1, 2])));
        }
    }
}

#[test]
fn only_a_second_ejection_within_twice_the_limit_makes_probes_last() {
    for (gap, is_long) in [(2 * LIMIT - 20, true), (2 * LIMIT + 20, false)] {
        simulate(async |rt| {
            let plan = move |endpoint, now: u64| {
                let crash = [100, 100 + gap].into_iter().find(|at| (at - 10..*at).contains(&now));
                crash.filter(|_| endpoint == 0).map_or(Ends(1_000), |at| Breaks(at - now))
            };
            let mut world = World::new(&rt, two(), plan);
            world.run_until(100 + gap + 60, 1).await;

            let primary = world.endpoints.stats().endpoints.remove(0);
            assert_eq!((primary.ejections, primary.is_ejected), (2, is_long));
        });
    }
}

#[test]
fn a_probe_lasts_until_its_stream_ends_or_for_the_limit() {
    for (length, expected) in [(90, 91), (FOREVER, LIMIT)] {
        simulate(async |rt| {
            let (mut world, began) = on_trial(&rt, two(), move |_| Ends(length)).await;
            world.run_until(began + 3 * LIMIT, 1).await;

            let served = world.served_by(0).into_iter().filter(|at| *at >= began);
            assert_eq!(Vec::from_iter(served.take(2)), [began, began + expected]);
            assert_eq!(returned_after(&world, began), expected);
        });
    }
}

#[test]
fn a_short_probe_proves_nothing_during_the_first_limit() {
    simulate(async |rt| {
        let (mut world, began) = on_trial(&rt, two(), |_| Ends(9)).await;
        world.run_until(began + 3 * LIMIT, 1).await;
        assert_eq!(returned_after(&world, began), LIMIT + 10);
    });
}

#[test]
fn neither_a_permanent_error_nor_a_disconnect_restores_the_endpoint() {
    simulate(async |rt| {
        let later = |since| if since == 0 { Rejects } else { Breaks(70) };
        let (mut world, began) = on_trial(&rt, two(), later).await;
        for reads_for in [FOREVER, 2] {
            world.call(reads_for);
            rt.sleep(seconds(5)).await;
        }

        world.run_until(began + 60, 1).await;
        let served = world.served_by(0).into_iter().filter(|at| *at >= began);
        assert_eq!(Vec::from_iter(served), [began + 5, began + 10]);
    });
}

#[test]
fn a_probe_with_a_slow_first_item_keeps_later_calls_away() {
    simulate(async |rt| {
        // The first probe looks hung, so it is replaced twice. Its replacements are short.
        let later = |since| if since == 0 { Ends(100) } else { Ends(1) };
        let (mut world, began) = on_trial(&rt, two(), later).await;
        world.latency = 25;
        world.run_until(began + 120, 1).await;
        rt.sleep(seconds(PATIENCE)).await;

        let served = world.served_by(0).into_iter().filter(|at| *at >= began);
        assert_eq!(Vec::from_iter(served), [began, began + 10, began + 20]);
    });
}

#[test]
fn a_last_resort_restores_the_endpoint_only_with_a_long_stream() {
    for (length, is_ejected) in [(5, true), (80, false)] {
        simulate(async |rt| {
            let (mut world, began) = on_trial(&rt, two(), |_| Ends(FOREVER)).await;
            world.run_until(began + 1, 1).await;

            world.plan = Arc::new(move |endpoint, _| [Ends(length), Refuses][endpoint]);
            world.call(FOREVER);
            rt.sleep(seconds(90)).await;
            assert_eq!(world.calls().last().unwrap().endpoint, Some(0));
            assert_eq!(world.endpoints.stats().endpoints[0].is_ejected, is_ejected);
        });
    }
}

#[test]
fn a_probe_survives_a_new_list_and_an_ejection_by_hand() {
    simulate(async |rt| {
        let (mut world, began) = on_trial(&rt, two(), |_| Ends(FOREVER)).await;
        world.run_until(began + 10, 1).await;

        world.endpoints.replace([0, 1, 2]).unwrap();
        let primary = world.endpoints.handles().remove(0);
        primary.eject();
        world.run_until(began + 20, 1).await;
        primary.restore();

        world.run_until(began + 2 * LIMIT, 1).await;
        assert_eq!(returned_after(&world, began), LIMIT);
    });
}

#[test]
fn an_endpoint_that_is_added_later_has_the_setting() {
    simulate(async |rt| {
        let endpoints = Endpoints::in_order([1]).probe_streams_for(seconds(LIMIT));
        let mut world = World::new(&rt, endpoints, primary_breaks);
        world.endpoints.replace([0, 1]).unwrap();
        world.run_until(3_600, 5).await;
        assert!(world.broken() < 72, "{} broke", world.broken());
    });
}
