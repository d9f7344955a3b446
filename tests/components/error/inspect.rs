//! The cause of a failure is found however it is wrapped.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use anyhow::anyhow;
use mtaio::error::{FlattenErr, find_cause, is_rejected, is_timed_out};
use mtaio::executor::RunError;
use mtaio::limit::{AcquireError, WeightError};
use mtaio::policy::{
    BreakerSettings, CircuitBreaker, Policy, PolicySettings, Retry, UnlessPermanent,
};
use mtaio::queue::PutError;
use mtaio::time::{Deadline, timeout};
use mtaio::{Error, GiveUp, JoinError, RetryAfter, Runtime, TtlCache};
use mtaio_sim::Sim;

use super::{NotFound, ShopError, not_found};

const SECOND: Duration = Duration::from_secs(1);

fn status(error: &ShopError) -> u16 {
    match find_cause(error) {
        Some(ShopError::NotFound(_)) => 404,
        _ if is_rejected(error) => 503,
        _ if is_timed_out(error) => 504,
        _ => 500,
    }
}

#[test]
fn caches_do_not_change_the_status() {
    Sim::run(0, async |rt| {
        let elapsed = timeout(&rt, SECOND, pending::<()>()).await.unwrap_err();
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        breaker.force_open();
        let open = breaker.try_begin().err().unwrap();
        let cache = TtlCache::<u32, ()>::new(&rt, 10).unwrap();

        for (mut error, expected) in [
            (ShopError::NotFound(not_found()), 404),
            (Error::from(elapsed).into(), 504),
            (Error::from(RunError::Elapsed(elapsed)).into(), 504),
            (Error::from(open).into(), 503),
            (Error::from(RetryAfter::new(SECOND, open)).into(), 503),
            (Error::from(AcquireError::Elapsed(elapsed)).into(), 503),
            (Error::from(WeightError::new(2, 1)).into(), 503),
            (Error::from(PutError::Full(())).into(), 503),
            (Error::from(PutError::Closed(())).into(), 500),
            (Error::from(RunError::Cancelled).into(), 500),
        ] {
            for caches in 0..3 {
                assert_eq!(status(&error), expected, "{error} behind {caches} caches");
                let load = cache.get_or_load(&1, async || Err(error));
                error = load.await.flatten_err().unwrap_err().into();
            }
        }
    });
}

#[test]
fn markers_do_not_hide_their_cause() {
    assert!(find_cause::<NotFound>(&GiveUp::new(not_found())).is_some());
    assert!(find_cause::<NotFound>(&RetryAfter::new(SECOND, not_found())).is_some());
    assert!(is_rejected(&GiveUp::new(AcquireError::RuntimeGone)));
}

#[test]
fn pointers_and_io_errors_do_not_hide_their_contents() {
    let erased: Arc<dyn std::error::Error + Send + Sync> = Arc::new(not_found());
    for error in [
        anyhow::Error::new(erased),
        Arc::new(not_found()).into(),
        Box::new(not_found()).into(),
        io::Error::other(not_found()).into(),
        Arc::new(io::Error::other(GiveUp::new(not_found()))).into(),
    ] {
        assert!(find_cause::<NotFound>(error.as_ref()).is_some(), "{error:?}");
    }
}

#[test]
fn an_io_timeout_is_recognized_wherever_it_can_be_found() {
    type Wrap = fn(io::Error) -> io::Error;
    let wrappers: [Wrap; 6] = [
        |error| error,
        io::Error::other,
        |error| io::Error::other(Box::new(error)),
        |error| io::Error::other(Arc::new(error)),
        |error| io::Error::other(Arc::new(error) as Arc<dyn std::error::Error + Send + Sync>),
        |error| io::Error::other(GiveUp::new(error)),
    ];

    for kind in [io::ErrorKind::TimedOut, io::ErrorKind::BrokenPipe] {
        for (outer, inner) in wrappers.iter().flat_map(|outer| wrappers.map(|inner| (outer, inner)))
        {
            let wrapped = || outer(inner(kind.into()));
            for error in
                [anyhow::Error::new(wrapped()), anyhow!(Box::new(wrapped())).context("asking")]
            {
                let found = find_cause::<io::Error>(error.as_ref()).map(io::Error::kind);
                assert_eq!(found, Some(kind), "{error:?}");
                assert_eq!(
                    is_timed_out(error.as_ref()),
                    kind == io::ErrorKind::TimedOut,
                    "{error:?}"
                );
            }
        }
    }
}

#[test]
fn a_transparent_variant_hides_an_io_timeout() {
    #[derive(Debug, thiserror::Error)]
    enum DiskError {
        #[error(transparent)]
        Transparent(io::Error),
        #[error("the disk failed")]
        WithMessage(#[source] io::Error),
    }

    assert!(!is_timed_out(&DiskError::Transparent(io::ErrorKind::TimedOut.into())));
    assert!(is_timed_out(&DiskError::WithMessage(io::ErrorKind::TimedOut.into())));
}

#[test]
fn a_weight_is_rejected_without_a_wrapper_too() {
    assert!(is_rejected(&WeightError::new(2, 1)));
}

#[test]
fn an_error_that_is_its_own_source_does_not_hang() {
    #[derive(Debug)]
    struct Cyclic;

    impl fmt::Display for Cyclic {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("cyclic")
        }
    }

    impl std::error::Error for Cyclic {
        fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
            Some(self)
        }
    }

    assert!(find_cause::<Cyclic>(&Cyclic).is_some());
    assert!(!is_timed_out(&Cyclic));
    assert_eq!(mtaio::with_causes(&Cyclic), "cyclic");
}

#[test]
fn unless_permanent_retries_unknown_errors_and_honors_known_ones() {
    Sim::run(0, async |rt| {
        let retry = Retry::constant(SECOND).unless_permanent().build().unwrap();
        let run = async |error: fn() -> anyhow::Error| {
            let start = rt.now();
            let failed = retry.run(&rt, |_| async move { Err::<(), _>(error()) }).await;
            (failed.unwrap_err().attempts, (rt.now() - start).as_secs())
        };

        assert_eq!(run(|| anyhow!("connection reset")).await, (3, 2));
        assert_eq!(run(|| RetryAfter::new(20 * SECOND, "busy").into()).await, (3, 40));
        assert_eq!(run(|| anyhow!(GiveUp::new("gone")).context("asking")).await, (1, 0));
        assert_eq!(run(|| RunError::Closed.into()).await, (1, 0));
        assert_eq!(run(|| JoinError::Cancelled.into()).await, (1, 0));
    });
}

#[test]
fn an_attempt_is_retried_after_a_timeout_but_not_after_a_deadline_that_a_cache_inherits() {
    Sim::run(0, async |rt| {
        let retry = Retry::constant(SECOND).unless_permanent().build().unwrap();
        let cache = TtlCache::<u32, ()>::new(&rt, 10).unwrap();
        let load = || cache.get_or_load(&1, pending::<io::Result<()>>);

        let with_timeout =
            retry.run(&rt, |_| async { anyhow::Ok(timeout(&rt, SECOND, load()).await??) });
        assert_eq!(with_timeout.await.unwrap_err().attempts, 3);

        let with_deadline = retry.run(&rt, |_| async {
            anyhow::Ok(Deadline::after(&rt, SECOND).run(&rt, load()).await??)
        });
        assert_eq!(with_deadline.await.unwrap_err().attempts, 1);
    });
}

#[test]
fn giving_up_does_not_open_the_breaker_of_a_policy_from_settings() {
    Sim::run(0, async |rt| {
        let breaker = Some(BreakerSettings::default());
        let settings = PolicySettings { breaker, ..PolicySettings::default() };
        let policy =
            Policy::builder(&rt).settings(&settings, UnlessPermanent).unwrap().build().unwrap();
        let run = async |error: fn() -> eyre::Report| {
            policy.run(|_| async move { Err::<(), _>(error()) }).await.unwrap_err()
        };

        for _ in 0..100 {
            let error = run(|| GiveUp::new(not_found()).into()).await;
            assert_eq!((error.attempts(), error.is_refused()), (1, false));
        }

        let reset = || eyre::eyre!("connection reset");
        assert_eq!(run(reset).await.attempts(), 3);
        for _ in 0..100 {
            run(reset).await;
        }
        assert!(run(reset).await.is_refused());
    });
}
