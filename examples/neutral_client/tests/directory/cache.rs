//! Cached results.

use std::assert_matches;
use std::time::Duration;

use mtaio::{RuntimeExt, TaskExecutor};
use mtaio_sim::Sim;
use neutral_client::{Directory, DirectoryConfig, DirectoryError};

use crate::service::{Reaction, Service};
use crate::simulated;

const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn concurrent_and_later_calls_share_one_request() {
    simulated(
        |_| Reaction::Answer(200),
        async |rt, service, directory| {
            let asking = directory.clone();
            let ask = async move |_| asking.seats("N55").await.unwrap();
            let answers = TaskExecutor::new(&rt).map(0..20, ask).values().await.unwrap();
            assert_eq!((answers, service.requests()), (vec![Some(55); 20], 1));

            rt.sleep(MINUTE * 8 / 10).await;
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert_eq!((service.requests(), directory.stats().cache.loads), (1, 1));

            rt.sleep(MINUTE * 2 / 10).await;
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert_eq!(service.requests(), 2);
        },
    );
}

#[test]
fn unknown_aircraft_take_no_room_from_stale_results() {
    simulated(
        |number| Reaction::Answer(if number == 0 { 200 } else { 404 }),
        async |rt, _, directory| {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            for tailnum in ["X1", "X2", "X3"] {
                assert_eq!(directory.seats(tailnum).await.unwrap(), None);
            }
            assert_eq!(directory.stats().cache.len, 1);

            rt.sleep(MINUTE).await;
            assert_eq!(directory.seats("N55").await.unwrap(), None);
            assert_eq!(directory.stats().cache.len, 0, "a retired aircraft should be removed");
        },
    );
}

#[test]
fn an_expired_answer_is_returned_if_the_service_fails() {
    simulated(
        |number| Reaction::Answer(if number == 0 { 200 } else { 503 }),
        async |rt, service, directory| {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            rt.sleep(MINUTE * 2).await;
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert!(service.requests() > 1, "the service should be tried before the stale value");
            rt.sleep(MINUTE * 10).await;
            let error = directory.seats("N55").await.unwrap_err();
            assert_matches!(error, DirectoryError::Unanswered { .. });
        },
    );
}

#[test]
fn a_change_is_cached_immediately() {
    simulated(
        |number| match number {
            2 => Reaction::Answer(404),
            // A permanent error: the client does not know whether the change happened.
            3 => Reaction::Answer(400),
            _ => Reaction::Answer(200),
        },
        async |_, service, directory| {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert!(directory.set_seats("N55", 60).await.unwrap());
            assert_eq!(directory.seats("N55").await.unwrap(), Some(60));
            assert_eq!(service.requests(), 2, "the client should cache its own write");

            assert!(!directory.set_seats("N404", 1).await.unwrap());
            assert_eq!((service.requests(), directory.stats().cache.len), (3, 1));

            let error = directory.set_seats("N55", 61).await.unwrap_err();
            assert_matches!(error, DirectoryError::Unchanged { .. });
            assert_eq!(
                directory.seats("N55").await.unwrap(),
                Some(55),
                "the entry should have been invalidated"
            );
            assert_eq!(service.requests(), 5);
        },
    );
}

#[test]
fn a_change_that_finds_no_aircraft_removes_its_cached_seats() {
    simulated(
        |number| Reaction::Answer(if number == 0 { 200 } else { 404 }),
        async |_, _, directory| {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert!(!directory.set_seats("N55", 60).await.unwrap());
            assert_eq!(directory.seats("N55").await.unwrap(), None);
        },
    );
}

#[test]
fn invalid_settings_are_errors() {
    Sim::run(0, |rt| async move {
        for (config, field) in [
            (DirectoryConfig::new().max_calls(0), "limit"),
            (DirectoryConfig::new().ttl(Duration::ZERO), "default_ttl"),
            (DirectoryConfig::new().stale_on_error(Duration::MAX), "stale_on_error"),
        ] {
            let service = Service::new(&rt, |_| Reaction::HangUp);
            let refused = Directory::with_config(&rt, service, config).unwrap_err();
            assert!(refused.to_string().contains(field), "{refused}");
        }
    });
}

#[test]
fn answers_are_cached_for_the_configured_time() {
    Sim::run(0, |rt| async move {
        let service = Service::new(&rt, |_| Reaction::Answer(200));
        let config = DirectoryConfig::new().ttl(MINUTE * 5).max_calls(1);
        let directory = Directory::with_config(&rt, service.clone(), config).unwrap();
        for asked in [1, 1, 2] {
            assert_eq!(directory.seats("N55").await.unwrap(), Some(55));
            assert_eq!(service.requests(), asked);
            rt.sleep(MINUTE * 3).await;
        }
    });
}
