//! The limits of each endpoint.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use mtaio::limit::{AcquireError, ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Cost, EndpointsBuilder, Hedge, Policy, PolicyError, Retry};
use mtaio::{Retryable, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, ms, survives};

use super::{DOWN, Mode, Servers, UP, failures, retrying, throttles};

/// One call per `period` for each server.
fn paced(servers: &Servers, period: Duration) -> EndpointsBuilder<usize> {
    servers.builder().configure(move |_, endpoint| {
        let rate = RateLimiter::new(endpoint.runtime(), Rate::new(1, period)?, 1)?;
        Ok(endpoint.rate_limit(&rate))
    })
}

/// Too slow to refill during a test.
fn bucket(rt: &Sim, burst: u32) -> RateLimiter {
    RateLimiter::new(rt, Rate::new(1, Duration::from_hours(24)).unwrap(), burst).unwrap()
}

#[test]
fn a_call_spills_over_if_the_wait_is_too_long_and_otherwise_waits_for_its_first_choice() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[UP, UP]);
        let endpoints = paced(&servers, ms(600)).build(&rt).unwrap();
        let policy = Policy::builder(&rt).build().unwrap();
        join_all((0..5).map(|_| servers.call_once(&endpoints, &policy))).await;
        let mut log = servers.log();
        log.sort_unstable();
        assert_eq!(log, [(0, 0), (0, 600), (0, 1_200), (1, 0), (1, 600)]);
    });
}

#[test]
fn waiting_for_a_limit_is_not_a_failure_of_the_endpoint() {
    Sim::run(0, |rt| async move {
        // The policy's timeout leaves the second call 100 ms after its wait, so it moves on.
        let servers = Servers::new(&rt, &[Mode::Up(200), UP]);
        let (endpoints, policy) = (paced(&servers, ms(900)).build(&rt).unwrap(), retrying(&rt));
        let replies = join_all((0..2).map(|_| servers.call(&endpoints, &policy))).await;
        assert_eq!((replies, failures(&endpoints)), (vec![Ok(0), Ok(1)], vec![0, 0]));

        // The endpoints' own timeout starts after the wait.
        let endpoints = paced(&servers, ms(900)).timeout(ms(300)).build(&rt).unwrap();
        let policy = Policy::builder(&rt).build().unwrap();
        let replies = join_all((0..2).map(|_| servers.call(&endpoints, &policy))).await;
        assert_eq!(replies, [Ok(0), Ok(0)]);
        servers.set(0, Mode::Hangs);
        let error = servers.call(&endpoints, &policy).await.unwrap_err();
        assert_eq!((error.elapsed().unwrap().limit(), failures(&endpoints)), (ms(300), vec![1, 0]));
    });
}

#[test]
fn a_waiting_call_leaves_an_endpoint_that_is_paused_in_the_meantime() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[throttles(30_000), UP]);
        let (permits, rate) = (ConcurrencyLimiter::new(&rt, 1).unwrap(), bucket(&rt, 10));
        let (held, watched) = (permits.try_acquire_owned().unwrap(), rate.clone());
        let endpoints = servers.builder().configure(move |server, endpoint| match server {
            0 => Ok(endpoint.rate_limit(&rate).concurrency_limit(&permits)),
            _ => Ok(endpoint),
        });
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), retrying(&rt));
        let calls = join_all((0..2).map(|_| servers.call(&endpoints, &policy)));
        assert_eq!(futures::join!(calls, async { drop(held) }).0, [Ok(1), Ok(1)]);
        assert_eq!(servers.log(), [(0, 0), (1, 0), (1, 0)]);
        assert_eq!(watched.try_acquire().unwrap_err().retry_after(), Some(ms(30_000)));
    });
}

#[test]
fn a_cost_is_settled_with_the_endpoint_that_served_the_call() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[UP, DOWN, UP]);
        let tokens = [bucket(&rt, 100), bucket(&rt, 1_000), bucket(&rt, 1_000)];
        let limits = tokens.clone();
        let endpoints = servers.builder().configure(move |i, new| Ok(new.cost_limit(&limits[*i])));
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), retrying(&rt));
        let call = async |cost: &Cost| {
            let policy = policy.with_cost(cost);
            endpoints.run(&policy, async |server, _| servers.respond(*server).await).await
        };
        // The estimate is too large for the first endpoint.
        let cost = Cost::new(400).on_failure(7);
        assert_eq!(call(&cost).await, Ok(2));
        cost.settle(650);
        assert_eq!(tokens.each_ref().map(|tokens| tokens.stats().available), [100, 993, 350]);

        let error = call(&Cost::new(1_001)).await.unwrap_err();
        assert_matches!(error, PolicyError::Limited(AcquireError::Weight(_)));
    });
}

#[test]
fn an_attempt_that_exceeds_the_endpoints_timeout_pays_its_estimate() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Hangs, UP]);
        let tokens = [bucket(&rt, 1_000), bucket(&rt, 1_000)];
        let limits = tokens.clone();
        let endpoints = servers.builder().configure(move |i, new| Ok(new.cost_limit(&limits[*i])));
        let endpoints = endpoints.timeout(ms(50)).build(&rt).unwrap();

        let (policy, cost) = (retrying(&rt), Cost::new(400).on_failure(7));
        let policy = policy.with_cost(&cost);
        let reply = endpoints.run(&policy, async |server, _| servers.respond(*server).await).await;
        assert_eq!(reply, Ok(1));
        cost.settle(100);
        assert_eq!(tokens.map(|tokens| tokens.stats().available), [600, 900]);
    });
}

#[test]
fn a_cancelled_call_leaks_no_permit_and_no_reservation() {
    survives(|rt| async move {
        let servers = Servers::new(&rt, &[DOWN, Mode::Hangs, Mode::Up(5)]);
        let (tokens, permits) = (bucket(&rt, 1_000), ConcurrencyLimiter::new(&rt, 2).unwrap());
        let (limits, held) =
            ((tokens.clone(), permits.clone()), permits.try_acquire_many(2).unwrap());
        let endpoints = servers.builder().configure(move |_, endpoint| {
            Ok(endpoint.cost_limit(&limits.0).concurrency_limit(&limits.1))
        });
        let endpoints = endpoints.build(&rt).unwrap();
        let policy = Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap());
        let policy = policy.hedge(Hedge::after(ms(20)).unwrap()).build().unwrap();
        let (used, seen) = (endpoints.clone(), servers.clone());
        let worker = rt.spawn_named(WORKER, async move {
            let cost = Cost::new(400);
            let policy = policy.with_cost(&cost);
            let reply = used.run(&policy, async |server, _| servers.respond(*server).await).await;
            assert_eq!(reply, Ok(2));
            cost.settle(100);
        });
        rt.sleep(ms(5)).await;
        drop(held);
        let is_done = done_or_dropped(worker.await).is_some();
        // The first server's error is free.
        let paying = seen.log().iter().filter(|(server, _)| *server > 0).count() as u32;
        let refund = if is_done { 300 } else { 0 };
        assert_eq!(tokens.stats().available, 1_000 - 400 * paying + refund);
        assert_eq!(permits.stats().in_use, 0);
        assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.in_flight == 0));
    });
}
