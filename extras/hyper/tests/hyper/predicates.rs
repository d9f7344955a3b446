//! A breaker obeys a predicate that judges the boxed error of a `POST`.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use axum::Router;
use axum::body::{Body, Bytes};
use futures_util::future::pending;
use futures_util::{FutureExt, stream};
use http::{Method, Request};
use mtaio::policy::{CircuitBreaker, OnlyRetryable, Policy, PolicyError, PolicySettings};
use mtaio::time::{Deadline, Elapsed};
use mtaio::{Retryable, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::ClientError;
use mtaio_hyper::{Client, RequestError, Server};
use mtaio_sim::net::{Host, Net};
use tower::{Layer, Service, ServiceExt, service_fn};

use crate::common::*;

type BoxError = Box<dyn Error + Send + Sync>;
type Predicate = fn(&BoxError) -> bool;

#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    Timeout,
    Deadline,
    /// The layer's own deadline ends its last attempt.
    LayerDeadline,
    FailedBody,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Counted {
    Success,
    Failure,
    Neither,
}

async fn lost_post(net: &Net, end: End) -> ClientError<RequestError> {
    failed_request(net, Method::POST, end).await
}

/// Sends a request to a host that never responds.
pub(crate) async fn failed_request(
    net: &Net,
    method: Method,
    end: End,
) -> ClientError<RequestError> {
    let hung = Router::new().fallback(async |_: Bytes| pending::<()>().await);
    let _api = Running::simulated(net, "api", Server::builder(), hung);
    let host = net.host("client");
    let mut settings = PolicySettings::default();
    if matches!(end, End::Timeout) {
        settings.deadline = Some(secs(50)); // Enough for all attempts.
    }
    let client =
        ClientLayer::with_settings(&host, &settings).unwrap().streaming().wrap(Client::new(&host));
    let body = match end {
        End::FailedBody => {
            Body::from_stream(stream::iter([Ok("a"), Err(io::Error::other("gone"))]))
        }
        End::Timeout | End::Deadline | End::LayerDeadline => Body::empty(),
    };
    let deadline = Deadline::after(&host, secs(if matches!(end, End::Deadline) { 1 } else { 60 }));
    let request = Request::builder().method(method).uri("http://api/").body(body).unwrap();
    deadline.run(&host, client.send(request)).await.unwrap().unwrap_err()
}

fn counted(breaker: &CircuitBreaker) -> Counted {
    match (breaker.stats().calls, breaker.stats().failures) {
        (0, _) => Counted::Neither,
        (_, 0) => Counted::Success,
        _ => Counted::Failure,
    }
}

async fn judge<E>(host: &Host, error: E, is_failure: impl Fn(&E) -> bool) -> Counted {
    let breaker = CircuitBreaker::builder(host).build().unwrap();
    assert!(breaker.run_with(async { Err::<(), _>(error) }, is_failure).await.is_err());
    counted(&breaker)
}

/// Checks `breaker_with`, and `run_with` on an application's error that wraps the client's.
fn check(end: End, expected: Counted, predicates: &[Predicate]) {
    for (index, is_failure) in predicates.iter().enumerate() {
        simulate(1, async |net| {
            let host = net.host("client");
            let error = BoxError::from(lost_post(&net, end).await);
            let breaker = CircuitBreaker::builder(&host).build()?;
            let policy = Policy::builder(&host).breaker_with(&breaker, *is_failure).build()?;
            let slot = Mutex::new(Some(error));
            let call = |_| async { Err::<(), _>(slot.lock().unwrap().take().unwrap()) };
            let nested = BoxError::from(Wrapper(policy.run(call).await.unwrap_err()));
            assert_eq!(counted(&breaker), expected, "{end:?}, predicate {index} in a policy");

            let found = judge(&host, nested, is_failure).await;
            assert_eq!(found, expected, "{end:?}, predicate {index}");
            Ok(())
        });
    }
}

#[derive(Debug)]
struct Wrapper(PolicyError<BoxError>);

impl std::fmt::Display for Wrapper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the order failed")
    }
}

impl Error for Wrapper {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&**self.0.failed()?)
    }
}

fn is_timeout(error: &BoxError) -> bool {
    successors(Some(&**error as &dyn Error), |&error| error.source()).any(|error| {
        error.is::<Elapsed>()
            || error.downcast_ref().is_some_and(ClientError::<RequestError>::is_timeout)
    })
}

#[test]
fn a_predicate_can_exclude_timeouts_in_any_order() {
    let by_outage: [Predicate; 2] =
        [|e| e.is_outage() && !is_timeout(e), |e| !is_timeout(e) && e.is_outage()];
    check(End::Timeout, Counted::Success, &by_outage);
    check(End::Deadline, Counted::Success, &by_outage);

    let by_retry: [Predicate; 2] =
        [|e| e.is_retryable() && !is_timeout(e), |e| !is_timeout(e) && e.is_retryable()];
    check(End::Timeout, Counted::Success, &by_retry);
}

#[test]
fn is_outage_counts_a_post_that_a_deadline_has_ended() {
    let predicates: [Predicate; 3] = [
        |e| e.is_outage(),
        |e| e.is_outage() || e.is_retryable(),
        |e| e.is_retryable() || e.is_outage(),
    ];
    check(End::Deadline, Counted::Failure, &predicates);
}

#[test]
fn is_retryable_counts_a_lost_post_unless_a_deadline_has_ended_it() {
    let predicates: [Predicate; 3] = [
        |e| e.is_retryable(),
        |e| e.is_outage() && e.is_retryable(),
        |e| e.is_retryable() && e.is_outage(),
    ];
    check(End::Timeout, Counted::Failure, &predicates);
    check(End::Deadline, Counted::Neither, &predicates);
}

#[test]
fn a_failed_request_body_is_neither_a_failure_nor_a_success() {
    let predicates: [Predicate; 4] = [
        |e| e.is_outage(),
        |e| e.is_retryable(),
        |e| e.is_outage() && !is_timeout(e),
        |e| !is_timeout(e) && e.is_outage(),
    ];
    check(End::FailedBody, Counted::Neither, &predicates);

    simulate(1, async |net| {
        let host = net.host("client");
        let error = lost_post(&net, End::FailedBody).await;
        assert_eq!(judge(&host, error, Retryable::is_outage).await, Counted::Neither);
        Ok(())
    });
}

#[test]
fn a_failed_request_body_is_neutral_without_a_layer() {
    simulate(1, async |net| {
        let error = lost_post(&net, End::FailedBody).await.into_inner().unwrap();
        let found = judge(&net.host("client"), error, Retryable::is_outage).await;
        assert_eq!(found, Counted::Neither);
        Ok(())
    });
}

#[test]
fn only_retryable_counts_only_what_the_host_is_to_blame_for() {
    for (end, expected) in
        [(End::Timeout, (1, 1)), (End::Deadline, (0, 0)), (End::FailedBody, (0, 0))]
    {
        simulate(1, async |net| {
            let settings = PolicySettings { retry: None, ..PolicySettings::default() };
            let policy = Policy::builder(&net.host("client")).settings(&settings, OnlyRetryable)?;
            let policy = policy.build()?;
            let slot = Mutex::new(Some(BoxError::from(lost_post(&net, end).await)));
            let call = |_| async { Err::<(), _>(slot.lock().unwrap().take().unwrap()) };
            policy.run(call).await.unwrap_err();

            let stats = policy.breaker_stats().unwrap();
            assert_eq!((stats.calls, stats.failures), expected, "{end:?}");
            Ok(())
        });
    }
}

#[test]
fn a_lost_post_is_not_retryable_after_a_predicate_has_returned_or_panicked() {
    simulate(1, async |net| {
        let host = net.host("client");
        let error = BoxError::from(lost_post(&net, End::Timeout).await);
        assert_eq!(judge(&host, &error, |e| e.is_retryable()).await, Counted::Failure);
        assert!(!error.is_retryable());

        let call = judge(&host, &error, |_| std::panic::resume_unwind(Box::new(())));
        assert!(catch_unwind(AssertUnwindSafe(|| call.now_or_never())).is_err());
        assert!(!error.is_retryable());
        Ok(())
    });
}

#[test]
fn a_breaker_layer_around_a_boxed_error_can_be_spawned() {
    async fn find(_: u32) -> Result<(), BoxError> {
        Err(mtaio::GiveUp::new("404").into())
    }

    mtaio_sim::Sim::run(0, async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let policy = Policy::builder(&rt).breaker(&breaker).build().unwrap();
        let mut service = policy.layer().layer(service_fn(find));
        let call = async move { service.ready().await.unwrap().call(7).await.unwrap_err() };
        rt.spawn(call).await.unwrap();
        assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, 0));
    });
}
