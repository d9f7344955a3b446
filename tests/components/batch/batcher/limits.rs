//! A batcher's weight limit, timeout and shutdown.

use std::assert_matches;
use std::future::pending;
use std::pin::pin;

use futures::future::join_all;
use futures::{FutureExt, StreamExt as _, stream};
use mtaio::batch::{Batcher, BatcherBuilder, BatcherError};
use mtaio::monitor::{Page, Registry};
use mtaio::time::{Deadline, timeout};
use mtaio::{Retryable, Runtime, RuntimeExt, StreamExt};
use mtaio_test::{
    Gate, Host, LONG, Sim, SmolOwn, TokioCurrentThread, block_on, eventually, in_virtual_time, ms,
    on_every_runtime, poll_once, watched,
};

/// Each caller gets its whole batch. One that contains 13 hangs.
fn echo<R: Runtime>(rt: &R) -> BatcherBuilder<usize, Vec<usize>, ()> {
    Batcher::builder_in_order(rt, async |inputs: Vec<usize>| {
        if inputs.contains(&13) {
            pending::<()>().await;
        }
        vec![Ok(inputs.clone()); inputs.len()]
    })
}

async fn weights_split_batches_as_they_do_in_a_stream<R: Runtime>(rt: R) {
    let draw = |_| [0, 1, 2, 3, 5, 6, 7, usize::MAX][rt.entropy() as usize % 8];
    let weights: Vec<_> = (0..25).map(draw).collect();
    for max_weight in [1, 6, usize::MAX] {
        let batches = stream::iter(weights.clone()).timed(&rt).batch_within(4, LONG).unwrap();
        let batches: Vec<_> = batches.max_weight(max_weight, |n| *n).unwrap().collect().await;
        let expected = batches.iter().flat_map(|batch| vec![Ok(batch.clone()); batch.len()]);

        let batcher = echo(&rt).max_size(4).max_weight(max_weight, |n| *n).build().unwrap();
        let results = join_all(weights.iter().map(|weight| batcher.call(*weight))).await;
        assert_eq!(results, expected.collect::<Vec<_>>());
    }
}

async fn a_batch_is_sent_as_soon_as_nothing_more_fits<R: Runtime>(rt: R) {
    let batcher = echo(&rt).max_weight(5, |n| *n).max_delay(LONG * 100).build().unwrap();
    let begun = rt.now();
    let results = join_all([4, 2, 3, 9].map(|n| batcher.call(n))).await;
    assert_eq!(results, [Ok(vec![4]), Ok(vec![2, 3]), Ok(vec![2, 3]), Ok(vec![9])]);
    assert!(rt.now() < begun + LONG * 100);
}

async fn a_withdrawn_input_frees_its_weight<R: Runtime>(rt: R) {
    let batcher = echo(&rt).max_weight(5, |n| *n).max_delay(LONG).build().unwrap();
    let mut first = batcher.call(1);
    assert!(poll_once(&mut first).await.is_pending());
    assert_eq!(batcher.call(3).now_or_never(), None);
    assert_eq!(batcher.call(4).await, Ok(vec![1, 4]));
}

async fn a_panic_in_weigh_fails_only_that_call<R: Runtime>(rt: R) {
    let weigh = |n: &usize| if *n == 7 { panic!("no weight") } else { *n };
    let batcher = echo(&rt).max_weight(3, weigh).max_delay(LONG).build().unwrap();
    let results = join_all([1, 7, 2].map(|n| batcher.call(n))).await;
    let panicked = BatcherError::Panicked { message: "no weight".into() };
    assert_eq!(results, [Ok(vec![1, 2]), Err(panicked), Ok(vec![1, 2])]);
}

async fn a_timeout_fails_its_batch_and_frees_the_slot<R: Runtime>(rt: R) {
    let batcher = echo(&rt).max_size(2).concurrency(1).timeout(ms(5)).build().unwrap();
    let mut results = join_all([13, 1, 2].map(|n| batcher.call(n))).await;
    assert_eq!(results.pop(), Some(Ok(vec![2])));
    for result in results {
        let Err(BatcherError::Elapsed(elapsed)) = result else { panic!("{result:?}") };
        assert!(elapsed.is_retryable());
    }
}

async fn timeouts_are_a_problem_on_the_page_until_they_stop<R: Runtime>(rt: R) {
    let batcher = echo(&rt).timeout(ms(5)).build().unwrap();
    let watched = batcher.clone();
    let registry = Registry::new();
    registry.watch("users", move || watched.stats()).unwrap();
    let page = Page::new(&rt, "shop", &registry);
    let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(batcher.call(1).await, Ok(vec![1]));
    assert!(problems().is_empty());

    assert!(batcher.call(13).await.is_err());
    rt.sleep(ms(5_000)).await;
    assert_eq!(problems(), ["users has batches that time out: 1"]);
    assert!(registry.render().contains("mtaio_bulk_timed_out_total{name=\"users\"} 1\n"));

    rt.sleep(ms(120_000)).await;
    assert!(problems().is_empty());
}

async fn only_the_call_itself_counts_against_the_timeout<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let slow = async move |inputs: Vec<u32>| {
        clock.sleep(ms(80)).await;
        vec![Ok::<_, ()>(()); inputs.len()]
    };
    let builder = Batcher::builder_in_order(&rt, slow).max_size(2).max_delay(ms(500));
    let batcher = builder.concurrency(1).timeout(ms(100)).build().unwrap();

    // Neither does the deadline of the caller that opens the first batch.
    let hurried = Deadline::after(&rt, ms(10)).run(&rt, batcher.call(0));
    let (hurried, others) = futures::join!(hurried, join_all((1..7).map(|n| batcher.call(n))));
    assert!(!matches!(hurried, Ok(Ok(()))));
    assert_eq!(others, vec![Ok(()); 6]);
    assert_eq!(batcher.stats().timed_out, 0);
}

async fn shutdown_sends_the_open_batch_and_waits_for_abandoned_ones<R: Runtime>(rt: R) {
    let gate = Gate::default();
    let passed = gate.clone();
    let write = async move |inputs: Vec<u32>| {
        if inputs == [1] {
            passed.passed().await;
        }
        vec![Ok::<_, ()>(()); inputs.len()]
    };
    let batcher = Batcher::builder_in_order(&rt, write).max_delay(LONG * 100).build().unwrap();
    let mut abandoned = batcher.call(1);
    assert!(poll_once(&mut abandoned).await.is_pending());
    batcher.flush();
    eventually(&rt, "it is sent", || batcher.stats().batches == 1).await;
    drop(abandoned);
    let mut open = batcher.call(2);
    assert!(poll_once(&mut open).await.is_pending());

    let begun = rt.now();
    assert_eq!(batcher.shutdown().now_or_never(), None);
    assert_eq!(batcher.clone().call(3).await, Err(BatcherError::ShutDown));
    assert_eq!(open.await, Ok(()), "a dropped shutdown should continue");
    assert!(rt.now() < begun + LONG * 100);

    let mut shutdown = pin!(batcher.shutdown());
    assert!(poll_once(&mut shutdown).await.is_pending());
    gate.open();
    shutdown.await;
    batcher.shutdown().await;
    assert_eq!(batcher.stats().inputs, 2);
}

async fn a_timeout_bounds_the_shutdown<R: Runtime>(rt: R) {
    let batcher = echo(&rt).timeout(ms(5)).build().unwrap();
    let (hung, ()) = futures::join!(batcher.call(13), batcher.shutdown());
    assert_matches!(hung, Err(BatcherError::Elapsed(_)));
}

#[test]
fn a_loop_of_rejected_calls_yields() {
    watched("rejected calls", || {
        TokioCurrentThread::run(async |rt| {
            let batcher = echo(&rt).build().unwrap();
            batcher.shutdown().await;
            let rejected = async { while batcher.call(1).await == Err(BatcherError::ShutDown) {} };
            assert!(timeout(&rt, ms(1), rejected).await.is_err());
        });
    });
}

fn shutdown_ends<H: Host>(name: &'static str) {
    let (batcher, call) = H::run(async |rt| {
        let batcher = echo(&rt).max_size(1).build().unwrap();
        let mut call = batcher.call(13);
        assert!(poll_once(&mut call).await.is_pending());
        eventually(&rt, "it is sent", || batcher.stats().batches == 1).await;
        (batcher, call)
    });
    watched(name, move || block_on(batcher.shutdown()));
    assert_eq!(block_on(call), Err(BatcherError::RuntimeGone));
}

#[test]
fn shutdown_ends_if_the_runtime_is_gone() {
    shutdown_ends::<TokioCurrentThread>("tokio");
    shutdown_ends::<SmolOwn>("smol");
    shutdown_ends::<Sim>("sim");
}

on_every_runtime!(
    seeds = 10;
    a_batch_is_sent_as_soon_as_nothing_more_fits,
    a_withdrawn_input_frees_its_weight,
    a_panic_in_weigh_fails_only_that_call,
    shutdown_sends_the_open_batch_and_waits_for_abandoned_ones,
    a_timeout_bounds_the_shutdown,
);
in_virtual_time!(
    seeds = 30;
    weights_split_batches_as_they_do_in_a_stream,
    a_timeout_fails_its_batch_and_frees_the_slot,
    timeouts_are_a_problem_on_the_page_until_they_stop,
    only_the_call_itself_counts_against_the_timeout,
);
