//! Where the attempts of a call go, and when.

use std::assert_matches;

use futures::future::join_all;
use mtaio::limit::{AcquireError, Rate, RateLimiter};
use mtaio::policy::{
    Endpoints, GaveUp, Hedge, OnlyRetryable, Policy, PolicyError, PolicySettings, Retry,
    RetryBudget,
};
use mtaio::time::Deadline;
use mtaio::{ConfigError, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

use super::{Calls, DOWN, Fault, Mode, Servers, UP, failures, retrying, throttles};

on_every_runtime!(seeds = 5; concurrent_calls_all_reach_the_endpoint_that_is_up);

async fn concurrent_calls_all_reach_the_endpoint_that_is_up<R: Runtime>(rt: R) {
    let servers = Servers::new(&rt, &[DOWN, throttles(60_000), Mode::Up(1)]);
    let endpoints = Endpoints::least_busy(0..3).build(&rt).unwrap();
    let retry = Retry::builder().only_retryable().build().unwrap();
    let policy: Calls = Policy::builder(&rt).retry(retry).build().unwrap();
    let tasks = (0..50).map(|_| {
        let (servers, endpoints, policy) = (servers.clone(), endpoints.clone(), policy.clone());
        rt.spawn(async move { servers.call(&endpoints, &policy).await })
    });
    for reply in join_all(tasks).await {
        assert_eq!(reply.unwrap(), Ok(2));
    }
    assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.in_flight == 0));
}

#[test]
fn a_retry_backs_off_only_when_no_fresh_endpoint_is_left() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, Mode::Hangs, DOWN]);
        let error = servers.call(&servers.endpoints(), &retrying(&rt)).await.unwrap_err();
        assert_eq!((error.attempts(), error.failed()), (4, Some(&Fault::Down)));
        assert_eq!(servers.log(), [(0, 0), (1, 0), (2, 1_000), (0, 1_100)]);
    });
}

#[test]
fn an_error_of_the_caller_neither_moves_on_nor_ejects() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Fails(Fault::BadRequest), UP]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        for _ in 0..20 {
            let reply = servers.call(&endpoints, &policy).await;
            assert_eq!(reply, Err(PolicyError::Failed(Fault::BadRequest)));
        }
        assert_eq!((servers.asked(), failures(&endpoints)), (vec![0; 20], vec![0, 0]));
    });
}

#[test]
fn a_hedge_goes_to_another_endpoint_and_only_an_overtaken_attempt_counts() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(60), Mode::Up(20)]);
        let endpoints = servers.endpoints();
        let policy = Policy::builder(&rt).hedge(Hedge::after(ms(50)).unwrap()).build();
        let policy = policy.unwrap();
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        assert_eq!((servers.log(), failures(&endpoints)), (vec![(0, 0), (1, 50)], vec![0, 0]));

        servers.set(0, Mode::Up(500));
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
        assert_eq!((servers.asked(), failures(&endpoints)), (vec![0, 1], vec![1, 0]));
        let call = async |server: std::sync::Arc<usize>, _| servers.respond(*server).await;
        assert_eq!(endpoints.run_unhedged(&policy, call).await, Ok(0));
        assert_eq!(servers.asked(), [0]);
    });
}

#[test]
fn a_call_that_is_not_idempotent_moves_on_only_if_it_was_never_sent() {
    Sim::run(0, |rt| async move {
        let refused = Mode::Fails(Fault::Refused);
        for (modes, asked) in [
            ([DOWN, UP, UP], &[0][..]),
            ([Mode::Hangs, UP, UP], &[0]),
            ([throttles(10), UP, UP], &[0]),
            ([refused, DOWN, UP], &[0, 1]),
            ([refused, refused, UP], &[0, 1, 2]),
            ([refused; 3], &[0, 1, 2]),
        ] {
            let servers = Servers::new(&rt, &modes);
            let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
            let is_unsent = |fault: &Fault| *fault == Fault::Refused;
            let call = endpoints.run_once_with(&policy, is_unsent, async |server, _| {
                servers.respond(*server).await
            });
            assert_eq!(call.await.is_ok(), modes == [refused, refused, UP]);
            assert_eq!(servers.asked(), asked, "{modes:?}");
        }
        let servers = Servers::new(&rt, &[refused, UP]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        for call in 0..8 {
            assert_eq!(servers.call_once(&endpoints, &policy).await.is_ok(), call >= 5);
        }
        assert_eq!(servers.asked(), [0, 0, 0, 0, 0, 1, 1, 1]);
    });
}

#[test]
fn retry_after_pauses_the_endpoint_for_all_callers_but_delays_none() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[throttles(3_600_000), UP]);
        let endpoints = servers.builder().max_pause(ms(30_000)).build(&rt).unwrap();
        let policy = retrying(&rt);
        for wait in [29_999, 1, 0] {
            servers.call(&endpoints, &policy).await.unwrap();
            servers.set(0, UP);
            rt.sleep(ms(wait)).await;
        }
        assert_eq!(servers.log(), [(0, 0), (1, 0), (1, 29_999), (0, 30_000)]);
        assert_eq!(failures(&endpoints), [0, 0]);
    });
}

#[test]
fn throttling_without_a_delay_makes_an_endpoint_the_last_choice_for_a_second() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Fails(Fault::Throttled(None)), UP]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        for _ in 0..3 {
            servers.call(&endpoints, &policy).await.unwrap();
            rt.sleep(ms(500)).await;
        }
        assert_eq!(servers.log(), [(0, 0), (1, 0), (1, 500), (0, 1_000), (1, 1_000)]);
    });
}

#[test]
fn if_all_are_paused_a_call_waits_for_the_first_unless_that_is_too_late() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[throttles(3_600_000), throttles(700)]);
        let (endpoints, policy) = (servers.endpoints(), retrying(&rt));
        servers.call(&endpoints, &policy).await.unwrap_err();
        assert_eq!(servers.log(), [(0, 0), (1, 0), (1, 700), (1, 1_400)]);

        let hurried =
            Deadline::after(&rt, ms(600)).run(&rt, servers.call_once(&endpoints, &policy));
        let limited = AcquireError::Limited { retry_after: Some(ms(700)) };
        assert_eq!(hurried.await, Ok(Err(PolicyError::Limited(limited))));
        servers.set(1, UP);
        assert_eq!(servers.call_once(&endpoints, &policy).await, Ok(1));
        assert_eq!(servers.log(), [(1, 2_100)]);

        // The cap on the delay doesn't make a call retry earlier than the server asked.
        let error = servers.call(&Endpoints::in_order([0]).build(&rt).unwrap(), &policy).await;
        assert_matches!(error, Err(PolicyError::Exhausted(e)) if e.reason == GaveUp::RetryAfter);
    });
}

#[test]
fn a_second_failover_is_charged_to_the_retry_budget() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, DOWN, UP]);
        let budget = RetryBudget::builder(0.5).build().unwrap();
        let retry = Retry::builder().budget(&budget).any_error().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).build().unwrap();
        let endpoints = servers.endpoints();
        for call in 0..4 {
            assert_eq!(servers.call(&endpoints, &policy).await.is_ok(), call % 2 == 1);
        }
    });
}

#[test]
fn a_rejection_by_the_policys_own_limiter_is_retried_with_a_backoff() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[UP, UP]);
        let rate = RateLimiter::new(&rt, Rate::per_second(10).unwrap(), 1).unwrap();
        let rate = rate.max_wait(ms(10)).unwrap();
        rate.try_acquire().unwrap();
        let retry = Retry::constant(ms(300)).any_error().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).rate_limit(&rate).timeout(ms(10));
        servers.call(&servers.endpoints(), &policy.build().unwrap()).await.unwrap();
        assert_eq!(servers.log(), [(0, 300)]);
    });
}

#[test]
fn the_policys_breaker_does_not_open_while_calls_fail_over() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, DOWN, UP]);
        let policy = Policy::builder(&rt).settings(&PolicySettings::default(), OnlyRetryable);
        let (endpoints, policy) = (servers.endpoints(), policy.unwrap().build().unwrap());
        for _ in 0..20 {
            assert_eq!(servers.call(&endpoints, &policy).await, Ok(2));
        }
        assert_eq!(policy.breaker_stats().unwrap().opened, 0);
    });
}

#[test]
fn least_busy_spreads_the_load_and_avoids_a_slow_endpoint() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(10), Mode::Up(500), Mode::Up(10)]);
        let (endpoints, policy) = (Endpoints::least_busy(0..3).build(&rt).unwrap(), retrying(&rt));
        join_all((0..12).map(async |_| {
            for _ in 0..50 {
                servers.call(&endpoints, &policy).await.unwrap();
            }
        }))
        .await;
        let attempts: Vec<_> = endpoints.stats().endpoints.iter().map(|one| one.attempts).collect();
        assert!(attempts[0] > 240 && attempts[2] > 240 && attempts[1] < 30, "{attempts:?}");
    });
}

#[test]
fn endpoints_that_remain_in_a_new_list_keep_their_state() {
    Sim::run(0, |rt| async move {
        let servers = Servers::new(&rt, &[DOWN, Mode::Up(1), UP, UP]);
        let endpoints = Endpoints::in_order([0, 1]).configure(|server, endpoint| match server {
            3 => Err(ConfigError::new("server", "3", "0 to 2")),
            _ => Ok(endpoint.name("server")),
        });
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), retrying(&rt));
        for _ in 0..5 {
            servers.call(&endpoints, &policy).await.unwrap();
        }
        let before = endpoints.stats();
        assert!(endpoints.replace([2, 3]).is_err() && endpoints.stats() == before);

        // A call that is in flight at a removed endpoint retries with the new list.
        servers.set(1, Mode::Hangs);
        servers.log();
        let replace = async { endpoints.replace([0, 2]).unwrap() };
        assert_eq!(futures::join!(servers.call(&endpoints, &policy), replace).0, Ok(2));
        assert_eq!(servers.asked(), [1, 2]);
        let after = endpoints.stats().endpoints;
        assert!(after[0].is_ejected && after[0] == before.endpoints[0]);
        assert_eq!([&after[0].name, &after[1].name], ["server", "server #3"]);

        endpoints.replace_by_key([1], |server| *server > 0).unwrap();
        assert_eq!(endpoints.stats().endpoints, after[1..]);
        servers.set(1, UP);
        assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
    });
}
