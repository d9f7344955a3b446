//! Random stages around calls with random results, with callers that are dropped at every await:
//!
//! - Each call returns the result of one of its attempts.
//! - The number of attempts is bounded, and one call in four is made with `run_once`.
//! - Nothing runs on after the result, and all permits, places and probes are returned.

use std::sync::{Arc, Mutex};

use mtaio::limit::{AcquireError, ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, CircuitBreaker, Fallback, Hedge, Policy, PolicyError, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Census, WORKER, done_or_dropped, ms, survives};

const ATTEMPTS: u32 = 3;
const HEDGES: u32 = 2;
const FALLBACK: u64 = u64::MAX;

/// The components that all callers share.
#[derive(Clone)]
struct Shared {
    breaker: CircuitBreaker,
    permits: ConcurrencyLimiter,
    rate: RateLimiter,
}

impl Shared {
    fn new(rt: &Sim) -> Self {
        let breaker = CircuitBreaker::builder(rt).window(4).min_calls(3).open_for(ms(20)).probes(1);
        Self {
            breaker: breaker.build().unwrap(),
            permits: ConcurrencyLimiter::new(rt, 2).unwrap().max_waiting(2),
            rate: RateLimiter::new(rt, Rate::per_second(500).unwrap(), 2).unwrap(),
        }
    }
}

/// The results that a policy may have.
#[derive(Clone, Copy, Default)]
struct Shape {
    attempts: u32,
    calls: u32,
    times_out: bool,
    limits: bool,
    opens: bool,
    falls_back: bool,
}

fn below(rt: &Sim, n: u64) -> u64 {
    ((u128::from(rt.entropy()) * u128::from(n)) >> 64) as u64
}

/// A random policy with a valid order of stages.
fn any_policy(rt: &Sim, shared: &Shared) -> (Policy<u64>, Shape) {
    let retry = || Retry::constant(ms(2)).max_attempts(ATTEMPTS).any_error().build().unwrap();
    let hedge = || Hedge::after(ms(4)).unwrap().max_calls(HEDGES).unwrap();
    let Shared { breaker, permits, rate } = shared;
    let new = || Policy::builder(rt);
    let one = Shape { attempts: 1, calls: 1, ..Shape::default() };
    let many = Shape { attempts: ATTEMPTS, ..one };
    match below(rt, 8) {
        0 => (
            new()
                .deadline(ms(40))
                .retry(retry())
                .hedge(hedge())
                .breaker_with(breaker, |_: &u64| true)
                .concurrency_limit(permits)
                .rate_limit(rate)
                .timeout(ms(9))
                .build()
                .unwrap(),
            Shape {
                calls: HEDGES,
                falls_back: true,
                times_out: true,
                limits: true,
                opens: true,
                ..many
            },
        ),
        1 => (
            new()
                .deadline(ms(30))
                .retry(retry())
                .concurrency_limit(permits)
                .breaker_with(breaker, |_: &u64| true)
                .build()
                .unwrap(),
            Shape { times_out: true, limits: true, opens: true, ..many },
        ),
        2 => (
            new()
                .concurrency_limit(permits)
                .rate_limit(rate)
                .retry(retry())
                .timeout(ms(6))
                .build()
                .unwrap(),
            Shape { times_out: true, limits: true, ..many },
        ),
        3 => (
            new()
                .deadline(ms(12))
                .breaker_with(breaker, |_: &u64| true)
                .concurrency_limit(permits)
                .timeout(ms(7))
                .build()
                .unwrap(),
            Shape { times_out: true, limits: true, opens: true, ..one },
        ),
        4 => (
            new()
                .deadline(ms(15))
                .hedge(hedge())
                .rate_limit(rate)
                .concurrency_limit(permits)
                .build()
                .unwrap(),
            Shape { calls: HEDGES, times_out: true, limits: true, ..one },
        ),
        5 => {
            (new().retry(retry()).hedge(hedge()).build().unwrap(), Shape { calls: HEDGES, ..many })
        }
        6 => (
            new().breaker_with(breaker, |_: &u64| true).build().unwrap(),
            Shape { opens: true, falls_back: true, ..one },
        ),
        _ => (new().rate_limit(rate).build().unwrap(), Shape { limits: true, ..one }),
    }
}

/// Makes a call, and checks its result against those of its attempts.
async fn one_call(rt: Sim, policy: Policy<u64>, shape: Shape, census: Census) {
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let attempts = Arc::new(Mutex::new(Vec::<u32>::new()));
    let own = Census::default();
    let (clock, log, begun, alive) =
        (rt.clone(), Arc::clone(&outcomes), Arc::clone(&attempts), own.clone());
    let call = async move |attempt: Attempt| {
        let _alive = (census.enter(), alive.enter());
        begun.lock().unwrap().push(attempt.number());
        let number = clock.entropy() >> 1;
        match below(&clock, 4) {
            0 => {}
            1 => clock.yield_now().await,
            _ => clock.sleep(ms(below(&clock, 14))).await,
        }
        let outcome = if number % 3 == 0 { Err(number) } else { Ok(number) };
        log.lock().unwrap().push(outcome);
        outcome
    };
    let is_only = below(&rt, 4) == 0;
    let shape = if is_only { Shape { attempts: 1, calls: 1, ..shape } } else { shape };
    let run = async { if is_only { policy.run_once(call).await } else { policy.run(call).await } };
    let answer =
        if shape.falls_back { Fallback::value(FALLBACK).run(run).await } else { run.await };

    assert_eq!(own.now(), 0, "an attempt outlived its call");
    let (outcomes, attempts) = (outcomes.lock().unwrap(), attempts.lock().unwrap());
    assert!(attempts.len() <= (shape.attempts * shape.calls) as usize, "{attempts:?}");
    assert!(attempts.iter().all(|attempt| (1..=shape.attempts).contains(attempt)), "{attempts:?}");
    if shape.calls == 1 {
        assert!(attempts.is_sorted_by(|one, next| one < next), "{attempts:?}");
    }
    match answer {
        Ok(value) => assert!(
            shape.falls_back || outcomes.contains(&Ok(value)),
            "no attempt returned {value}: {outcomes:?}"
        ),
        Err(error) => {
            assert!(error.attempts() <= shape.attempts);
            match error.last() {
                PolicyError::Failed(number) => assert!(outcomes.contains(&Err(*number))),
                PolicyError::Elapsed(_) => assert!(shape.times_out),
                PolicyError::Limited(AcquireError::Elapsed(_)) => assert!(shape.times_out),
                PolicyError::Limited(_) => assert!(shape.limits),
                PolicyError::Open(_) => assert!(shape.opens),
                other => panic!("{other}"),
            }
        }
    }
}

#[test]
fn every_call_has_one_outcome_and_all_that_was_held_is_returned() {
    survives(|rt| async move {
        let shared = Shared::new(&rt);
        let census = Census::default();
        let callers: Vec<_> = (0..5_u64)
            .map(|number| {
                let name = if number < 2 { WORKER } else { "other" };
                let (clock, shared, census) = (rt.clone(), shared.clone(), census.clone());
                rt.spawn_named(name, async move {
                    let (policy, shape) = any_policy(&clock, &shared);
                    for _ in 0..2 {
                        let (clock, policy) = (clock.clone(), policy.clone());
                        one_call(clock, policy, shape, census.clone()).await;
                    }
                })
            })
            .collect();
        for caller in callers {
            done_or_dropped(caller.await);
        }
        assert_eq!(census.now(), 0);
        let permits = shared.permits.stats();
        assert_eq!((permits.in_use, permits.waiting), (0, 0), "{permits:?}");
        assert!(shared.permits.try_acquire_many(2).is_ok());
        assert_eq!(shared.rate.stats().waiting, 0);

        // In any state, the breaker closes after its time and a good call.
        rt.sleep(ms(25)).await;
        let policy = Policy::builder(&rt).breaker(&shared.breaker).build().unwrap();
        assert_eq!(policy.run(async |_| Ok::<_, ()>(1)).await, Ok(1));
    });
}
