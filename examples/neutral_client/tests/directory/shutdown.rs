//! Shutting the client down, directly and through a scope.

use std::assert_matches;
use std::time::Duration;

use mtaio::scope::CloseFailure;
use mtaio::{ResourceScope, RuntimeExt};
use neutral_client::{CutOff, DirectoryError};

use crate::service::Reaction;
use crate::simulated;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_shutdown_waits_for_calls_in_flight() {
    simulated(
        |number| if number < 3 { Reaction::Answer(503) } else { Reaction::Answer(200) },
        async |rt, service, directory| {
            let asking = directory.clone();
            let question = rt.spawn(async move { asking.seats("N55").await });
            while service.requests() == 0 {
                rt.yield_now().await;
            }
            let closing = directory.clone();
            let closing = rt.spawn(async move { closing.shutdown(SECOND * 5).await });
            rt.sleep(Duration::from_millis(1)).await;
            let late = directory.seats("N56").await;
            assert_matches!(late, Err(DirectoryError::Closed));
            assert!(!question.is_finished(), "the call should still be in flight");

            closing.await.unwrap().unwrap();
            // A call in flight is still retried, although new calls are rejected.
            assert_eq!(question.await.unwrap().unwrap(), Some(55));
            assert!(service.requests() == 4 && directory.stats().idle_connections == 0);

            assert_matches!(directory.seats("N55").await, Err(DirectoryError::Closed));
            assert_matches!(directory.set_seats("N55", 1).await, Err(DirectoryError::Closed));
            rt.sleep(SECOND).await;
            assert_eq!(service.open(), 0, "all connections should be closed");
            assert_eq!(
                directory.shutdown(SECOND).await,
                Ok(()),
                "a second shutdown should return immediately"
            );
        },
    );
}

#[test]
fn calls_that_exceed_the_limit_are_cancelled() {
    simulated(
        |_| Reaction::NoAnswer,
        async |rt, service, directory| {
            // Eight calls are in flight, and two wait for a permit.
            let questions: Vec<_> = (0..10)
                .map(|seats| {
                    let asking = directory.clone();
                    rt.spawn(async move { asking.seats(&format!("N{seats}")).await })
                })
                .collect();
            while directory.stats().calls.waiting < 2 {
                rt.yield_now().await;
            }
            let cut = directory.shutdown(SECOND / 4).await;
            assert_eq!(cut, Err(CutOff { calls: 10 }));
            for question in questions {
                assert_matches!(question.await.unwrap(), Err(DirectoryError::Closed));
            }
            rt.sleep(SECOND).await;
            assert_eq!(service.open(), 0);
        },
    );
}

#[test]
fn a_scope_shuts_the_client_down() {
    simulated(
        |number| if number == 0 { Reaction::Answer(200) } else { Reaction::NoAnswer },
        async |rt, _, directory| {
            let outcome = ResourceScope::new(&rt)
                .run(async |scope| {
                    let directory = scope.add("directory", directory.clone());
                    directory.seats("N55").await.unwrap()
                })
                .await;
            assert_eq!(outcome.into_value().unwrap(), Some(55));
            assert_matches!(directory.seats("N55").await, Err(DirectoryError::Closed));
        },
    );
    simulated(
        |_| Reaction::NoAnswer,
        async |rt, service, directory| {
            let scope = ResourceScope::new(&rt);
            let asking = scope.add("directory", directory.clone()).clone();
            let question = rt.spawn(async move { asking.seats("N55").await });
            while service.requests() == 0 {
                rt.yield_now().await;
            }
            let errors = scope.close().await.unwrap_err();
            let failure = errors.as_slice()[0].failure();
            let CloseFailure::Failed(error) = failure else { panic!("{failure}") };
            assert_eq!(error.to_string(), "calls cancelled by the shutdown: 1");
            assert!(question.await.unwrap().is_err());
            // The service may just have received another attempt.
            rt.sleep(SECOND).await;
            assert_eq!(service.open(), 0);
        },
    );
}
