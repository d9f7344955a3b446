//! Stages that run on the blocking pool.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::error::Error;
use std::sync::{Arc, Barrier, Mutex, mpsc};

use futures::{future, stream};
use mtaio::pipeline::{Batch, Blocking, Parallel, PipelineError, pipeline};
use mtaio::policy::Retry;
use mtaio::{CancellationToken, DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;

use crate::common::{Gate, Host, TokioCurrentThread, block_on, ms, on_every_runtime};

on_every_runtime!(
    seeds = 10;
    an_error_is_retried_but_a_panic_is_not,
    both_batch_stages_accept_it_and_take_the_functions_name,
    a_run_can_be_spawned_if_its_types_have_lifetimes,
);

async fn an_error_is_retried_but_a_panic_is_not<R: Runtime>(rt: R) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let called = Arc::clone(&calls);
    let stage = Blocking::new(&rt, move |n: u32| {
        let mut called = called.lock().unwrap();
        called.push(n);
        let is_first = called.len() == 1;
        drop(called);

        assert!(n != 2, "a bug");
        if is_first { Err("busy".to_owned()) } else { Ok(n) }
    });
    let retry = Retry::constant(ms(1)).max_attempts(3).build().unwrap();
    let built = pipeline::<String>().then(stage).retry(&rt, retry).build().unwrap();

    let (outputs, report) = built.run(&rt, stream::iter([1, 2])).collect().await;
    assert_eq!(outputs, [1]);
    assert_eq!(*calls.lock().unwrap(), [1, 1, 2]);
    let error = report.error.unwrap();
    assert!(matches!(error, PipelineError::Panicked { .. }), "{error}");
    assert!(error.to_string().contains("a bug"), "{error}");
}

fn halve(numbers: Vec<u32>) -> Vec<Result<u32, String>> {
    numbers.iter().map(|n| if n % 2 == 0 { Ok(n / 2) } else { Err("odd".to_owned()) }).collect()
}

fn sum(numbers: Vec<u32>) -> Result<u32, String> {
    Ok(numbers.iter().sum())
}

async fn both_batch_stages_accept_it_and_take_the_functions_name<R: Runtime>(rt: R) {
    let built = pipeline::<String>()
        .batch_each(Batch::size(3).concurrency(2), Blocking::new(&rt, halve))
        .skip()
        .batch(Batch::size(2).concurrency(2), Blocking::new(&rt, sum))
        .build()
        .unwrap();

    let (sums, report) = built.run(&rt, stream::iter(1..=8)).collect().await;
    assert_eq!(sums, [3, 7]);
    assert_eq!(report.skipped, 4);
    assert_eq!(
        report.stages.iter().map(|stage| &*stage.name).collect::<Vec<_>>(),
        ["halve", "sum"]
    );
}

async fn a_run_can_be_spawned_if_its_types_have_lifetimes<R: Runtime>(rt: R) {
    type BoxError = Box<dyn Error + Send + Sync>;

    let task = rt.clone().spawn(async move {
        let parse = |text: &'static str| Ok::<u32, BoxError>(text.parse()?);
        let built = pipeline::<BoxError>().then(Blocking::new(&rt, parse)).build().unwrap();
        built.run(&rt, stream::iter(["7"])).collect().await.0
    });
    assert_eq!(task.await.unwrap(), [7]);
}

#[test]
fn items_stay_unprocessed_once_its_runtime_has_shut_down() {
    let gone = TokioCurrentThread::run(async |rt| DynRuntime::new(&rt));
    let built = pipeline::<String>().then(Blocking::new(&gone, sum)).skip().build().unwrap();

    let report = Sim::run(0, async move |rt| {
        let stop = CancellationToken::new();
        let run = built.run(&rt, stream::iter([vec![1, 2]])).until(&stop).drain_within(ms(1));
        let stopping = async {
            rt.sleep(ms(10)).await;
            stop.cancel();
        };
        future::join(run.into_future(), stopping).await.0
    });
    assert_eq!((report.unprocessed, report.skipped), (1, 0));
    assert!(report.error.is_none());
}

#[test]
fn no_call_begins_on_a_worker_that_is_shutting_down() {
    let tokio = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .unwrap();
    let (called, calls) = mpsc::channel();
    let shutdown = Arc::new(Barrier::new(2));
    let during_poll = Arc::clone(&shutdown);
    tokio.spawn(async move {
        let rt = Tokio::current().unwrap();
        let stage = Blocking::new(&rt, move |n: u32| called.send(n));
        let built = pipeline::<anyhow::Error>().then(stage).build().unwrap();
        during_poll.wait();
        during_poll.wait();
        built.run(&rt, stream::iter(0..10)).await
    });

    shutdown.wait();
    tokio.shutdown_background();
    shutdown.wait();
    assert_eq!(calls.iter().count(), 0);
}

mod threads {
    use super::*;

    crate::common::on_every_real_runtime!(calls_run_in_parallel_and_outlive_a_drain_timeout);

    async fn calls_run_in_parallel_and_outlive_a_drain_timeout<R: Runtime>(rt: R) {
        let stop = CancellationToken::new();
        let released = Gate::default();
        let finished = Gate::default();
        let stage = Blocking::new(&rt, {
            let both = Barrier::new(2);
            let stop = stop.clone();
            let released = released.clone();
            let finished = finished.clone();
            move |_: u32| {
                both.wait();
                stop.cancel();
                block_on(released.passed());
                finished.open();
                Ok::<_, String>(())
            }
        });
        let built = pipeline::<String>().map_async(Parallel::ordered(2), stage).build().unwrap();

        let report = built.run(&rt, stream::iter([1, 2])).until(&stop).drain_within(ms(1)).await;
        released.open();
        assert_eq!(report.unprocessed, 2);
        finished.passed().await;
    }
}
