//! `give_up_if`, on a retry and as the classifier of a whole policy.

use std::assert_matches;
use std::error::Error;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, TryStreamExt, stream};
use mtaio::policy::{
    Attempt, Classify, Endpoints, GiveUpIf, HedgeSettings, LogErrors, Policy, PolicyError,
    PolicySettings, Retry, RetrySettings, UnlessPermanent, Verdict, give_up_if,
};
use mtaio::time::Jitter;
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Census, WORKER, done_or_dropped, first_seeds, in_virtual_time, on_every_runtime, scaled,
};

use crate::policy::retry::{SECOND, ms};

on_every_runtime!(seeds = 10;
    a_retry_stops_at_the_first_permanent_error,
    concurrent_permanent_errors_leave_the_breaker_closed,
    a_panic_in_the_predicate_fails_only_its_call,
);

in_virtual_time!(seeds = 20;
    timeouts_are_retried_unless_the_call_is_not_idempotent,
    a_requested_delay_is_honored_unless_the_error_is_permanent,
    other_errors_open_the_breaker_and_permanent_ones_close_it,
    a_hedge_that_ends_in_a_permanent_error_is_not_retried,
    endpoints_are_blamed_only_for_other_errors,
    the_predicate_survives_a_reload,
    a_stream_is_retried_until_a_permanent_error,
    a_delay_that_a_stream_requests_pauses_its_endpoint,
    a_permanent_error_midway_is_a_failure_but_requests_no_delay,
);

fn is_missing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

fn missing() -> io::Error {
    ErrorKind::NotFound.into()
}

fn reset() -> io::Error {
    ErrorKind::ConnectionReset.into()
}

fn busy(delay: Duration) -> io::Error {
    io::Error::other(RetryAfter::new(delay, "busy"))
}

fn policy(rt: &impl Runtime, settings: &PolicySettings) -> Policy<io::Error> {
    let policy = Policy::builder(rt).settings(settings, give_up_if(is_missing));
    policy.expect("valid settings").build().expect("valid settings")
}

/// Makes a call whose attempts all fail with `error`.
async fn fail(policy: &Policy<io::Error>, error: fn() -> io::Error) -> PolicyError<io::Error> {
    policy.run(async move |_| Err::<(), _>(error())).await.expect_err("the call should fail")
}

#[test]
fn it_inspects_plain_and_boxed_errors() {
    fn check<E>(classify: impl Classify<E>, wrap: fn(io::Error) -> E) {
        let judge = |error| {
            let error = wrap(error);
            (classify.classify(&error), classify.is_outage(&error))
        };
        assert_eq!(judge(io::Error::other("gone")), (Verdict::Stop, false));
        assert_eq!(judge(io::Error::other(GiveUp::new("invalid"))), (Verdict::Stop, false));
        assert_eq!(judge(busy(SECOND)), (Verdict::After(SECOND), true));
        assert_eq!(judge(reset()), (Verdict::Again, true));
    }

    fn is_gone<E: ToString>(error: &E) -> bool {
        error.to_string() == "gone"
    }

    check(give_up_if(is_gone::<io::Error>), |error| error);
    check(LogErrors(give_up_if(is_gone::<io::Error>)), |error| error);
    check(give_up_if(is_gone::<Arc<io::Error>>), Arc::new);
    check(give_up_if(is_gone::<anyhow::Error>), Into::into);
    check(give_up_if(is_gone::<eyre::Report>), Into::into);
    check(give_up_if(is_gone::<Box<dyn Error>>), Into::into);
    check(give_up_if(is_gone::<Box<dyn Error + Send + Sync>>), Into::into);
    check(give_up_if(is_gone::<Arc<dyn Error + Send + Sync>>), |error| Arc::new(error));
}

async fn a_retry_stops_at_the_first_permanent_error<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).max_attempts(5).give_up_if(is_missing as fn(&_) -> _);
    let retry: Retry<GiveUpIf<io::Error>> = retry.build().expect("valid settings");
    let call = async |attempt: Attempt| {
        Err::<(), _>(if attempt.number() < 3 { reset() } else { missing() })
    };

    let own_rt = rt.clone();
    let task = rt.spawn(async move { retry.run(&own_rt, call).await });
    let error = task.await.expect("no panic").expect_err("the call should fail");
    assert_eq!((error.attempts, error.last.kind()), (3, ErrorKind::NotFound));
}

async fn concurrent_permanent_errors_leave_the_breaker_closed<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings { deadline: None, timeout: None, ..<_>::default() });
    let tasks = (0..50).map(|_| {
        let policy = policy.clone();
        rt.spawn(async move { fail(&policy, missing).await })
    });

    for error in join_all(tasks).await {
        assert_matches!(error.expect("no panic"), PolicyError::Failed(_));
    }
    let stats = policy.breaker_stats().expect("it has a breaker");
    assert_eq!((stats.calls, stats.failures), (50, 0));
}

async fn a_panic_in_the_predicate_fails_only_its_call<R: Runtime>(rt: R) {
    let classify = give_up_if(|error: &io::Error| {
        assert!(is_missing(error), "a bug in the predicate");
        true
    });
    let settings = PolicySettings { deadline: None, timeout: None, ..<_>::default() };
    let policy = Policy::builder(&rt).settings(&settings, classify).expect("valid settings");
    let policy = policy.build().expect("valid settings");
    let endpoints = Endpoints::in_order(["a"]).build(&rt).expect("valid settings");

    for _ in 0..2 {
        assert!(AssertUnwindSafe(fail(&policy, reset)).catch_unwind().await.is_err());
        let call = endpoints.run(&policy, async |_, _| Err::<(), _>(reset()));
        assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());

        assert_eq!(endpoints.stats().endpoints[0].in_flight, 0);
        assert_matches!(fail(&policy, missing).await, PolicyError::Failed(_));
        assert_eq!(endpoints.run(&policy, async |_, _| Ok(7)).await.ok(), Some(7));
    }
}

async fn timeouts_are_retried_unless_the_call_is_not_idempotent<R: Runtime>(rt: R) {
    let hangs = |_| pending::<io::Result<()>>();
    for (retry, expected) in [(Retry::builder(), 3), (Retry::builder().idempotent(false), 1)] {
        let retry = retry.give_up_if(is_missing).build().expect("valid settings");
        let policy = Policy::builder(&rt).retry(retry).timeout(SECOND);
        let policy = policy.build().expect("valid settings");

        assert_eq!(policy.run(hangs).await.expect_err("a timeout").attempts(), expected);
        assert_eq!(policy.run_once(hangs).await.expect_err("a timeout").attempts(), 1);
    }
}

async fn a_requested_delay_is_honored_unless_the_error_is_permanent<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings::default());
    let start = rt.now();
    let both = || io::Error::new(ErrorKind::NotFound, RetryAfter::new(SECOND, "busy"));
    assert_eq!((fail(&policy, both).await.attempts(), rt.now()), (1, start));

    assert_eq!(fail(&policy, || busy(5 * SECOND)).await.attempts(), 3);
    assert!(rt.now() - start >= 10 * SECOND);
}

async fn other_errors_open_the_breaker_and_permanent_ones_close_it<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings { retry: None, budget: None, ..<_>::default() });
    for _ in 0..2 {
        for _ in 0..20 {
            fail(&policy, reset).await;
        }
        assert_matches!(fail(&policy, missing).await, PolicyError::Open(_));

        rt.sleep(5 * SECOND).await;
        for _ in 0..10 {
            assert_matches!(fail(&policy, missing).await, PolicyError::Failed(_));
        }
    }
}

async fn a_hedge_that_ends_in_a_permanent_error_is_not_retried<R: Runtime>(rt: R) {
    let hedge = Some(HedgeSettings { after: ms(50), at_most: 2 });
    let policy = policy(&rt, &PolicySettings { hedge, budget: None, ..<_>::default() });
    let calls = AtomicUsize::new(0);
    let call = async |_| {
        calls.fetch_add(1, Ordering::SeqCst);
        rt.sleep(ms(100)).await;
        Err::<(), _>(missing())
    };

    assert_matches!(policy.run(call).await, Err(PolicyError::Failed(_)));
    let stats = policy.breaker_stats().expect("it has a breaker");
    assert_eq!((calls.into_inner(), stats.calls, stats.failures), (2, 2, 0));
}

async fn endpoints_are_blamed_only_for_other_errors<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings::default());
    let endpoints = Endpoints::in_order(["a", "b"]).build(&rt).expect("valid settings");
    let call = async |error: fn() -> io::Error| {
        let only_b = async move |host: Arc<&str>, _| (*host == "b").then_some(()).ok_or_else(error);
        endpoints.run(&policy, only_b).await.is_ok()
    };

    for _ in 0..20 {
        assert!(!call(missing).await, "a permanent error should not fail over");
    }
    let first = endpoints.stats().endpoints.remove(0);
    assert_eq!((first.attempts, first.failures, first.throttled), (20, 0, 0));

    for _ in 0..20 {
        assert!(call(reset).await);
    }
    assert!(endpoints.stats().endpoints[0].is_ejected);
}

async fn the_predicate_survives_a_reload<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings { retry: None, budget: None, ..<_>::default() });
    let retry = Some(RetrySettings { max_attempts: 5, ..RetrySettings::default() });
    policy.apply(&PolicySettings { retry, ..<_>::default() }).expect("valid settings");

    assert_eq!(fail(&policy, missing).await.attempts(), 1);
    assert_eq!(fail(&policy, reset).await.attempts(), 5);
    assert_eq!(policy.breaker_stats().expect("it has a breaker").failures, 5);
}

async fn a_stream_is_retried_until_a_permanent_error<R: Runtime>(rt: R) {
    let policy = policy(&rt, &PolicySettings::default());
    let open = async |attempt: Attempt| {
        Ok(stream::iter([Err::<(), _>(if attempt.is_first() { reset() } else { missing() })]))
    };

    let error = policy.run_stream(open).await.expect_err("the call should fail");
    assert_eq!((error.attempts(), error.failed().is_some_and(is_missing)), (2, true));
}

async fn a_delay_that_a_stream_requests_pauses_its_endpoint<R: Runtime>(rt: R) {
    let retry = Retry::builder().give_up_if(is_missing).build().expect("valid settings");
    let policy = Policy::builder(&rt).retry(retry).build().expect("valid settings");
    let endpoints = Endpoints::in_order(["a"]).build(&rt).expect("valid settings");

    let open = async |_, _| Ok(stream::iter([Ok(1), Err(busy(5 * SECOND))]));
    let items = endpoints.run_stream(&policy, open).await.expect("the first item");
    assert!(items.try_collect::<Vec<u32>>().await.is_err());
    assert_eq!(endpoints.stats().endpoints[0].paused_for, Some(5 * SECOND));
}

async fn a_permanent_error_midway_is_a_failure_but_requests_no_delay<R: Runtime>(rt: R) {
    let retry = Retry::builder().give_up_if(is_missing).build().expect("valid settings");
    let boxed = Policy::builder(&rt).retry(retry).build().expect("valid settings");
    let both = || io::Error::new(ErrorKind::NotFound, RetryAfter::new(SECOND, "busy"));

    for policy in [boxed, policy(&rt, &PolicySettings::default())] {
        let endpoints = Endpoints::in_order(["a"]).build(&rt).expect("valid settings");
        let open = async move |_, _| Ok(stream::iter([Ok(1), Err(both())]));
        let items = endpoints.run_stream(&policy, open).await.expect("the first item");
        assert!(items.try_collect::<Vec<u32>>().await.is_err());

        let stats = endpoints.stats().endpoints.remove(0);
        assert_eq!((stats.failures, stats.paused_for), (1, None));
    }
}

#[test]
fn a_cancelled_call_leaves_nothing_behind() {
    mtaio_test::survives(async |rt| {
        let hedge = Some(HedgeSettings { after: ms(5), at_most: 2 });
        let policy = policy(&rt, &PolicySettings { hedge, ..<_>::default() });
        let census = Census::default();
        let (own_rt, own_policy, own_census) = (rt.clone(), policy.clone(), census.clone());
        let worker = rt.spawn_named(WORKER, async move {
            let call = async |attempt: Attempt| {
                let _alive = own_census.enter();
                own_rt.sleep(ms(10)).await;
                Err::<(), _>(if attempt.is_first() { reset() } else { missing() })
            };
            own_policy.run(call).await
        });

        if let Some(result) = done_or_dropped(worker.await) {
            assert!(result.is_err());
        }
        assert_eq!(census.now(), 0);
        assert_matches!(fail(&policy, missing).await, PolicyError::Failed(_));
    });
}

/// Makes calls that end at random, directly and through endpoints, and describes all that a caller
/// or an operator can see of them. `mark` converts each error.
///
/// It is a macro, because no one bound covers all error types that endpoints accept.
macro_rules! history {
    ($seed:expr, $classify:expr, $mark:expr) => {{
        let (seed, classify, mark): (u64, _, fn(io::Error) -> _) = ($seed, $classify, $mark);
        Sim::run(seed, async |rt| {
            let settings = PolicySettings {
                hedge: seed
                    .is_multiple_of(2)
                    .then_some(HedgeSettings { after: ms(50), at_most: 2 }),
                retry: Some(RetrySettings { jitter: Jitter::None, ..RetrySettings::default() }),
                timeout: Some(SECOND),
                ..PolicySettings::default()
            };
            let policy =
                Policy::builder(&rt).settings(&settings, classify).expect("valid settings");
            let policy = policy.build().expect("valid settings");
            let endpoints = Endpoints::in_order([0, 1]).build(&rt).expect("valid settings");
            let call = async || {
                rt.sleep(ms(rt.entropy() % 80)).await;
                Err(mark(match rt.entropy() % 8 {
                    0 => return Ok(()),
                    1 => pending().await,
                    2 => busy(ms(300)),
                    3 => io::Error::other(GiveUp::new("invalid")),
                    4 | 5 => missing(),
                    _ => reset(),
                }))
            };

            let mut history = Vec::new();
            for _ in 0..40 {
                let direct = policy.run(|_| call()).await.map_err(|error| error.attempts());
                let routed = endpoints.run(&policy, |_, _| call()).await;
                let routed = routed.map_err(|error| error.attempts());
                let stats = (policy.breaker_stats(), endpoints.stats());
                history.push(format!("{:?} {direct:?} {routed:?} {stats:?}", rt.now()));
            }
            history
        })
    }};
}

#[test]
fn a_permanent_error_has_exactly_the_effects_of_a_give_up() {
    let mark = |error: io::Error| match is_missing(&error) {
        true => anyhow::Error::new(GiveUp::new(error)),
        false => anyhow::Error::new(error),
    };
    for seed in first_seeds(scaled(200)) {
        let expected = history!(seed, UnlessPermanent, mark);
        let found = history!(seed, give_up_if(is_missing), |error| error);
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
