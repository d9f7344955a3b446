//! Exactly which abandoned calls count.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use mtaio::policy::{BreakerState, CircuitBreaker};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Rng, ms, on_every_runtime};

use super::{LIMIT, secs};

async fn abandon(rt: &Sim, breaker: &CircuitBreaker, after: Duration) {
    let _call = breaker.try_begin().unwrap();
    rt.sleep(after).await;
}

/// Returns a breaker that a silence has just opened.
async fn opened(rt: &Sim) -> CircuitBreaker {
    let builder = CircuitBreaker::builder(rt).max_silence(LIMIT).listener(());
    let breaker = builder.window(1).probes(1).build().unwrap();
    // The first call only starts the clock, and idle time doesn't advance it.
    for wait in [60, 4, 5, 1] {
        rt.sleep(secs(60)).await;
        assert_eq!(breaker.state(), BreakerState::Closed);
        abandon(rt, &breaker, secs(wait)).await;
    }

    assert_eq!(breaker.state(), BreakerState::Open);
    breaker
}

#[test]
fn abandoned_probes_get_a_fifth_of_the_limit_after_each_opening() {
    Sim::run(0, |rt| async move {
        let breaker = opened(&rt).await;
        for _ in 0..2 {
            rt.sleep(secs(5)).await;
            for wait in [900, 900, 900, 1_000] {
                abandon(&rt, &breaker, ms(wait)).await;
                assert_eq!(breaker.state(), BreakerState::HalfOpen);
            }
            abandon(&rt, &breaker, secs(1)).await;
            assert_eq!(breaker.state(), BreakerState::Open);
        }

        rt.sleep(secs(5)).await;
        breaker.try_begin().unwrap().success();
        abandon(&rt, &breaker, LIMIT).await;
        assert_eq!(breaker.state(), BreakerState::Closed);
    });
}

#[test]
fn a_reset_ends_the_silence() {
    Sim::run(0, |rt| async move {
        let breaker = opened(&rt).await;
        breaker.reset();
        for state in [BreakerState::Closed, BreakerState::Open] {
            abandon(&rt, &breaker, LIMIT).await;
            assert_eq!(breaker.state(), state);
        }
    });
}

/// The model lists the seconds since the first abandonment in which an abandoned call was running.
/// The breaker matches it if calls end in the order in which they began, and never exceeds it.
#[test]
fn random_calls_count_only_after_callers_have_waited_for_the_limit() {
    let run = |seed| {
        Sim::run(seed, |rt| async move {
            let builder = CircuitBreaker::builder(&rt).window(1_000).min_calls(1_000);
            let breaker = builder.max_silence(LIMIT).build().unwrap();
            let is_ordered = seed % 2 == 0;
            let mut rng = Rng::new(seed);
            let mut running = Vec::new();
            let mut since = None;
            let mut waited = BTreeSet::new();

            for now in 0..300 {
                rt.sleep(secs(1)).await;
                if running.is_empty() || rng.below(5) < 2 {
                    running.push((now, breaker.try_begin().unwrap()));
                    continue;
                }

                let index = if is_ordered { 0 } else { rng.index(running.len()) };
                let (began, call) = running.remove(index);
                match rng.below(10) {
                    0 => {
                        call.success();
                        since = None;
                        waited.clear();
                    }
                    1 => call.failure(),
                    _ => {
                        let failures = breaker.stats().failures;
                        drop(call);
                        waited.extend(u64::max(began, *since.get_or_insert(now))..now);
                        let counts = breaker.stats().failures > failures;
                        if counts || is_ordered {
                            assert_eq!(counts, waited.len() >= 10, "seed {seed}, at {now} s");
                        }
                    }
                }
            }
        });
    };
    (0..100).for_each(run);
}

on_every_runtime!(seeds = 3; concurrent_tasks_open_the_breaker_and_a_probe_closes_it);

async fn concurrent_tasks_open_the_breaker_and_a_probe_closes_it<R: Runtime>(rt: R) {
    let builder = CircuitBreaker::builder(&rt).max_silence(ms(10)).open_for(ms(5)).probes(1);
    let breaker = builder.build().unwrap();
    let caller = |rt: R, breaker: CircuitBreaker| async move {
        for _ in 0..20 {
            let _ = timeout(&rt, ms(2), breaker.run(pending::<Result<(), ()>>())).await;
        }
    };
    let tasks = (0..4).map(|_| rt.spawn(caller(rt.clone(), breaker.clone())));
    join_all(tasks).await.into_iter().for_each(Result::unwrap);
    assert!(breaker.stats().opened > 0);

    while breaker.stats().is_rejecting {
        rt.sleep(ms(5)).await;
    }
    breaker.try_begin().unwrap().success();
    assert_eq!(breaker.state(), BreakerState::Closed);
}
