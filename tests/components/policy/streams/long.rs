//! Streams that outlast the window of their breaker.

use std::time::Duration;

use mtaio::policy::{BreakerSettings, BreakerState, CircuitBreaker, Policy};
use mtaio_sim::Sim;

use super::*;

const LONG: Script = &[Item(1), Wait(30_000), Item(2)];
const BREAKS_LATE: Script = &[Item(1), Wait(30_000), Fail];
const REJECTED: Script = &[Fail];

const PER_SECOND: u32 = 20;

fn guarded(rt: &Sim, breaker: &CircuitBreaker) -> Streams {
    Policy::builder(rt).breaker(breaker).build().unwrap()
}

/// A breaker with each kind of window.
fn breakers(rt: &Sim, failure_rate: f64) -> [CircuitBreaker; 2] {
    let builder = || CircuitBreaker::builder(rt).failure_rate(failure_rate);
    [builder(), builder().time_window(ms(10_000))].map(|builder| builder.build().unwrap())
}

/// Reads a reply in the background, and waits until the next call is due.
async fn consume(rt: &Sim, reply: Result<Reply, Error>) {
    if let Ok(mut reply) = reply {
        rt.spawn(async move { read(&mut reply).await }).detach();
    }
    rt.sleep(Duration::from_secs(1) / PER_SECOND).await;
}

/// Every twentieth call follows `rare`.
const fn mostly_long(number: u32, rare: Script) -> Script {
    if number.is_multiple_of(20) { rare } else { LONG }
}

#[test]
fn a_few_failures_among_long_streams_leave_the_breaker_closed() {
    Sim::run(0, async |rt| {
        for rare in [REJECTED, BREAKS_LATE] {
            for breaker in breakers(&rt, 0.5) {
                let (server, policy) = (Server::new(&rt), guarded(&rt, &breaker));
                for number in 0..1_000 {
                    consume(&rt, server.call(&policy, &[mostly_long(number, rare)]).await).await;
                }
                let stats = breaker.stats();
                assert_eq!((stats.opened, stats.refused), (0, 0));
                assert!((0.04..=0.06).contains(&stats.failure_rate()), "{stats:?}");
            }
        }
        rt.sleep(ms(30_000)).await; // Lets the open streams end.
    });
}

#[test]
#[ignore = "slow"]
fn long_streams_return_to_the_primary_after_a_short_outage() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let policy = Policy::builder(&rt).retry(retry()).build().unwrap();
        let endpoints = Endpoints::in_order([0, 1]).build(&rt).unwrap();
        let outage = 60 * PER_SECOND..62 * PER_SECOND;
        let calls = outage.end + 600 * PER_SECOND;

        let mut on_backup_before = 0;
        for number in 0..calls {
            if number == calls - 1_000 {
                on_backup_before = endpoints.stats().endpoints[1].attempts;
            }
            let is_down = outage.contains(&number);
            let primary = if is_down { REJECTED } else { mostly_long(number, REJECTED) };
            consume(&rt, server.call_at(&endpoints, &policy, &[primary, LONG]).await).await;
        }

        let stats = endpoints.stats().endpoints;
        assert_eq!(stats[1].attempts - on_backup_before, 50, "only 5 % should fail over");
        assert_eq!(stats[0].ejections, 1);
        rt.sleep(ms(30_000)).await; // Lets the open streams end.
    });
}

#[test]
fn streams_that_always_break_late_open_the_breaker_at_any_failure_rate() {
    Sim::run(0, async |rt| {
        for breaker in [0.5, 0.9].into_iter().flat_map(|rate| breakers(&rt, rate)) {
            let (server, policy) = (Server::new(&rt), guarded(&rt, &breaker));
            for _ in 0..41 * PER_SECOND {
                consume(&rt, server.call(&policy, &[BREAKS_LATE]).await).await;
            }
            assert_eq!(breaker.stats().opened, 1);
        }
        rt.sleep(ms(30_000)).await; // Lets the open streams end.
    });
}

#[test]
fn an_endpoint_that_always_breaks_late_is_ejected_each_time_it_returns() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let policy = Policy::builder(&rt).retry(retry()).build().unwrap();
        let endpoints = Endpoints::in_order([0, 1]).build(&rt).unwrap();
        // Each round is an ejection, of 0 s, 5 s and 10 s, and the time until the first streams break.
        for (seconds, ejections) in [(31, 1), (35, 2), (41, 3)] {
            for _ in 0..seconds * PER_SECOND {
                consume(&rt, server.call_at(&endpoints, &policy, &[BREAKS_LATE, LONG]).await).await;
            }
            let stats = endpoints.stats().endpoints.remove(0);
            assert_eq!((stats.is_ejected, stats.ejections), (true, ejections));
        }

        rt.sleep(ms(30_000)).await;
        let stats = endpoints.stats().endpoints.remove(0);
        assert_eq!((stats.failures, stats.in_flight), (stats.attempts, 0));
    });
}

#[test]
fn a_few_breaks_in_a_large_batch_leave_the_breaker_closed() {
    Sim::run(0, async |rt| {
        for breaker in breakers(&rt, 0.5) {
            let (server, policy) = (Server::new(&rt), guarded(&rt, &breaker));
            let mut replies = Vec::new();
            for number in 1..=2_000 {
                let script = if number % 20 == 0 { BREAKS } else { WHOLE };
                replies.push(server.call(&policy, &[script]).await.unwrap());
            }
            rt.sleep(ms(30_000)).await;

            for reply in &mut replies {
                read(reply).await;
            }
            assert_eq!((breaker.stats().opened, breaker.stats().failure_rate()), (0, 0.05));
        }
    });
}

#[test]
fn an_open_stream_counts_once_even_if_the_kind_of_window_changes() {
    Sim::run(0, async |rt| {
        let (server, breaker) = (Server::new(&rt), CircuitBreaker::builder(&rt).build().unwrap());
        let policy = guarded(&rt, &breaker);
        let mut broken = server.call(&policy, &[BREAKS]).await.unwrap();
        let dropped = server.call(&policy, &[WHOLE]).await.unwrap();
        breaker.try_begin().unwrap().success();

        let time_window = Some(ms(10_000));
        breaker.apply(&BreakerSettings { time_window, ..BreakerSettings::default() }).unwrap();
        read(&mut broken).await;
        drop(dropped);
        assert_eq!((breaker.stats().calls, breaker.stats().failures), (3, 1));
    });
}

#[test]
fn a_stream_from_before_a_reset_does_not_count() {
    Sim::run(0, async |rt| {
        let (server, breaker) = (Server::new(&rt), CircuitBreaker::builder(&rt).build().unwrap());
        let policy = guarded(&rt, &breaker);
        let mut old = server.call(&policy, &[BREAKS]).await.unwrap();
        breaker.reset();
        let _new = server.call(&policy, &[WHOLE]).await.unwrap();

        read(&mut old).await;
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::Closed, 1, 0));
    });
}
