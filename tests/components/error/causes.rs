//! `{:#}` reaches the root cause through every wrapper.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use mtaio::batch::BatcherError;
use mtaio::cache::{DistributedError, LayeredError, LoadError, NodeError};
use mtaio::error::FlattenErr;
use mtaio::event::HandlerError;
use mtaio::executor::GatherError;
use mtaio::lease::LeaseError;
use mtaio::pipeline::{PipelineError, ServeError};
use mtaio::policy::{BreakerError, Policy, PolicyError, Retry};
use mtaio::scope::ScopeError;
use mtaio::time::CascadeError;
use mtaio::{Error, GiveUp, ResourceScope, RetryAfter};
use mtaio_sim::Sim;

use super::{BoxError, ROOT_CAUSE, not_found};

fn failure() -> anyhow::Error {
    not_found().into()
}

fn in_stage<E>(error: E) -> PipelineError<E> {
    PipelineError::Failed { stage: "price".to_owned(), error, dropped: 0 }
}

#[track_caller]
fn reaches_the_root_cause(error: &dyn Display) {
    let line = format!("{error:#}");
    assert!(line.ends_with(&format!("no such item: {ROOT_CAUSE}")), "{line}");
    assert_eq!(line.matches(ROOT_CAUSE).count(), 1, "{line}");
}

#[test]
fn a_generic_wrapper_passes_the_flag_on() {
    let close_errors = Vec::new();
    let wrappers: [&dyn Display; 7] = [
        &PolicyError::Failed(failure()),
        &BreakerError::Failed(failure()),
        &BatcherError::Failed(failure()),
        &CascadeError::Failed(failure()),
        &GatherError::Failed { index: 0, error: failure() },
        &ScopeError::Failed { error: failure(), close_errors },
        &in_stage(failure()),
    ];
    for wrapper in wrappers {
        reaches_the_root_cause(wrapper);
        assert!(!wrapper.to_string().contains(ROOT_CAUSE), "`{{}}` should stay short: {wrapper}");
    }
}

#[test]
fn exhausted_retries_pass_the_flag_on() {
    Sim::run(0, async |rt| {
        let fail = async |_| Err::<(), _>(failure());
        reaches_the_root_cause(
            &Retry::builder().any_error().build().unwrap().run(&rt, fail).await.unwrap_err(),
        );

        let policy = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build().unwrap())
            .build()
            .unwrap();
        let error = policy.run(fail).await.unwrap_err();
        assert_eq!(error.attempts(), 3);

        let nested = in_stage(LoadError::Failed(Arc::new(error)));
        reaches_the_root_cause(&GatherError::Failed { index: 0, error: nested });
    });
}

#[test]
fn a_shared_error_shows_the_causes_after_a_plain_question_mark() {
    let shared = || Arc::new(PolicyError::Failed(GiveUp::new(failure())));
    let remote = DistributedError::Decode { key: "tea".into(), source: not_found().into() };
    let errors: [anyhow::Error; 4] = [
        LoadError::Failed(shared()).into(),
        LayeredError::Failed(shared()).into(),
        <LayeredError>::from(remote).into(),
        ServeError::Stage(in_stage(GiveUp::new(failure()))).into(),
    ];
    for error in errors {
        reaches_the_root_cause(&mtaio::with_causes(error.as_ref()));
    }
}

#[test]
fn a_wrapper_of_a_boxed_error_follows_its_sources() {
    let boxed = || BoxError::from(failure());
    let unavailable = || NodeError::unavailable(not_found());
    let loaded = Err::<(), _>(LoadError::Failed(Arc::new(not_found()))).flatten_err();
    let wrappers: [&dyn Display; 10] = [
        &GiveUp::new(failure()),
        &RetryAfter::new(Duration::from_secs(1), failure()),
        &HandlerError::Failed(boxed()),
        &ServeError::<String>::Source(boxed()),
        &unavailable(),
        &LeaseError::Server(unavailable()),
        &PolicyError::Failed(boxed()).into_std(),
        &in_stage(GiveUp::new(failure())),
        &Error::from(in_stage(Error::from(HandlerError::Failed(boxed())))),
        &loaded.unwrap_err(),
    ];
    for wrapper in wrappers {
        reaches_the_root_cause(wrapper);
    }
}

#[test]
fn close_errors_show_their_causes() {
    Sim::run(0, async |rt| {
        for body in [Ok(()), Err("the body failed")] {
            let outcome = ResourceScope::new(&rt).run(async |scope| {
                let _file = scope.add_with("file", (), async |()| Err(not_found()));
                body
            });
            reaches_the_root_cause(&outcome.await.into_result().unwrap_err());
        }
    });
}

#[test]
fn a_stage_that_ends_a_served_run_keeps_its_error() {
    let error = anyhow::Error::from(ServeError::Stage(in_stage(GiveUp::new(not_found()))));
    assert!(GiveUp::is_in(error.as_ref()));
    assert!(mtaio::error::find_cause::<super::NotFound>(error.as_ref()).is_some());

    let error = anyhow::Error::from(ServeError::Stage(in_stage("down".to_owned())).into_std());
    assert_eq!(format!("{error:#}"), "the pipeline failed: stage `price` failed: down");
}
