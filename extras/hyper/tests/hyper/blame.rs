//! Tests each cell of the table of retries and blame in `docs/internals/limiters_and_breakers.md`,
//! and a recipe that relies on it.

use std::cell::RefCell;
use std::error::Error;
use std::future::{Ready, pending, ready};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use http::{Method, StatusCode};
use mtaio::policy::{
    BreakerStats, CircuitBreaker, Classify, Endpoints, OnlyRetryable, Policy, PolicySettings,
    Retry, RetryBuilder, UnlessPermanent, Verdict,
};
use mtaio::{GiveUp, RetryAfter, Retryable};
use mtaio_http::client::Failure;
use mtaio_sim::net::{Host, Net};

use crate::common::{secs, simulate};
use crate::predicates::{End, failed_request};

/// A boxed error that several calls can return.
type Boxed = Arc<dyn Error + Send + Sync>;
/// An error whose own `Retryable` implementation decides.
type Shared = Arc<dyn Retryable + Send + Sync>;

#[test]
fn retries_and_blame_follow_the_table() {
    let page = include_str!("../../../../docs/internals/limiters_and_breakers.md");
    let lines = page.lines().skip_while(|line| !line.starts_with("| error | retry: "));
    let rows: Vec<&str> = lines.skip(2).take_while(|line| line.starts_with('|')).collect();
    assert_eq!(rows.len(), 15);

    let wrong = RefCell::new(Vec::new());
    for row in rows {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        simulate(1, async |net| {
            let found = observe(&net, cells[0]).await;
            if found != cells[1..] {
                wrong.borrow_mut().push(format!("expected {row}, found {found:?}"));
            }
            Ok(())
        });
    }
    assert!(wrong.borrow().is_empty(), "{:#?}", wrong.borrow());
}

/// Produces the error of a row, and returns its cells.
async fn observe(net: &Net, row: &str) -> [&'static str; 7] {
    let rt = net.host("client");
    let status = |status, retry_after| Arc::new(Failure::Status { status, retry_after });
    let failed = async |method, end| Arc::new(failed_request(net, method, end).await);
    let error: Boxed = match row {
        "another crate's error" => Arc::new(io::Error::other("reset")),
        "`GiveUp`" => Arc::new(GiveUp::new("invalid")),
        "`RetryAfter`" => Arc::new(RetryAfter::new(secs(1), "busy")),
        "`Failure::Status` 503" => status(StatusCode::SERVICE_UNAVAILABLE, None),
        "`Failure::Status` 503 that forbids a retry" => {
            status(StatusCode::SERVICE_UNAVAILABLE, Some(Duration::MAX))
        }
        "`Failure::Unrepeatable`" => {
            Arc::new(Failure::Unrepeatable { status: StatusCode::BAD_GATEWAY, retry_after: None })
        }
        "`Failure::Status` 429" => status(StatusCode::TOO_MANY_REQUESTS, None),
        "a `GET` times out" => failed(Method::GET, End::Timeout).await,
        "a `POST` times out" => failed(Method::POST, End::Timeout).await,
        "a `POST` times out, not boxed" => {
            return cells(&rt, failed(Method::POST, End::Timeout).await, None).await;
        }
        "a `GET` is retried until `ClientLayer`'s own deadline" => {
            failed(Method::GET, End::LayerDeadline).await
        }
        "a `GET` misses its caller's deadline" => failed(Method::GET, End::Deadline).await,
        "a `POST` misses its caller's deadline" => failed(Method::POST, End::Deadline).await,
        "the body of a `PUT` fails" => failed(Method::PUT, End::FailedBody).await,
        "the body of a `POST` fails" => failed(Method::POST, End::FailedBody).await,
        _ => panic!("the row \"{row}\" has no test"),
    };
    cells(&rt, Arc::new(Arc::clone(&error)), Some(error)).await
}

async fn cells(rt: &Host, error: Shared, boxed: Option<Boxed>) -> [&'static str; 7] {
    assert_eq!(retried(rt, &error, Retry::builder().any_error()).await, "yes");
    if let Some(boxed) = &boxed {
        let breaker = CircuitBreaker::builder(rt).build().unwrap();
        assert!(breaker.run(fail(boxed)).await.is_err());
        assert_eq!(counted(&breaker.stats()), by_settings(rt, boxed, UnlessPermanent).await);
    }

    [
        retried(rt, &error, Retry::builder().only_retryable()).await,
        match &boxed {
            Some(boxed) => retried(rt, boxed, Retry::builder().unless_permanent()).await,
            None => "n/a",
        },
        by_predicate(rt, &error, Retryable::is_retryable).await,
        by_predicate(rt, &error, Retryable::is_outage).await,
        by_settings(rt, &error, OnlyRetryable).await,
        match &boxed {
            Some(boxed) => by_settings(rt, boxed, UnlessPermanent).await,
            None => "n/a",
        },
        by_endpoint(rt, &error).await,
    ]
}

async fn retried<E: Clone>(
    rt: &Host,
    error: &E,
    retry: RetryBuilder<impl Classify<E>>,
) -> &'static str {
    let error = retry.build().unwrap().run(rt, |_| fail(error)).await.unwrap_err();
    if error.attempts > 1 { "yes" } else { "no" }
}

async fn by_predicate(rt: &Host, error: &Shared, is_failure: fn(&Shared) -> bool) -> &'static str {
    let breaker = CircuitBreaker::builder(rt).build().unwrap();
    assert!(breaker.run_with(fail(error), is_failure).await.is_err());
    counted(&breaker.stats())
}

async fn by_settings<E: Clone + Send + Sync + 'static>(
    rt: &Host,
    error: &E,
    classify: impl Classify<E> + Clone + Send + Sync + 'static,
) -> &'static str {
    let settings = PolicySettings { retry: None, ..PolicySettings::default() };
    let policy = Policy::builder(rt).settings(&settings, classify).unwrap().build().unwrap();
    assert!(policy.run(|_| fail(error)).await.is_err());
    counted(&policy.breaker_stats().unwrap())
}

/// Makes an error fit for endpoints, and shows them only its `Retryable` methods.
#[derive(Clone, thiserror::Error)]
#[error("{self:?}")]
struct Opaque(Shared);

impl std::fmt::Debug for Opaque {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the call failed")
    }
}

impl Retryable for Opaque {
    fn is_retryable(&self) -> bool {
        self.0.is_retryable()
    }

    fn retry_after(&self) -> Option<Duration> {
        self.0.retry_after()
    }

    fn is_outage(&self) -> bool {
        self.0.is_outage()
    }

    fn is_service_at_fault(&self) -> Option<bool> {
        self.0.is_service_at_fault()
    }
}

async fn by_endpoint(rt: &Host, error: &Shared) -> &'static str {
    let endpoints = Endpoints::in_order(["api"]).build(rt).unwrap();
    let retry = Retry::builder().max_attempts(1).only_retryable().build().unwrap();
    let policy = Policy::builder(rt).retry(retry).build().unwrap();
    let error = Opaque(Arc::clone(error));
    assert!(endpoints.run(&policy, |_, _| fail(&error)).await.is_err());

    let stats = &endpoints.stats().endpoints[0];
    match (stats.failures, stats.throttled) {
        (0, 0) => "not blamed",
        (0, _) => "throttled",
        _ => "failure",
    }
}

fn counted(stats: &BreakerStats) -> &'static str {
    match (stats.calls, stats.failures) {
        (0, _) => "neither",
        (_, 0) => "success",
        _ => "failure",
    }
}

fn fail<E: Clone>(error: &E) -> Ready<Result<(), E>> {
    ready(Err(error.clone()))
}

/// The recipe "Retrying around the client" in `docs/http/http.md`.
#[test]
fn a_retry_around_the_client_repeats_only_what_is_safe() {
    // Without a method, the call hangs until the policy's own timeout.
    for (method, expected) in [(Some(Method::GET), 3), (Some(Method::POST), 1), (None, 1)] {
        simulate(1, async |net| {
            let rt = net.host("client");
            let error: Option<Boxed> = match method.clone() {
                Some(method) => Some(Arc::new(failed_request(&net, method, End::Timeout).await)),
                None => None,
            };
            let retry = Retry::builder().classify(|error: &Boxed| Verdict::of(&**error));
            let policy = Policy::builder(&rt).retry(retry.build()?).timeout(secs(1)).build()?;

            let attempts = AtomicU32::new(0);
            let call = policy.run(|_| async {
                attempts.fetch_add(1, Ordering::Relaxed);
                match &error {
                    Some(error) => fail(error).await,
                    None => pending().await,
                }
            });
            assert!(call.await.is_err());
            assert_eq!(attempts.into_inner(), expected, "{method:?}");
            Ok(())
        });
    }
}
