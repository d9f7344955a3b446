//! Endpoints with limits reach their first choice by another path, which must not change it.

use futures_util::future::join_all;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Endpoints, EndpointsBuilder};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{first_seeds, ms};

use super::{DOWN, Fault, Mode, Servers, UP, retrying, throttles};

const CALLERS: usize = 12;
const CALLS: usize = 25;

/// Slow ones collect calls in flight. The others get ejected, paused and avoided.
const MODES: [Mode; 8] = [
    UP,
    Mode::Up(3),
    Mode::Up(40),
    Mode::Up(300),
    Mode::Hangs,
    DOWN,
    throttles(500),
    Mode::Fails(Fault::Throttled(None)),
];

/// Returns each request's server and time, while the servers change their modes at random.
fn requests(seed: u64, count: usize, builder: EndpointsBuilder<usize>) -> Vec<(usize, u128)> {
    Sim::run(seed, |rt| async move {
        let servers = Servers::new(&rt, &vec![Mode::Up(20); count]);
        let endpoints = builder.build(&rt).unwrap();
        let policy = retrying(&rt);
        let draw = |below: usize| rt.entropy() as usize % below;

        let caller = async |_| {
            for _ in 0..CALLS {
                if draw(8) == 0 {
                    servers.set(draw(count), MODES[draw(MODES.len())]);
                }
                let _ = servers.call(&endpoints, &policy).await;
                rt.sleep(ms(draw(100) as u64)).await;
            }
        };
        join_all((0..CALLERS).map(caller)).await;
        servers.log()
    })
}

/// Creates the limiters in either case, because that draws from the runtime's entropy.
fn limit_if(is_limited: bool, builder: EndpointsBuilder<usize>) -> EndpointsBuilder<usize> {
    builder.configure(move |_, endpoint| {
        let limiter = ConcurrencyLimiter::new(endpoint.runtime(), 1_000)?;
        Ok(if is_limited { endpoint.concurrency_limit(&limiter) } else { endpoint })
    })
}

fn check(order: fn(usize) -> EndpointsBuilder<usize>) {
    for count in [1, 2, 3, 8, 40] {
        for seed in first_seeds(4) {
            let expected = requests(seed, count, limit_if(true, order(count)));
            let actual = requests(seed, count, limit_if(false, order(count)));

            assert!(expected.len() >= CALLERS * CALLS / 2, "most calls should reach a server");
            assert_eq!(actual, expected, "{count} endpoints, seed {seed}");
        }
    }
}

#[test]
fn a_limit_that_is_never_reached_does_not_change_the_least_busy_endpoint() {
    check(|count| Endpoints::least_busy(0..count));
}

#[test]
fn a_limit_that_is_never_reached_does_not_change_the_first_listed_endpoint() {
    check(|count| Endpoints::in_order(0..count));
}
