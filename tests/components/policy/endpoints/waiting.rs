//! Calls that wait for the limits of several endpoints.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use mtaio::limit::{AcquireError, ConcurrencyLimiter, Metered, Rate, RateLimiter};
use mtaio::policy::{BreakerSettings, Endpoints, EndpointsBuilder, Policy, PolicyError, Retry};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, WORKER, done_or_dropped, in_virtual_time, is_soak, ms, survives};

use super::{Calls, DOWN, Fault, Mode, Reply, Servers, UP, throttles};

const MINUTE: u64 = 60_000;

/// `calls` per minute for each server, in one burst.
fn per_minute(builder: EndpointsBuilder<usize>, calls: u32) -> EndpointsBuilder<usize> {
    builder.configure(move |_, endpoint| {
        let rate = RateLimiter::new(endpoint.runtime(), Rate::per_minute(calls)?, calls)?;
        Ok(endpoint.rate_limit(&rate))
    })
}

fn one_at_a_time(builder: EndpointsBuilder<usize>) -> EndpointsBuilder<usize> {
    builder.configure(|_, endpoint| {
        let permits = ConcurrencyLimiter::new(endpoint.runtime(), 1)?;
        Ok(endpoint.concurrency_limit(&permits))
    })
}

/// Three attempts within `deadline` milliseconds.
fn within(rt: &impl Runtime, deadline: u64) -> Calls {
    let retry = Retry::constant(ms(100)).only_retryable().build().unwrap();
    Policy::builder(rt).deadline(ms(deadline)).retry(retry).build().unwrap()
}

fn millis(rt: &Sim) -> u128 {
    (rt.now() - Instant::ZERO).as_millis()
}

fn shares(replies: &[Reply]) -> [usize; 3] {
    [0, 1, 2].map(|server| replies.iter().filter(|reply| **reply == Ok(server)).count())
}

/// Spawns `count` calls, 1 ms apart.
async fn spawn_calls(
    servers: &Servers,
    endpoints: &Endpoints<usize>,
    policy: &Calls,
    count: usize,
) -> Vec<Reply> {
    let mut calls = Vec::new();
    for _ in 0..count {
        let (servers, endpoints, policy) = (servers.clone(), endpoints.clone(), policy.clone());
        let rt = servers.rt.clone();
        calls.push(rt.spawn(async move { servers.call(&endpoints, &policy).await }));
        rt.sleep(ms(1)).await;
    }
    join_all(calls).await.into_iter().map(Result::unwrap).collect()
}

fn explore<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    Sim::explore(Explore::new().seeds(0..if is_soak() { 200 } else { 3 }), scenario);
}

#[test]
fn waiting_calls_use_every_key_in_fifo_order_and_are_rarely_woken() {
    explore(|rt| async move {
        let endpoints = per_minute(Endpoints::in_order(0..3), 10).build(&rt).unwrap();
        let (policy, polls) = (within(&rt, 60 * MINUTE), Arc::new(AtomicU32::new(0)));
        let (order, mut calls) = (Arc::new(Mutex::new(Vec::new())), Vec::new());
        for number in 0..300 {
            let (endpoints, policy) = (endpoints.clone(), policy.clone());
            let (order, polls) = (Arc::clone(&order), Arc::clone(&polls));
            calls.push(rt.spawn(async move {
                let mut call = pin!(endpoints.run(&policy, async |key, _| {
                    order.lock().unwrap().push(number);
                    Ok(*key)
                }));
                let counted = poll_fn(|cx| {
                    polls.fetch_add(1, Ordering::Relaxed);
                    call.as_mut().poll(cx)
                });
                counted.await
            }));
            rt.sleep(ms(1)).await;
        }
        let replies: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
        assert_eq!((shares(&replies), millis(&rt) / 1_000), ([100, 100, 100], 540));
        assert!(order.lock().unwrap().is_sorted());
        assert!(polls.load(Ordering::Relaxed) < 300 * 6, "{polls:?}");
    });
}

#[test]
fn a_deadline_rejects_only_the_calls_that_no_key_can_serve_in_time() {
    explore(|rt| async move {
        let servers = Servers::new(&rt, &[UP; 3]);
        let endpoints = per_minute(servers.builder(), 10).build(&rt).unwrap();
        let replies = spawn_calls(&servers, &endpoints, &within(&rt, MINUTE + 1_000), 100).await;
        // A call on standby takes up a place in a second queue, which can cost one call per key.
        let served: usize = shares(&replies).iter().sum();
        assert!((58..=60).contains(&served), "{served}");
        assert!(replies[..served].iter().all(Result::is_ok));
    });
}

#[test]
fn the_waiters_of_a_paused_or_ejected_key_move_to_the_others() {
    for mode in [throttles(10 * MINUTE), DOWN] {
        explore(|rt| async move {
            let servers = Servers::new(&rt, &[UP; 3]);
            let endpoints = per_minute(servers.builder(), 10).max_pause(ms(10 * MINUTE));
            let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, 5 * MINUTE));
            let fail = async {
                rt.sleep(ms(1_000)).await;
                servers.set(0, mode);
            };
            let replies = futures::join!(spawn_calls(&servers, &endpoints, &policy, 70), fail).0;
            assert_eq!((shares(&replies), millis(&rt) / 1_000), ([10, 30, 30], 120));
        });
    }
}

#[test]
fn a_call_does_not_wait_out_max_wait_for_a_key_that_is_paused_or_ejected() {
    for fault in [Fault::Throttled(Some(ms(MINUTE))), Fault::Down] {
        explore(|rt| async move {
            let breaker = BreakerSettings { min_calls: Some(1), ..BreakerSettings::default() };
            let keys = per_minute(Endpoints::in_order(0..2), 1).breaker(breaker);
            let keys = keys.max_wait(ms(5 * MINUTE)).build(&rt).unwrap();
            let policy = within(&rt, 10 * MINUTE);
            let first = keys.run_once(&policy, async |_, _| {
                rt.sleep(ms(50)).await;
                Err::<(), _>(fault)
            });
            let second = keys.run(&policy, async |key, _| Ok(*key));
            assert_eq!((futures::join!(first, second).1, millis(&rt)), (Ok(1), 50));
        });
    }
}

#[test]
fn a_waiting_call_takes_a_key_whose_pause_ends() {
    // With the shorter deadline, the limiter of the second key doesn't let the call wait.
    for deadline in [5 * MINUTE, 10_000] {
        explore(|rt| async move {
            let servers = Servers::new(&rt, &[throttles(2_000), UP]);
            let endpoints = servers.builder().configure(|server, endpoint| {
                let rate = RateLimiter::new(endpoint.runtime(), Rate::per_minute(1)?, 1)?;
                Ok(if *server == 1 { endpoint.rate_limit(&rate) } else { endpoint })
            });
            let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, deadline));
            assert_eq!(servers.call(&endpoints, &policy).await, Ok(1));
            servers.set(0, UP);
            assert_eq!((servers.call(&endpoints, &policy).await, millis(&rt)), (Ok(0), 2_000));
        });
    }
}

#[test]
fn a_retry_returns_to_a_tried_key_if_the_one_that_it_waits_for_is_paused() {
    explore(|rt| async move {
        let keys = Endpoints::in_order(0..2).configure(|key, endpoint| {
            let rate = RateLimiter::new(endpoint.runtime(), Rate::per_minute(1)?, 1)?;
            Ok(if *key == 1 { endpoint.rate_limit(&rate) } else { endpoint })
        });
        let (keys, policy) = (keys.build(&rt).unwrap(), within(&rt, 5 * MINUTE));
        let call = || {
            keys.run(&policy, async |key, attempt| match *key {
                0 if attempt.is_first() => Err(Fault::Down),
                0 => Ok(0),
                _ => {
                    rt.sleep(ms(50)).await;
                    Err(Fault::Throttled(Some(ms(MINUTE))))
                }
            })
        };
        assert_eq!((futures::join!(call(), call()), millis(&rt)), ((Ok(0), Ok(0)), 150));
    });
}

#[test]
fn waiting_calls_follow_a_replacement() {
    explore(|rt| async move {
        let servers = Servers::new(&rt, &[UP; 3]);
        let endpoints = per_minute(Endpoints::in_order([0]), 10).build(&rt).unwrap();
        let replace = async {
            rt.sleep(ms(1_000)).await;
            endpoints.replace([1, 2]).unwrap();
        };
        let policy = within(&rt, 5 * MINUTE);
        let replies = futures::join!(spawn_calls(&servers, &endpoints, &policy, 30), replace).0;
        assert_eq!((shares(&replies), millis(&rt)), ([10, 10, 10], 1_000));
    });
}

#[test]
fn permits_of_all_endpoints_stay_busy() {
    explore(|rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(5_000); 3]);
        let endpoints = one_at_a_time(servers.builder()).build(&rt).unwrap();
        let replies = spawn_calls(&servers, &endpoints, &within(&rt, 5 * MINUTE), 30).await;
        // The third endpoint starts after two `max_wait`s.
        assert_eq!((shares(&replies), millis(&rt) / 1_000), ([10, 10, 10], 52));
    });
}

#[test]
fn the_bounds_on_waiting_calls_still_shed_load() {
    explore(|rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(5_000); 2]);
        let endpoints = servers.builder().configure(|_, endpoint| {
            let permits = ConcurrencyLimiter::new(endpoint.runtime(), 1)?.max_waiting(2);
            Ok(endpoint.concurrency_limit(&permits))
        });
        let policy = Policy::builder(&rt).build().unwrap();
        let replies = spawn_calls(&servers, &endpoints.build(&rt).unwrap(), &policy, 30).await;
        let is_full =
            |reply: &&Reply| matches!(reply, Err(PolicyError::Limited(AcquireError::Full { .. })));
        let (served, full) =
            (shares(&replies).iter().sum::<usize>(), replies.iter().filter(is_full).count());
        assert!((5..=6).contains(&served) && served + full == 30, "{replies:?}");
    });
}

#[test]
fn a_pause_keeps_the_tokens_of_a_daily_quota() {
    explore(|rt| async move {
        let servers = Servers::new(&rt, &[throttles(1_000)]);
        let daily =
            RateLimiter::new(&rt, Rate::new(1_000, Duration::from_hours(24)).unwrap(), 1_000)
                .unwrap();
        let quota = daily.clone();
        let endpoints = servers.builder().configure(move |_, endpoint| {
            let minute = RateLimiter::new(endpoint.runtime(), Rate::per_minute(60)?, 60)?;
            Ok(endpoint.rate_limit(&minute).cost_limit(&quota))
        });
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, 10_000));
        servers.call_once(&endpoints, &policy).await.unwrap_err();
        assert_eq!(daily.stats().available, 999);
        servers.set(0, UP);
        for second in 0..600 {
            rt.sleep_until(Instant::ZERO + ms(second * 1_000)).await;
            assert_eq!(servers.call(&endpoints, &policy).await, Ok(0));
        }
        assert_eq!(servers.log()[..3], [(0, 0), (0, 1_000), (0, 1_000)]);
    });
}

#[test]
fn a_suspension_holds_back_waiters_and_is_never_shortened() {
    Sim::run(0, |rt| async move {
        let rate = RateLimiter::new(&rt, Rate::per_second(1).unwrap(), 5).unwrap();
        rate.acquire_many(5).await.unwrap();
        let suspend = async {
            rate.suspend_for(ms(10_000));
            rate.suspend_for(ms(1));
            rate.refund(1);
            rate.set_rate(Rate::per_second(2).unwrap()).unwrap();
        };
        futures::join!(rate.acquire(), suspend).0.unwrap();
        assert_eq!((millis(&rt), rate.stats().available), (10_000, 4));
    });
}

#[test]
fn a_call_that_is_cancelled_on_standby_leaks_nothing_and_blocks_nobody() {
    survives(|rt| async move {
        let servers = Servers::new(&rt, &[UP; 3]);
        let day = Rate::new(1, Duration::from_hours(24)).unwrap();
        let limits = [(); 3].map(|()| {
            (RateLimiter::new(&rt, day, 10).unwrap(), ConcurrencyLimiter::new(&rt, 1).unwrap())
        });
        let held = limits.each_ref().map(|(_, permits)| permits.try_acquire_owned().unwrap());
        let own = limits.clone();
        let endpoints = servers.builder().max_wait(ms(1)).configure(move |server, endpoint| {
            Ok(endpoint.rate_limit(&own[*server].0).concurrency_limit(&own[*server].1))
        });
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, MINUTE));
        let call = || {
            let (servers, endpoints, policy) = (servers.clone(), endpoints.clone(), policy.clone());
            async move { servers.call(&endpoints, &policy).await.unwrap() }
        };
        let (worker, other) = (rt.spawn_named(WORKER, call()), rt.spawn(call()));
        rt.sleep(ms(100)).await;
        let [first, rest @ ..] = held;
        drop(rest);
        assert_ne!(other.await.unwrap(), 0);
        done_or_dropped(worker.await);
        drop(first);
        let spent: u32 = limits.iter().map(|(rate, _)| 10 - rate.stats().available).sum();
        assert_eq!(spent as usize, servers.log().len());
        assert!(limits.iter().all(|(_, permits)| permits.stats().in_use == 0));
        assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.in_flight == 0));
    });
}

#[test]
fn every_call_is_served_whatever_happens_to_two_of_three_endpoints() {
    let explore = Explore::new().seeds(0..if is_soak() { 500 } else { 10 }).faults(FAULTS);
    Sim::explore(explore, |rt| async move {
        let servers = Servers::new(&rt, &[Mode::Up(300); 3]);
        let endpoints = servers.builder().configure(|_, endpoint| {
            let rate = RateLimiter::new(endpoint.runtime(), Rate::per_second(2)?, 2)?;
            let permits = ConcurrencyLimiter::new(endpoint.runtime(), 1)?;
            Ok(endpoint.concurrency_limit(&permits).rate_limit(&rate))
        });
        let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, 2 * MINUTE));
        let chaos = async {
            for _ in 0..20 {
                let modes = [DOWN, throttles(500), throttles(30_000), Mode::Up(2_000), UP];
                servers.set(rt.entropy() as usize % 2, modes[rt.entropy() as usize % modes.len()]);
                rt.sleep(ms(rt.entropy() % 2_000)).await;
            }
        };
        let replies = futures::join!(spawn_calls(&servers, &endpoints, &policy, 60), chaos).0;
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
        assert!(endpoints.stats().endpoints.iter().all(|endpoint| endpoint.in_flight == 0));
    });
}

async fn waiters_take_the_only_permit_that_becomes_free<R: Runtime>(rt: R) {
    let servers = Servers::new(&rt, &[UP; 3]);
    let limits = [(); 3].map(|()| ConcurrencyLimiter::new(&rt, 1).unwrap());
    let [_first, second, _third] = limits.each_ref().map(|it| it.try_acquire_owned().unwrap());
    let endpoints = servers.builder().max_wait(ms(1));
    let endpoints = endpoints.configure(move |i, new| Ok(new.concurrency_limit(&limits[*i])));
    let (endpoints, policy) = (endpoints.build(&rt).unwrap(), within(&rt, 5 * MINUTE));
    let release = async {
        rt.sleep(ms(30)).await;
        drop(second);
    };
    let replies = futures::join!(spawn_calls(&servers, &endpoints, &policy, 20), release).0;
    assert_eq!(shares(&replies), [0, 20, 0]);
}

in_virtual_time!(seeds = 5; waiters_take_the_only_permit_that_becomes_free);
