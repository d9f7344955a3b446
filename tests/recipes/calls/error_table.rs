//! The table "Which errors are retried". Each test is a row, and checks each of its cells.

use std::error::Error;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::join_all;
use mtaio::policy::{
    Always, CircuitBreaker, Endpoints, OnlyRetryable, Policy, PolicySettings, Retry,
    UnlessPermanent, give_up_if,
};
use mtaio::{GiveUp, Retryable};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_sim::Sim;

use self::Outcome::{Permanent, TimedOut, Transient};
use super::rt;
use crate::support::SECOND;

type BoxError = Box<dyn Error + Send + Sync>;

/// How every attempt of a call ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Permanent,
    Transient,
    TimedOut,
}

const ALL: [Outcome; 3] = [Permanent, Transient, TimedOut];
const NOT_PERMANENT: [Outcome; 2] = [Transient, TimedOut];

/// An error type of the table, marked as its first row says.
trait Marked: Send + 'static {
    fn permanent() -> Self;
    fn transient() -> Self;
}

macro_rules! marked_with_give_up {
    ($($error:ty),+) => {$(
        impl Marked for $error {
            fn permanent() -> Self {
                GiveUp::new(ApiError::NotFound).into()
            }

            fn transient() -> Self {
                ApiError::Unavailable.into()
            }
        }
    )+};
}

marked_with_give_up!(anyhow::Error, eyre::Report, BoxError);

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum ApiError {
    NotFound,
    Unavailable,
}

impl Retryable for ApiError {
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable)
    }
}

impl Marked for ApiError {
    fn permanent() -> Self {
        Self::NotFound
    }

    fn transient() -> Self {
        Self::Unavailable
    }
}

impl Marked for io::Error {
    fn permanent() -> Self {
        ErrorKind::NotFound.into()
    }

    fn transient() -> Self {
        ErrorKind::ConnectionReset.into()
    }
}

fn is_permanent(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

/// A function that builds a policy of a retry, with this classifier, a breaker and a timeout.
macro_rules! retry {
    ($error:ty, $method:ident($($argument:expr)?)) => {
        &|| {
            let retry = Retry::builder().$method($($argument)?).build().unwrap();
            let breaker = CircuitBreaker::builder(&rt()).build().unwrap();
            let builder = Policy::<$error>::builder(&rt()).retry(retry).breaker(&breaker).timeout(SECOND);
            builder.build().unwrap()
        }
    };
}

/// The outcomes that eject the first of two endpoints. Only those may cause a failover.
///
/// It is a macro, because no one bound covers all error types that endpoints accept.
macro_rules! ejecting {
    ($policy:expr) => {{
        let mut outcomes = Vec::new();
        for outcome in ALL {
            let policy = $policy();
            let regions = Endpoints::in_order(["eu", "us"]).build(&rt()).unwrap();
            let call = async |region: Arc<&'static str>, _attempt| match *region {
                "eu" => attempt(outcome).await,
                _ => Ok(()),
            };
            let results = join_all((0..10).map(|_| regions.run(&policy, call))).await;

            let is_ejected = regions.handles()[0].stats().is_ejected;
            assert!(results.iter().all(|result| result.is_ok() == is_ejected), "{outcome:?}");
            if is_ejected {
                outcomes.push(outcome);
            }
        }
        outcomes
    }};
}

#[tokio::test(start_paused = true)]
async fn a_whole_policy_neither_retries_nor_counts_a_permanent_error() {
    macro_rules! check {
        ($error:ty, $classifier:expr, $expected:expr) => {
            let standard = || Policy::<$error>::standard(&rt(), $classifier);
            assert_eq!(retried(&standard).await, $expected);
            assert_eq!(opening_the_breaker(&standard).await, $expected);

            let from_settings = || {
                let builder = Policy::<$error>::builder(&rt());
                let builder = builder.settings(&PolicySettings::default(), $classifier).unwrap();
                builder.build().unwrap()
            };
            assert_eq!(retried(&from_settings).await, $expected);
            assert_eq!(opening_the_breaker(&from_settings).await, $expected);
        };
    }

    check!(anyhow::Error, UnlessPermanent, NOT_PERMANENT);
    check!(eyre::Report, UnlessPermanent, NOT_PERMANENT);
    check!(BoxError, UnlessPermanent, NOT_PERMANENT);
    check!(ApiError, OnlyRetryable, NOT_PERMANENT);
    check!(io::Error, give_up_if(is_permanent), NOT_PERMANENT);
    check!(anyhow::Error, Always, ALL);
}

#[tokio::test(start_paused = true)]
async fn a_retry_and_its_breaker_follow_the_classifier() {
    macro_rules! check {
        ($policy:expr, $expected:expr) => {
            assert_eq!(retried($policy).await, $expected);
            assert_eq!(opening_the_breaker($policy).await, $expected);
            assert_eq!(ejecting!($policy), $expected);
        };
    }

    check!(retry!(anyhow::Error, unless_permanent()), NOT_PERMANENT);
    check!(retry!(eyre::Report, unless_permanent()), NOT_PERMANENT);
    check!(retry!(BoxError, unless_permanent()), NOT_PERMANENT);
    check!(retry!(ApiError, only_retryable()), NOT_PERMANENT);
    check!(retry!(io::Error, give_up_if(is_permanent)), NOT_PERMANENT);
    check!(retry!(anyhow::Error, any_error()), ALL);
}

#[tokio::test(start_paused = true)]
async fn a_breaker_without_a_retry_ignores_a_permanent_error() {
    macro_rules! check {
        ($error:ty, $method:ident($($predicate:expr)?), $expected:expr) => {
            let policy = || {
                let breaker = CircuitBreaker::builder(&rt()).build().unwrap();
                let builder = Policy::<$error>::builder(&rt()).$method(&breaker $(, $predicate)?);
                builder.timeout(SECOND).build().unwrap()
            };
            assert_eq!(opening_the_breaker(&policy).await, $expected);
        };
    }

    check!(anyhow::Error, breaker(), NOT_PERMANENT);
    check!(eyre::Report, breaker(), NOT_PERMANENT);
    check!(BoxError, breaker(), NOT_PERMANENT);
    check!(ApiError, breaker_with(Retryable::is_outage), NOT_PERMANENT);
    check!(io::Error, breaker_with(|e: &io::Error| !is_permanent(e)), NOT_PERMANENT);
    check!(anyhow::Error, breaker_with(|_| true), ALL);
}

#[test]
fn a_job_is_retried_unless_its_error_is_a_give_up() {
    assert_eq!(attempts_of_a_job(anyhow::Error::permanent), 1);
    assert_eq!(attempts_of_a_job(eyre::Report::permanent), 1);
    assert_eq!(attempts_of_a_job(BoxError::permanent), 1);
    assert_eq!(attempts_of_a_job(|| GiveUp::new(ApiError::permanent())), 1);
    assert_eq!(attempts_of_a_job(|| GiveUp::new(io::Error::permanent())), 1);

    assert_eq!(attempts_of_a_job(anyhow::Error::transient), 3);
    assert_eq!(attempts_of_a_job(ApiError::permanent), 3);
    assert_eq!(attempts_of_a_job(io::Error::permanent), 3);
}

#[tokio::test(start_paused = true)]
async fn anyhow_hides_an_implementation_of_retryable() {
    let policy = Policy::<anyhow::Error>::standard(&rt(), UnlessPermanent);
    let hidden = async |_attempt| Err::<(), _>(ApiError::NotFound.into());
    assert_eq!(policy.run(hidden).await.unwrap_err().attempts(), 3);
}

async fn attempt<E: Marked>(outcome: Outcome) -> Result<(), E> {
    match outcome {
        Permanent => Err(E::permanent()),
        Transient => Err(E::transient()),
        TimedOut => pending().await,
    }
}

/// The outcomes after which a new policy makes another attempt.
async fn retried<E: Marked>(policy: &dyn Fn() -> Policy<E>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for outcome in ALL {
        let result = policy().run(|_attempt| attempt::<E>(outcome)).await;
        if result.is_err_and(|error| error.attempts() > 1) {
            outcomes.push(outcome);
        }
    }
    outcomes
}

/// The outcomes of which ten in a row make a new policy reject a call that would succeed.
async fn opening_the_breaker<E: Marked>(policy: &dyn Fn() -> Policy<E>) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for outcome in ALL {
        let policy = policy();
        join_all((0..10).map(|_| policy.run_once(|_attempt| attempt::<E>(outcome)))).await;
        if policy.run(async |_attempt| Ok(())).await.is_err() {
            outcomes.push(outcome);
        }
    }
    outcomes
}

/// How many of its three attempts a job uses if each fails with `error`.
fn attempts_of_a_job<E: Into<BoxError> + 'static>(error: fn() -> E) -> u32 {
    let attempts = AtomicU32::new(0);
    Sim::run(0, async |sim| {
        let builder = JobQueue::<u32>::builder("mails").max_attempts(3);
        let queue = builder.build(&sim, MemoryStore::new()).unwrap();
        queue.push(&1).await.unwrap();

        let handler = async |job: Job<u32>| {
            attempts.store(job.attempt(), Ordering::Relaxed);
            Err::<(), _>(error())
        };
        queue.run(1, handler).until_empty().await.into_result().unwrap();
    });
    attempts.into_inner()
}
