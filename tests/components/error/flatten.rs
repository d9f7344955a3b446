//! What `flatten_err` returns for the caller's errors, and for the components' own failures.

use std::assert_matches;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::batch::BatcherError;
use mtaio::cache::{LayeredError, LoadError};
use mtaio::error::{FlattenErr, find_cause};
use mtaio::executor::{GatherError, RunError};
use mtaio::pipeline::{PipelineError, ServeError, Stage, pipeline};
use mtaio::policy::{Attempt, BreakerError, Policy, PolicyError, Retry, Verdict};
use mtaio::time::{CascadeError, Elapsed};
use mtaio::{ConfigError, Error, GiveUp, RetryAfter, Retryable, Runtime, TaskExecutor, TtlCache};
use mtaio_sim::Sim;

use super::{NotFound, ShopError, is_not_found, not_found};

const SECOND: Duration = Duration::from_secs(1);

fn missing() -> ShopError {
    not_found().into()
}

#[test]
fn every_wrapper_returns_the_callers_error() {
    let stage = PipelineError::Failed { stage: "price".to_owned(), error: missing(), dropped: 0 };
    let results: [Result<(), ShopError>; 4] = [
        Err(BreakerError::Failed(missing())).flatten_err(),
        Err(BatcherError::Failed(missing())).flatten_err(),
        Err(CascadeError::Failed(missing())).flatten_err(),
        Err(ServeError::Stage(stage)).flatten_err(),
    ];
    for result in results {
        assert_matches!(result, Err(ShopError::NotFound(_)));
    }

    let shared = Err::<(), _>(LayeredError::Failed(Arc::new(missing()))).flatten_err();
    assert!(is_not_found(&shared.unwrap_err()));
}

#[test]
fn a_components_own_failure_becomes_the_librarys_error() {
    let unfinished = GatherError::Unfinished { index: 2, error: RunError::Cancelled };
    let results: [(Result<(), ShopError>, _); 4] = [
        (Err(unfinished).flatten_err(), "item 2 did not finish: the work was cancelled"),
        (Err(PipelineError::RuntimeGone).flatten_err(), "the runtime is gone"),
        (Err(ServeError::Source("no broker".into())).flatten_err(), "the source failed: no broker"),
        (
            Err(BatcherError::Mismatched { inputs: 2, results: 3 }).flatten_err(),
            "the batch function returned 3 results for 2 inputs",
        ),
    ];
    for (result, message) in results {
        let Err(ShopError::Mtaio(error)) = result else { panic!("{result:?}") };
        assert_eq!(format!("{error:#}"), message);
    }
}

#[test]
fn a_timeout_stays_a_retryable_timeout() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build().unwrap())
            .timeout(SECOND)
            .build()
            .unwrap();
        let hang = async |_| pending::<anyhow::Result<()>>().await;

        let error = policy.run(hang).await.flatten_err().unwrap_err();
        assert!(error.is::<Error>(), "{error:?}");
        assert!(find_cause::<Elapsed>(error.as_ref()).is_some(), "{error:?}");
        assert!(error.is_retryable());

        let shared = LoadError::Failed(Arc::new(policy.run(hang).await.unwrap_err()));
        assert!(Err::<(), _>(shared).flatten_err().unwrap_err().is_retryable());
    });
}

#[test]
fn an_executors_single_task_has_one_error() {
    Sim::run(0, async |rt| {
        let executor = TaskExecutor::new(&rt);
        let run = |result: Result<u32, ShopError>| executor.run(async { result });

        assert_eq!(run(Ok(7)).await.flatten_err().unwrap(), 7);
        assert_matches!(run(Err(missing())).await.flatten_err(), Err(ShopError::NotFound(_)));

        let cancelled: Result<Result<u32, ShopError>, _> = Err(RunError::Cancelled);
        let error = cancelled.flatten_err().unwrap_err();
        let ShopError::Mtaio(error) = error else { panic!("{error:?}") };
        assert_matches!(find_cause(&error), Some(RunError::Cancelled), "{error:?}");
    });
}

#[test]
fn retries_end_with_the_last_error() {
    Sim::run(0, async |rt| {
        let fail = async |attempt: Attempt| Err::<(), _>(attempt.number());
        assert_eq!(
            Retry::builder().any_error().build().unwrap().run(&rt, fail).await.flatten_err(),
            Err(3)
        );
    });
}

/// Counts the calls of a load that fails with `error`, in a policy, in a cache, in `outer`.
async fn count_calls(
    rt: &impl Runtime,
    outer: &Policy<anyhow::Error>,
    error: fn() -> anyhow::Error,
) -> (u32, anyhow::Error) {
    let inner = Policy::builder(rt).timeout(SECOND).build().unwrap();
    let cache = TtlCache::<u32, u32>::new(rt, 10).unwrap();
    let calls = AtomicU32::new(0);

    let (inner, cache, counter) = (&inner, &cache, &calls);
    let call = move |_| async move {
        counter.fetch_add(1, Ordering::Relaxed);
        Err(error())
    };
    let load = move || async move { inner.run(call).await.flatten_err() };
    let read = move |_| async move { Ok(cache.get_or_load(&1, load).await.flatten_err()?) };

    let error = outer.run(read).await.flatten_err().unwrap_err();
    (calls.load(Ordering::Relaxed), error)
}

#[test]
fn give_up_and_retry_after_keep_their_meaning() {
    Sim::run(0, async |rt| {
        let retry =
            Retry::constant(SECOND).classify(|error: &anyhow::Error| match Verdict::of(&**error) {
                Verdict::Stop if !GiveUp::is_in(&**error) => Verdict::Again,
                verdict => verdict,
            });
        let policy = Policy::builder(&rt).retry(retry.build().unwrap()).build().unwrap();

        let (calls, error) = count_calls(&rt, &policy, || GiveUp::new("no such user").into()).await;
        assert_eq!(calls, 1);
        assert!(GiveUp::is_in(&*error));

        let start = rt.now();
        let busy = || RetryAfter::new(20 * SECOND, "status 429").into();
        let (calls, error) = count_calls(&rt, &policy, busy).await;
        assert_eq!((calls, rt.now() - start), (3, 40 * SECOND));
        assert_eq!(error.retry_after(), Some(20 * SECOND));

        let (calls, error) = count_calls(&rt, &policy, || not_found().into()).await;
        assert_eq!(calls, 3);
        assert!(!GiveUp::is_in(&*error));
    });
}

#[test]
fn loads_that_call_each_other_return_an_error_that_is_cheap_to_inspect() {
    #[derive(Debug)]
    struct Root(AtomicU32, RetryAfter);

    impl fmt::Display for Root {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("no parent")
        }
    }

    impl std::error::Error for Root {
        fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
            assert!(self.0.fetch_add(1, Ordering::Relaxed) < 100, "the chain is walked too often");
            Some(&self.1)
        }
    }

    let mut error =
        anyhow::Error::new(Root(AtomicU32::new(0), RetryAfter::new(SECOND, "status 429")));
    for _ in 0..50 {
        error = Err::<(), _>(LoadError::Failed(Arc::new(error))).flatten_err().unwrap_err().into();
    }

    assert!(format!("{error:#}").ends_with("could not be loaded: no parent: status 429"));
    assert_eq!(Verdict::of(&*error), Verdict::After(SECOND));
    assert!(!GiveUp::is_in(&*error));
}

#[test]
fn the_default_retry_retries_even_a_give_up() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build().unwrap())
            .build()
            .unwrap();

        let (calls, error) = count_calls(&rt, &policy, || GiveUp::new("no such user").into()).await;
        assert_eq!(calls, 3);
        assert!(GiveUp::is_in(&*error));
    });
}

#[test]
fn the_default_retry_is_the_builders() {
    assert_eq!(
        format!("{:?}", Retry::default()),
        format!("{:?}", Retry::builder().unless_permanent().build().unwrap())
    );
}

#[test]
fn a_plain_question_mark_still_works_with_a_generic_error() {
    fn pass_on<E: std::error::Error + Send + Sync + 'static>(error: E) -> anyhow::Result<()> {
        Ok(Err(PolicyError::Failed(error))?)
    }
    assert!(is_not_found(&*pass_on(not_found()).unwrap_err()));
}

struct NoModel;

impl Stage<u32> for NoModel {
    type Out = u32;
    type Err = NotFound;

    async fn setup(&self) -> Result<(), NotFound> {
        Err(not_found())
    }

    async fn process(&self, item: u32) -> Result<u32, NotFound> {
        Ok(item)
    }
}

#[test]
fn opening_a_builder_returns_the_pipelines_error() {
    Sim::run(0, async |rt| {
        let opened = pipeline::<ShopError>().then(NoModel).open(&rt).await;
        assert_matches!(opened, Err(ShopError::NotFound(_)));

        let opened = pipeline::<ShopError>().then(NoModel).buffer(0).open(&rt).await;
        let Err(ShopError::Mtaio(error)) = opened else { panic!("{opened:?}") };
        assert!(find_cause::<ConfigError>(&error).is_some(), "{error:?}");
    });
}
