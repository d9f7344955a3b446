//! Each rule of the setting, with a primary and a backup.

use mtaio::policy::BreakerSettings;
use mtaio_test::Rng;

use super::Reply::{Breaks, Ends, Hangs, Refuses, Rejects};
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
    while world.ejections() < 2 {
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
    let share = |endpoints, period| {
        simulate(async |rt| {
            let mut world = World::new(&rt, endpoints, primary_breaks);
            world.run_until(3_600, period).await;
            rt.sleep(seconds(LIMIT)).await;
            println!("{} of {} streams broke", world.broken(), world.calls().len());
            world.broken_share()
        })
    };
    assert!(share(Endpoints::in_order([0, 1]), 5) > 0.5, "the default should not have changed");
    assert!(share(two(), 5) < 0.1);
    assert!(share(two(), 1) < 0.06);
}

/// Makes a call every two seconds for an hour. Each client `reads_for` a time that depends on its
/// number.
async fn assert_few_streams_break(mut world: World, reads_for: fn(u32) -> u64) {
    for number in 0..1_800 {
        world.call(reads_for(number));
        world.rt.sleep(seconds(2)).await;
    }
    assert!(world.broken_share() < 0.15, "{} streams broke", world.broken());
}

#[test]
fn few_streams_break_with_max_silence() {
    simulate(async |rt| {
        let world = World::new(&rt, two().max_silence(seconds(10)), primary_breaks);
        assert_few_streams_break(world, |_| FOREVER).await;
    });
}

#[test]
fn few_streams_break_with_a_large_window_and_several_probes() {
    simulate(async |rt| {
        let world = World::new(&rt, two().breaker(BreakerSettings::default()), primary_breaks);
        assert_few_streams_break(world, |_| FOREVER).await;
    });
}

#[test]
fn few_streams_break_if_some_clients_disconnect() {
    simulate(async |rt| {
        let world = World::new(&rt, two(), primary_breaks);
        assert_few_streams_break(world, |number| if number % 5 == 0 { 10 } else { FOREVER }).await;
    });
}

#[test]
fn few_streams_break_if_the_first_item_takes_longer_than_the_first_ejections() {
    simulate(async |rt| {
        let mut world = World::new(&rt, two(), primary_breaks);
        world.latency = 12;
        assert_few_streams_break(world, |_| FOREVER).await;
    });
}

#[test]
fn few_streams_break_if_the_first_item_takes_longer_than_a_hedge_waits() {
    simulate(async |rt| {
        let mut world = World::new(&rt, two(), primary_breaks);
        world.latency = 12;
        world.hedge();
        assert_few_streams_break(world, |_| FOREVER).await;
    });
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
                    assert!(world.ejections() > 0);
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
#[ignore = "slow"]
fn an_endpoint_with_ordinary_errors_returns_within_three_times_the_limit() {
    for seed in 0..20 {
        simulate(async |rt| {
            // Its replies are now short, and it refuses 2% of the calls.
            let mut rng = Rng::new(seed);
            let replies =
                (0..=3 * LIMIT).map(|_| if rng.below(50) == 0 { Refuses } else { Ends(2) });
            let replies = Vec::from_iter(replies);
            let (mut world, began) = on_trial(&rt, two(), move |at| replies[at as usize]).await;

            // During a trial, the primary gets only one of these streams at a time.
            while !world.served_by(0).ends_with(&[world.now() - 2, world.now() - 1]) {
                assert!(world.now() - began <= 3 * LIMIT, "seed {seed}: it should have returned");
                world.run_until(world.now() + 1, 1).await;
            }
            println!("seed {seed}: it returned after {} s", world.now() - began);
        });
    }
}

#[test]
fn time_out_of_service_does_not_count_as_time_on_trial() {
    const OUTAGE: u64 = 2 * LIMIT;
    simulate(async |rt| {
        let later = |since| if since < OUTAGE { Refuses } else { Ends(9) };
        let (mut world, began) = on_trial(&rt, two(), later).await;
        world.run_until(began + OUTAGE + 2 * LIMIT, 1).await;

        let first_probe = world.served_by(0).into_iter().find(|at| *at >= began).unwrap();
        assert_eq!(returned_after(&world, first_probe), LIMIT + 10);
    });
}

#[test]
fn a_broken_probe_starts_the_time_on_trial_again() {
    simulate(async |rt| {
        let later = |since| if since == 100 { Breaks(20) } else { Ends(9) };
        let (mut world, began) = on_trial(&rt, two(), later).await;
        world.run_until(began + 3 * LIMIT, 1).await;

        let next_probe = world.served_by(0).into_iter().find(|at| *at > began + 100).unwrap();
        assert_eq!(returned_after(&world, next_probe), LIMIT + 10);
    });
}

#[test]
fn an_ordinary_probe_whose_stream_breaks_makes_the_next_probe_last() {
    simulate(async |rt| {
        let mut world = World::new(&rt, two(), primary_breaks);
        world.run_until(5, 1).await;
        rt.sleep(seconds(90)).await;
        assert_eq!(world.ejections(), 1);

        // This probe restores the primary at its first item, and then breaks.
        world.call(FOREVER);
        rt.sleep(seconds(90)).await;
        assert_eq!(world.ejections(), 2);

        let began = world.now();
        world.run_until(began + 10, 1).await;
        assert_eq!(world.served_by(1), Vec::from_iter(began + 1..began + 10));
    });
}

#[test]
fn a_probe_that_is_slow_to_start_fails_at_its_first_item() {
    for (latency, ejections) in [(2, 2), (4, 3)] {
        simulate(async |rt| {
            let slow_after = Some(seconds(3));
            let breaker =
                BreakerSettings { window: 5, probes: 1, slow_after, ..Default::default() };
            let (mut world, _) = on_trial(&rt, two().breaker(breaker), |_| Ends(100)).await;

            world.latency = latency;
            world.call(FOREVER);
            rt.sleep(seconds(latency + 1)).await;
            assert_eq!(world.ejections(), ejections, "with a first item after {latency} s");
        });
    }
}

#[test]
fn the_first_item_of_a_long_probe_ends_the_silence() {
    for (third_reply, ejections) in [(Hangs, 3), (Ends(1), 2)] {
        simulate(async |rt| {
            // The first abandoned probe starts the silence, and two more exceed its limit.
            let endpoints = two().max_silence(seconds(PATIENCE + 10));
            let (mut world, _) = on_trial(&rt, endpoints, |_| Hangs).await;
            for reply in [Hangs, Hangs, third_reply, Hangs] {
                if world.ejections() == 2 {
                    world.plan = Arc::new(move |_, _| reply);
                    world.call(FOREVER);
                    rt.sleep(seconds(PATIENCE + 1)).await;
                }
            }
            assert_eq!(world.ejections(), ejections, "{third_reply:?}");
        });
    }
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
        assert!(world.broken_share() < 0.1, "{} broke", world.broken());
    });
}
