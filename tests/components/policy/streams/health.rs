//! Breakers and endpoints count a stream as a success at its first item, and correct that if it breaks.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use mtaio::policy::{BreakerState, CircuitBreaker, Policy};
use mtaio_sim::{Explore, Sim};

use super::*;

fn guarded(rt: &Sim, breaker: &CircuitBreaker) -> Streams {
    Policy::builder(rt).breaker(breaker).idle_timeout(ms(500)).build().unwrap()
}

fn failing_over(rt: &Sim) -> Streams {
    Policy::builder(rt).retry(retry()).idle_timeout(ms(500)).build().unwrap()
}

#[test]
fn a_stream_is_judged_once_by_how_it_ends() {
    const PANICS: Script = &[Item(1), Panic];
    Sim::run(0, async |rt| {
        for (script, is_read, failures) in [
            (WHOLE, true, 0),
            (&[], true, 0),
            (BREAKS, false, 0),
            (STALLS, false, 0),
            (BREAKS, true, 1),
            (STALLS, true, 1),
            (PANICS, true, 1),
        ] {
            let (server, breaker) =
                (Server::new(&rt), CircuitBreaker::builder(&rt).build().unwrap());
            let endpoints = Endpoints::in_order([0]).build(&rt).unwrap();
            let policy = guarded(&rt, &breaker);
            let alone = server.call(&policy, &[script]).await.unwrap();
            assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, 0));
            let routed = server.call_at(&endpoints, &failing_over(&rt), &[script]).await.unwrap();
            for mut reply in [alone, routed].into_iter().filter(|_| is_read) {
                let read = AssertUnwindSafe(read(&mut reply)).catch_unwind().await;
                assert_eq!(read.is_err(), matches!(script, [_, Panic]));
            }
            assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, failures));
            let stats = endpoints.stats().endpoints.remove(0);
            assert_eq!((stats.attempts, stats.failures), (1, failures));
            assert_eq!((stats.abandoned, stats.in_flight), (0, 0));
        }
    });
}

#[test]
fn only_the_time_to_the_first_item_makes_a_call_slow() {
    Sim::run(0, async |rt| {
        let breaker = CircuitBreaker::builder(&rt).slow_calls(ms(100), 1.0).build().unwrap();
        let (server, policy) = (Server::new(&rt), guarded(&rt, &breaker));
        read(&mut server.call(&policy, &[&[Wait(99), Item(1), Wait(400)]]).await.unwrap()).await;
        assert_eq!((breaker.stats().calls, breaker.stats().slow), (1, 0));
        read(&mut server.call(&policy, &[&[Wait(100), Item(1)]]).await.unwrap()).await;
        assert_eq!((breaker.stats().calls, breaker.stats().slow), (2, 1));
    });
}

/// A breaker with one probe, which admits it now.
async fn half_open(rt: &Sim) -> CircuitBreaker {
    let breaker = CircuitBreaker::builder(rt).window(4).probes(1).build().unwrap();
    (0..4).for_each(|_| breaker.try_begin().unwrap().failure());
    rt.sleep(ms(5_000)).await;
    breaker
}

#[test]
fn a_probe_closes_the_breaker_at_its_first_item_and_reopens_it_if_it_breaks() {
    Sim::run(0, async |rt| {
        let (server, breaker) = (Server::new(&rt), half_open(&rt).await);
        let policy = guarded(&rt, &breaker);
        for (script, state) in [(BREAKS, BreakerState::Open), (WHOLE, BreakerState::Closed)] {
            let mut probe = server.call(&policy, &[script]).await.unwrap();
            assert_eq!(breaker.state(), BreakerState::Closed);
            read(&mut probe).await;
            assert_eq!(breaker.state(), state);
            rt.sleep(ms(5_000)).await;
        }
    });
}

#[test]
fn a_probe_that_breaks_much_later_is_an_ordinary_failure() {
    Sim::run(0, async |rt| {
        let (server, breaker) = (Server::new(&rt), half_open(&rt).await);
        let mut probe = server.call(&guarded(&rt, &breaker), &[BREAKS]).await.unwrap();
        (0..4).for_each(|_| breaker.try_begin().unwrap().success());
        read(&mut probe).await;
        assert_eq!((breaker.state(), breaker.stats().failures), (BreakerState::Closed, 1));
    });
}

#[test]
fn an_endpoint_that_always_breaks_after_its_third_item_is_ejected() {
    Sim::explore(Explore::new().seeds(0..5), async |rt| {
        let (server, policy) = (Server::new(&rt), failing_over(&rt));
        let endpoints = Endpoints::in_order([0, 1]).build(&rt).unwrap();
        let broken = async || {
            let mut broken = 0;
            for _ in 0..20 {
                let mut reply =
                    server.call_at(&endpoints, &policy, &[BREAKS, WHOLE]).await.unwrap();
                let (items, error) = read(&mut reply).await;
                assert_eq!(items, [1, 2, 3]);
                broken += u32::from(error.is_some());
            }
            let stats = endpoints.stats().endpoints.remove(0);
            (broken, stats.is_ejected, stats.ejections)
        };
        assert_eq!(broken().await, (5, true, 1));
        rt.sleep(ms(5_000)).await;
        assert_eq!(broken().await, (1, true, 2), "only the probe should fail");
        rt.sleep(ms(9_000)).await;
        assert_eq!(broken().await, (0, true, 2), "the second ejection should be twice as long");
    });
}

#[test]
fn a_long_probe_does_not_keep_its_endpoint_ejected() {
    Sim::run(0, async |rt| {
        let (server, policy) = (Server::new(&rt), failing_over(&rt));
        let endpoints = Endpoints::in_order([0, 1]).build(&rt).unwrap();
        for _ in 0..5 {
            let mut reply = server.call_at(&endpoints, &policy, &[&[Fail], WHOLE]).await.unwrap();
            assert_eq!(read(&mut reply).await, (vec![1, 2, 3], None));
        }
        assert!(endpoints.stats().endpoints[0].is_ejected);
        rt.sleep(ms(5_000)).await;

        let _probe = server.call_at(&endpoints, &policy, &[STALLS, WHOLE]).await.unwrap();
        let _next = server.call_at(&endpoints, &policy, &[STALLS, WHOLE]).await.unwrap();
        let stats = endpoints.stats().endpoints.remove(0);
        assert_eq!((stats.is_ejected, stats.in_flight), (false, 2));
    });
}

#[test]
fn the_policy_breaker_ignores_a_stream_that_an_endpoint_breaks() {
    Sim::run(0, async |rt| {
        let (server, breaker) = (Server::new(&rt), CircuitBreaker::builder(&rt).build().unwrap());
        let (endpoints, policy) =
            (Endpoints::in_order([0]).build(&rt).unwrap(), guarded(&rt, &breaker));
        read(&mut server.call_at(&endpoints, &policy, &[BREAKS]).await.unwrap()).await;
        assert_eq!((breaker.stats().failures, endpoints.stats().endpoints[0].failures), (0, 1));
    });
}
