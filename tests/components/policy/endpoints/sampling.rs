//! `least_busy` scans a list of up to 16 endpoints, and samples a longer one.

use std::future::pending;

use futures::future::join_all;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{BreakerSettings, Endpoints, EndpointsBuilder, Policy, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, scaled};

use super::{Calls, Fault, Mode, Servers, UP, retrying, throttles};

/// Endpoints that are never ejected, with a concurrency limit if `permits` is set.
fn least_busy(count: usize, permits: Option<u32>) -> EndpointsBuilder<usize> {
    let breaker =
        BreakerSettings { window: 1_000, min_calls: Some(1_000), ..BreakerSettings::default() };
    Endpoints::least_busy(0..count).breaker(breaker).configure(move |_, endpoint| {
        let Some(permits) = permits else { return Ok(endpoint) };
        let limiter = ConcurrencyLimiter::new(endpoint.runtime(), permits)?;
        Ok(endpoint.concurrency_limit(&limiter))
    })
}

fn plain(rt: &impl Runtime) -> Calls {
    Policy::builder(rt).build().unwrap()
}

/// Starts `calls` that stay in flight until the result is dropped.
async fn occupy(endpoints: &Endpoints<usize>, policy: &Calls, calls: usize) -> impl Sized {
    let call = |_| Box::pin(endpoints.run(policy, async |_, _| pending::<Result<(), _>>().await));
    let mut calls = Vec::from_iter((0..calls).map(call));
    for call in &mut calls {
        assert!(futures::poll!(call).is_pending());
    }
    calls
}

/// The load and the position of each endpoint that isn't paused, in ascending order.
fn ranking(endpoints: &Endpoints<usize>) -> Vec<(u64, usize)> {
    let stats = endpoints.stats().endpoints.into_iter().enumerate();
    let unpaused = stats.filter(|(_, stats)| stats.paused_for.is_none());
    let mut ranking = Vec::from_iter(unpaused.map(|(index, stats)| (stats.in_flight, index)));
    ranking.sort_unstable();
    ranking
}

async fn check_probabilities(rt: Sim, count: usize, paused: usize, permits: Option<u32>) {
    let endpoints = least_busy(count, permits).build(&rt).unwrap();
    let policy = retrying(&rt);
    let untimed = plain(&rt);
    for _ in 0..paused {
        let call = endpoints
            .run_once(&policy, async |_, _| Err::<(), _>(Fault::Throttled(Some(ms(1_000)))));
        call.await.unwrap_err();
    }
    let _busy = occupy(&endpoints, &untimed, count + 2).await;
    let ranking = ranking(&endpoints);
    assert_eq!(ranking.len(), count - paused);
    assert!(ranking[0].0 < ranking[ranking.len() - 1].0, "the loads should differ");

    let calls = scaled(15_000) as f64;
    let mut picks = vec![0.0; count];
    for _ in 0..calls as u64 {
        picks[endpoints.run(&untimed, async |server, _| Ok(*server)).await.unwrap()] += 1.0;
    }

    // An endpoint wins both orders of a pair with a busier one, and one order of a tie.
    let mut chances = vec![0.0; count];
    for &(load, index) in &ranking {
        let busier = ranking.iter().filter(|other| other.0 > load).count();
        let tied = ranking.iter().filter(|other| other.0 == load).count() - 1;
        chances[index] = (2 * busier + tied) as f64 / (ranking.len() * (ranking.len() - 1)) as f64;
    }
    for (picked, chance) in picks.iter().zip(&chances) {
        let deviation = (calls * chance * (1.0 - chance)).sqrt();
        let error = (picked - calls * chance).abs();
        assert!(error <= 5.0 * deviation, "{picks:?} should match {chances:?}");
    }
}

#[test]
fn more_than_16_endpoints_are_picked_with_the_probabilities_of_two_random_choices() {
    // With 17 paused, sampling often gives up and leaves the choice to a scan.
    for (count, paused, permits) in [(17, 0, None), (20, 8, Some(1_000)), (20, 17, None)] {
        Sim::run(0, |rt| check_probabilities(rt, count, paused, permits));
    }
}

#[test]
fn retries_find_the_only_working_endpoint_of_a_long_list_without_trying_one_twice() {
    for seed in 0..scaled(25) {
        Sim::run(seed, |rt| async move {
            let servers = Servers::new(&rt, &[throttles(1_000); 40]);
            servers.set(seed as usize, UP);
            let endpoints = least_busy(40, (seed % 2 == 0).then_some(1)).build(&rt).unwrap();
            let retry = Retry::constant(ms(100)).max_attempts(40).any_error().build().unwrap();
            let policy = Policy::builder(&rt).retry(retry).build().unwrap();

            assert_eq!(servers.call(&endpoints, &policy).await, Ok(seed as usize));
            let mut asked = servers.asked();
            asked.sort_unstable();
            assert!(asked.is_sorted_by(|one, next| one < next), "{asked:?}");
        });
    }
}

#[test]
fn a_long_list_serves_more_calls_than_it_has_permits_and_leaks_none_when_some_are_cancelled() {
    for seed in 0..scaled(25) {
        Sim::run(seed, |rt| async move {
            let servers = Servers::new(&rt, &[Mode::Up(100); 20]);
            let endpoints = least_busy(20, Some(1)).max_wait(ms(10)).build(&rt).unwrap();
            let policy = plain(&rt);
            let call = async |number: usize| {
                let mut call = Box::pin(servers.call(&endpoints, &policy));
                // Every other call is dropped after one to three polls.
                if number % 2 == 1 {
                    for _ in 0..=number % 3 {
                        assert!(futures::poll!(&mut call).is_pending());
                        rt.yield_now().await;
                    }
                } else {
                    call.await.unwrap();
                }
            };
            join_all((0..120).map(call)).await;

            assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.in_flight == 0));
            let last = servers.log().into_iter().map(|(_, at)| at).max().unwrap();
            assert!(last < 500, "60 calls of 100 ms should share 20 permits, but took {last} ms");
        });
    }
}

/// When the last call of a burst is sent, in milliseconds, if every fourth endpoint is stuck.
async fn last_start_of_a_burst(rt: Sim, count: usize) -> u128 {
    let mode = |server| Mode::Up(if server % 4 == 3 { 60_000 } else { 100 });
    let servers = Servers::new(&rt, &Vec::from_iter((0..count).map(mode)));
    let endpoints = least_busy(count, Some(2)).build(&rt).unwrap();
    let policy = plain(&rt);

    let replies = join_all((0..count * 20).map(|_| servers.call(&endpoints, &policy))).await;
    assert!(replies.iter().all(Result::is_ok));
    servers.log().into_iter().map(|(_, at)| at).max().unwrap()
}

/// If its calls ranked the endpoints after they had all arrived, they would spill over to the same one.
#[test]
#[ignore = "slow"]
fn a_burst_spills_over_as_quickly_in_a_long_list_as_in_a_short_one() {
    let total = |count| -> u128 {
        (0..8).map(|seed| Sim::run(seed, |rt| last_start_of_a_burst(rt, count))).sum()
    };
    let (short, long) = (total(16), total(17));
    assert!(long <= short * 5 / 4, "{long} ms should be close to {short} ms");
}

#[test]
fn a_burst_that_waits_for_rate_limits_is_served_in_order() {
    for count in [16, 17] {
        Sim::run(0, |rt| async move {
            let endpoints = Endpoints::in_order(0..count).configure(|_, endpoint| {
                let rate = RateLimiter::new(endpoint.runtime(), Rate::per_minute(1)?, 1)?;
                rate.try_acquire().unwrap();
                Ok(endpoint.rate_limit(&rate))
            });
            let (endpoints, policy) = (endpoints.build(&rt).unwrap(), plain(&rt));

            let call = async |_| {
                endpoints.run(&policy, async |server, _| Ok(*server)).await.unwrap();
                rt.now()
            };
            let times = join_all((0..25).map(call)).await;
            assert!(times.is_sorted(), "{count} endpoints: {times:?}");
        });
    }
}
