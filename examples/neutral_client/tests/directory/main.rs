//! Tests the client with a scripted service, in the simulator. Connections are in memory, and
//! waiting takes no real time.

#![allow(clippy::expect_used, clippy::unwrap_used, unreachable_pub, reason = "these are tests")]

mod cache;
mod network;
mod service;
mod shutdown;

use std::assert_matches;
use std::time::Duration;

use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};
use neutral_client::{CallError, ConnectionError, Directory, DirectoryError, Health};

use self::service::{Reaction, Service};

/// Runs the scenario under many schedules, including spurious polls and late timers.
#[track_caller]
fn simulated<F: Future<Output = ()>>(
    reaction: fn(usize) -> Reaction,
    scenario: impl Fn(Sim, Service, Directory<Service>) -> F,
) {
    let faults = Faults::new().spurious_polls(0.1).late_timers(Duration::from_millis(2));
    for explore in [
        Explore::new().seeds(0..50),
        Explore::new().seeds(0..50).schedule(Schedule::Pct(3)).faults(faults),
    ] {
        Sim::explore(explore, |rt| {
            let service = Service::new(&rt, reaction);
            let directory =
                Directory::new(&rt, service.clone()).expect("the default settings are valid");
            scenario(rt, service, directory)
        });
    }
}

#[test]
fn it_returns_the_answers_of_the_service() {
    simulated(
        |number| Reaction::Answer(if number == 1 { 404 } else { 200 }),
        async |_, service, directory| {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert_eq!(directory.seats("N56").await.unwrap(), None);
            assert_eq!(directory.seats("N57").await.unwrap(), Some(57));
            assert_eq!(service.connections(), 1, "the connection should be reused");
        },
    );
}

#[test]
fn a_connection_that_the_service_closed_costs_no_attempt() {
    simulated(
        |_| Reaction::AnswerAndHangUp,
        async |rt, service, directory| {
            for seats in 1..=5 {
                assert_eq!(directory.seats(&format!("N{seats}")).await.unwrap(), Some(seats));
                rt.sleep(Duration::from_secs(1)).await;
            }
            assert_eq!((service.requests(), service.connections()), (5, 5));
        },
    );
}

#[test]
fn temporary_failures_are_retried() {
    simulated(
        |number| match number {
            0 => Reaction::Answer(503),
            1 => Reaction::HangUp,
            2 => Reaction::NoAnswer,
            _ => Reaction::Answer(200),
        },
        async |rt, service, directory| {
            let begun = rt.now();
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert_eq!(service.requests(), 4);
            let took = rt.now() - begun;
            assert!(took >= Duration::from_millis(500), "the timeout of one attempt took {took:?}");
            assert!(took < Duration::from_secs(1), "{took:?}");
        },
    );
}

#[test]
fn it_honours_retry_after() {
    simulated(
        |number| if number == 0 { Reaction::Later(2) } else { Reaction::Answer(200) },
        async |rt, _, directory| {
            let begun = rt.now();
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert!(rt.now() - begun >= Duration::from_secs(2));
        },
    );
    // A backoff longer than the remaining time is left to the caller.
    simulated(
        |_| Reaction::Later(20),
        async |_, service, directory| {
            let error = directory.seats("N55").await.unwrap_err();
            assert_eq!(error.retry_after(), Some(Duration::from_secs(20)));
            assert_eq!(service.requests(), 1);
        },
    );
}

#[test]
fn a_call_to_a_silent_service_times_out() {
    simulated(
        |_| Reaction::NoAnswer,
        async |rt, service, directory| {
            let begun = rt.now();
            let error = directory.seats("N55").await.unwrap_err();
            assert!(error.to_string().contains("N55"), "{error}");
            assert!(rt.now() - begun <= Duration::from_secs(11), "{:?}", rt.now() - begun);
            assert!((2..=10).contains(&service.requests()));
        },
    );
}

#[test]
fn health_follows_the_circuit_breaker() {
    simulated(
        |number| Reaction::Answer(if number < 20 { 503 } else { 200 }),
        async |rt, service, directory| {
            let mut health = directory.watch_health();
            assert_eq!(directory.health(), Health::Up);
            let mut seen = Vec::new();
            for seats in 1.. {
                let answer = directory.seats(&format!("N{seats}")).await;
                if health.has_changed() {
                    seen.push(*health.latest());
                }
                if answer.is_ok() {
                    break;
                }
                assert!(service.requests() <= 30, "the breaker never opened");
                rt.sleep(Duration::from_secs(10)).await;
            }
            assert!(seen.contains(&Health::Down), "{seen:?}");
            let stats = directory.stats().breaker;
            assert!(stats.opened >= 1 && stats.refused >= 1, "{stats:?}");
            rt.sleep(Duration::from_mins(1)).await;
            for seats in 1_000..1_003 {
                directory.seats(&format!("N{seats}")).await.unwrap();
            }
            assert_eq!(directory.health(), Health::Up);
            drop(directory);
            while let Some(now) = health.changed().await {
                seen.push(*now);
            }
            assert_eq!(seen.last(), Some(&Health::Up), "{seen:?}");
        },
    );
}

#[test]
fn invalid_responses_are_not_retried() {
    for reaction in [|_| Reaction::NoHttp, |_| Reaction::NoLength, |_| Reaction::Answer(418)] {
        simulated(reaction, async |_, service, directory| {
            let error = directory.seats("N55").await.unwrap_err();
            let DirectoryError::Unanswered { error, .. } = error else { panic!("{error}") };
            let is_expected = match error.failure().unwrap() {
                CallError::NoResponse(error) => {
                    matches!(error.inner(), Some(ConnectionError::Protocol(_)))
                }
                error => matches!(error, CallError::Status(status) if *status == 418),
            };
            assert!(is_expected, "{error}");
            assert_eq!(service.requests(), 1);
        });
    }
}

#[test]
fn an_invalid_number_is_an_error_without_a_request() {
    simulated(
        |_| Reaction::Answer(200),
        async |_, service, directory| {
            for tailnum in ["", "N1/../admin", "N1 HTTP/1.1\r\n", "N12345678"] {
                let error = directory.seats(tailnum).await.unwrap_err();
                assert_matches!(&error, DirectoryError::Tailnum(told) if told == tailnum);
            }
            assert_eq!(service.connections(), 0);
        },
    );
}

/// Several tasks call the service, and one of them is dropped at each of its polls. No other task
/// may get its response.
#[test]
fn the_response_to_a_dropped_call_reaches_no_other_call() {
    let explore = Explore::new().seeds(0..10).cancel(Cancel::AtEveryAwait("dropped"));
    Sim::explore(explore, |rt| async move {
        let service = Service::new(&rt, |_| Reaction::Answer(200));
        let directory = Directory::new(&rt, service).expect("the default settings are valid");
        let tasks: Vec<_> = (1..=6_u32)
            .map(|seats| {
                let directory = directory.clone();
                rt.spawn_named(if seats == 3 { "dropped" } else { "kept" }, async move {
                    let tailnum = format!("N{seats}");
                    for _ in 0..3 {
                        assert_eq!(directory.seats(&tailnum).await.unwrap(), Some(seats));
                    }
                })
            })
            .collect();
        for (number, task) in tasks.into_iter().enumerate() {
            let ended = task.await;
            assert!(ended.is_ok() || number == 2, "{ended:?}");
        }
    });
}
