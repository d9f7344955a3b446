//! Error handling: retries, skipped items, dead letters, and errors that end a run.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::stream;
use mtaio::pipeline::{Letter, Parallel, PipelineError, RunEnd, Stage, pipeline};
use mtaio::policy::Retry;
use mtaio::{ConfigError, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

use crate::pipeline::assert_conserved;

on_every_runtime!(
    seeds = 10;
    a_stage_is_tried_again,
    dead_letters_carry_the_item_and_the_error,
    an_undeliverable_dead_letter_counts_as_failed,
    a_body_that_panics_ends_the_run,
    a_failed_setup_is_reported,
    stages_are_counted,
);

async fn a_stage_is_tried_again<R: Runtime>(rt: R) {
    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let flaky = async move |n: u32| match counted.fetch_add(1, Ordering::SeqCst) % 3 {
        2 => Ok(n),
        _ => Err("busy".to_owned()),
    };
    let retry = |attempts| {
        Retry::constant(ms(1)).max_attempts(attempts).any_error().build().expect("valid settings")
    };
    let patient = pipeline::<String>().then(flaky.clone()).retry(&rt, retry(3)).build();
    let report = patient.expect("valid settings").run(&rt, stream::iter([1, 2])).await;
    assert_eq!((report.delivered, calls.load(Ordering::SeqCst)), (2, 6));

    let hasty = pipeline::<String>()
        .map_async(Parallel::ordered(1), flaky)
        .retry(&rt, retry(2))
        .skip(|_| true)
        .build()
        .expect("valid settings");
    let report = hasty.run(&rt, stream::iter([1, 2, 3])).await;
    assert_conserved(&report);
    // The first item fails twice, the second one succeeds with the third call, the last one fails twice.
    assert_eq!((report.delivered, report.skipped), (1, 2));
}

async fn dead_letters_carry_the_item_and_the_error<R: Runtime>(rt: R) {
    let letters = Arc::new(Mutex::new(Vec::new()));
    let sent = Arc::clone(&letters);
    let sink = async move |letter: Letter<u32, String>| {
        sent.lock().unwrap_or_else(PoisonError::into_inner).push((letter.item, letter.error));
        Ok::<_, String>(())
    };
    let stage = async |n: u32| match n {
        1 => Err("one".to_owned()),
        2 => panic!("on purpose"),
        n => Ok(n),
    };
    let pipeline = pipeline::<String>()
        .then(stage)
        .try_dead_letter(sink, |_| true)
        .build()
        .expect("valid settings");
    let (out, report) = pipeline.run(&rt, stream::iter(0..4)).collect().await;
    assert_eq!((out, report.dead_lettered, report.end), (vec![0, 3], 2, RunEnd::Finished));
    let letters = letters.lock().unwrap_or_else(PoisonError::into_inner);
    assert_eq!(*letters, [(1, Some("one".to_owned())), (2, None)]);
}

async fn an_undeliverable_dead_letter_counts_as_failed<R: Runtime>(rt: R) {
    let sink = async |_: Letter<u32, String>| -> Result<(), String> { panic!("the sink is full") };
    let stage = async |_: u32| Err::<u32, _>("no".to_owned());
    let pipeline = pipeline::<String>()
        .then(stage)
        .try_dead_letter(sink, |_| true)
        .build()
        .expect("valid settings");
    let report = pipeline.run(&rt, stream::iter(0..4)).await;
    assert_conserved(&report);
    assert_eq!((report.failed, report.end), (1, RunEnd::Failed));
    let error = report.error.expect("the run should have failed").to_string();
    assert!(error.contains("the sink is full"), "{error}");
}

async fn a_body_that_panics_ends_the_run<R: Runtime>(rt: R) {
    let pipeline = pipeline::<String>().map(|n: u32| n).build().expect("valid settings");
    let run = pipeline.run(&rt, stream::iter(0..4));
    let report = run.for_each(async |n| assert!(n != 1, "on purpose")).await;
    assert_conserved(&report);
    assert_eq!((report.delivered, report.failed, report.end), (1, 1, RunEnd::Failed));
}

/// A stage whose setup fails.
struct Broken;

impl Stage<u32> for Broken {
    type Out = u32;
    type Err = ConfigError;

    async fn process(&self, n: u32) -> Result<u32, ConfigError> {
        Ok(n)
    }

    async fn setup(&self) -> Result<(), ConfigError> {
        Err(ConfigError::new("url", "", "not empty"))
    }
}

async fn a_failed_setup_is_reported<R: Runtime>(rt: R) {
    let pipeline = pipeline::<ConfigError>().then(Broken).build().expect("valid settings");
    let report = pipeline.run(&rt, stream::iter(0..4)).await;
    assert_eq!((report.taken, report.end), (0, RunEnd::Failed));
    let error = report.into_result().expect_err("the call should fail");
    assert_eq!(error.to_string(), "`Broken`: invalid `url`: , expected not empty");
    assert!(!error.is_retryable());
    let error = pipeline.open(&rt).await.expect_err("the call should fail");
    assert_matches!(error, PipelineError::Failed { .. });
    assert!(!pipeline.is_open());
}

async fn stages_are_counted<R: Runtime>(rt: R) {
    struct Odd;

    impl Stage<u32> for Odd {
        type Out = u32;
        type Err = String;

        async fn process(&self, n: u32) -> Result<u32, String> {
            if n % 2 == 1 { Ok(n) } else { Err("even".to_owned()) }
        }
    }

    let pipeline = pipeline::<String>()
        .then(Odd)
        .skip(|_| true)
        .filter(|n| *n > 3)
        .build()
        .expect("valid settings");
    let report = pipeline.run(&rt, stream::iter(0..10)).await;
    let counts = report
        .stages
        .iter()
        .map(|stage| (stage.name.as_str(), stage.taken, stage.given, stage.errors));
    assert_eq!(counts.collect::<Vec<_>>(), [("Odd", 10, 5, 5), ("filter", 5, 3, 0)]);
    assert!(report.stages[0].longest_latency >= report.stages[0].mean_latency);
}

/// An error whose conversion or destructor panics is still reported, even if the source had already
/// ended.
#[test]
fn a_failure_after_the_source_has_ended_is_the_runs_outcome() {
    Sim::run(0, |rt| async move {
        let clock = rt.clone();
        let late = async move |n: u32| {
            clock.sleep(ms(1)).await;
            if n == 2 { Err("late".to_owned()) } else { Ok(n) }
        };
        let pipeline = pipeline::<String>().map_async(Parallel::ordered(4), late).build();
        let report = pipeline.unwrap().run(&rt, stream::iter(0..3)).await;
        assert_eq!((report.end, report.delivered, report.failed), (RunEnd::Failed, 2, 1));
        assert!(report.into_result().is_err());
    });
}

#[test]
fn errors_that_panic_are_contained() {
    struct Rude;

    impl From<Rude> for String {
        fn from(_: Rude) -> Self {
            panic!("on purpose")
        }
    }

    struct Clingy;

    impl Drop for Clingy {
        fn drop(&mut self) {
            panic!("it stays");
        }
    }

    impl From<Clingy> for String {
        fn from(clingy: Clingy) -> Self {
            std::mem::forget(clingy);
            "clingy".to_owned()
        }
    }

    Sim::run(0, |rt| async move {
        let rude = async |_: u32| Err::<u32, _>(Rude);
        let pipeline_of_rude = pipeline::<String>().then(rude).build().unwrap();
        let report = pipeline_of_rude.run(&rt, stream::iter(0..4)).await;
        assert_conserved(&report);
        assert_eq!((report.failed, report.end), (1, RunEnd::Failed));
        assert_matches!(report.error, Some(PipelineError::Panicked { .. }));

        let clingy = async |_: u32| Err::<u32, _>(Clingy);
        let skips = pipeline::<String>().then(clingy).skip(|_| true).build().unwrap();
        let report = skips.run(&rt, stream::iter(0..4)).await;
        assert_eq!((report.skipped, report.end), (4, RunEnd::Finished));
    });
}

#[test]
fn a_key_that_panics_ends_the_run() {
    Sim::run(0, |rt| async move {
        let key = |n: &u32| assert!(*n != 2, "no key");
        let stage = async |n: u32| Ok::<_, String>(n);
        let pipeline =
            pipeline::<String>().map_async(Parallel::by_key(2, key), stage).build().unwrap();
        let report = pipeline.run(&rt, stream::iter(0..100)).await;
        assert_conserved(&report);
        assert_eq!((report.unprocessed, report.stages[0].errors), (1, 1));
        assert_eq!(report.end, RunEnd::Failed);
    });
}
