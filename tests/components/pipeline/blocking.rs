//! Stages that run on the blocking pool.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::error::Error;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Barrier, Mutex, mpsc};

use futures::channel::oneshot;
use futures::{future, stream};
use mtaio::pipeline::{Batch, Blocking, Parallel, PipelineError, pipeline};
use mtaio::policy::Retry;
use mtaio::time::timeout;
use mtaio::{CancellationToken, DynRuntime, Runtime, RuntimeExt, TaskExecutor};
use mtaio_sim::Sim;
use mtaio_test::{Gate, Host, TokioCurrentThread, block_on, ms, on_every_runtime};
use mtaio_tokio::Tokio;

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
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().unwrap();
    let built = pipeline::<String>().then(stage).retry(&rt, retry).build().unwrap();

    let (outputs, report) = built.run(&rt, stream::iter([1, 2])).collect().await;
    assert_eq!(outputs, [1]);
    assert_eq!(*calls.lock().unwrap(), [1, 1, 2]);
    let error = report.error.unwrap();
    assert_matches!(error, PipelineError::Panicked { .. });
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
        .skip(|_| true)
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
    let built =
        pipeline::<String>().then(Blocking::new(&gone, sum)).skip(|_| true).build().unwrap();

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

    mtaio_test::on_every_real_runtime!(
        calls_run_in_parallel_and_outlive_a_drain_timeout,
        an_executor_limits_the_threads_of_calls_that_time_out,
        a_detached_task_keeps_the_key_after_its_caller_has_left,
    );

    async fn an_executor_limits_the_threads_of_calls_that_time_out<R: Runtime>(rt: R) {
        let begun = Arc::new(AtomicU32::new(0));
        let released = Gate::default();
        let threads = TaskExecutor::new(&rt).limit(2).unwrap();
        let stage = {
            let (rt, threads) = (rt.clone(), threads.clone());
            let (begun, released) = (Arc::clone(&begun), released.clone());
            async move |_: u32| {
                let begun = Arc::clone(&begun);
                let released = released.clone();
                let call = threads.run_blocking(move || {
                    begun.fetch_add(1, Ordering::SeqCst);
                    block_on(released.passed());
                });
                anyhow::Ok(timeout(&rt, ms(5), call).await??)
            }
        };
        let built = pipeline::<anyhow::Error>().map_async(Parallel::ordered(2), stage);
        let built = built.skip(|_| true).build().unwrap();

        // On a busy machine, a call can time out before it has begun.
        while begun.load(Ordering::SeqCst) < 2 {
            assert_eq!(built.run(&rt, stream::iter(0..2)).await.skipped, 2);
        }
        let report = built.run(&rt, stream::iter(0..40)).await;
        let begun = begun.load(Ordering::SeqCst);
        released.open();
        assert_eq!((report.skipped, begun), (40, 2));
        assert_eq!(threads.run_blocking(|| 7).await.unwrap(), 7);
    }

    async fn a_detached_task_keeps_the_key_after_its_caller_has_left<R: Runtime>(rt: R) {
        let written = Arc::new(Mutex::new(Vec::new()));
        let begun = Gate::default();
        let released = Gate::default();
        let write = Blocking::new(&rt, {
            let (written, begun, released) =
                (Arc::clone(&written), begun.clone(), released.clone());
            move |version: u32| {
                if version == 1 {
                    begun.open();
                    block_on(released.passed());
                }
                written.lock().unwrap().push(version);
                Ok::<_, String>(())
            }
        });
        let per_account = Parallel::by_key(16, |_: &u32| "ada").across_calls();
        let built = pipeline::<String>().map_async(per_account, write).build().unwrap();
        let updates = Arc::new(built.open(&rt).await.unwrap());
        let update = |version| {
            let updates = Arc::clone(&updates);
            let (reply, replied) = oneshot::channel();
            rt.spawn(async move { drop(reply.send(updates.process(version).await)) }).detach();
            replied
        };

        let older = update(1);
        begun.passed().await;
        assert!(timeout(&rt, ms(1), older).await.is_err());
        let mut newer = update(2);
        let early = timeout(&rt, ms(50), &mut newer).await;
        released.open();
        assert!(early.is_err(), "the newer write should wait for the key");
        newer.await.unwrap().unwrap();
        assert_eq!(*written.lock().unwrap(), [1, 2]);
    }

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
