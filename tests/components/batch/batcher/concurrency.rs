//! A batcher with a limit on its concurrent calls.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{Batcher, BatcherBuilder, BatcherError};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

const HOUR: Duration = Duration::from_hours(1);

/// What a batch function has seen.
#[derive(Default)]
struct Calls {
    batches: Mutex<Vec<Vec<u32>>>,
    running: AtomicUsize,
    max_running: AtomicUsize,
}

/// A batcher that returns its inputs after `latency`, and panics on 13.
fn echo<R: Runtime>(rt: &R, latency: Duration) -> (BatcherBuilder<u32, u32, ()>, Arc<Calls>) {
    let calls = Arc::new(Calls::default());
    let seen = Arc::clone(&calls);
    let clock = rt.clone();
    let builder = Batcher::builder_in_order(rt, async move |inputs: Vec<u32>| {
        seen.batches.lock().unwrap().push(inputs.clone());
        seen.max_running.fetch_max(seen.running.fetch_add(1, SeqCst) + 1, SeqCst);
        clock.sleep(latency).await;
        seen.running.fetch_sub(1, SeqCst);
        assert!(!inputs.contains(&13), "no 13");
        inputs.into_iter().map(Ok).collect()
    });
    (builder.timeout(HOUR), calls)
}

async fn calls_never_exceed_the_limit<R: Runtime>(rt: R) {
    let (builder, calls) = echo(&rt, ms(1));
    let batcher = builder.max_size(3).max_delay(ms(1)).concurrency(2).build().unwrap();

    // Some callers leave, at any point between joining a batch and getting their result.
    let callers = (100..160).map(|input| {
        let call = batcher.call(input);
        let clock = rt.clone();
        let patience = (input % 3 == 0).then(|| ms(1 + u64::from(input % 7)));
        rt.spawn(async move {
            clock.sleep(ms(u64::from(input % 5))).await;
            (input, patience, timeout(&clock, patience, call).await)
        })
    });
    for caller in join_all(callers.collect::<Vec<_>>()).await {
        let (input, patience, result) = caller.unwrap();
        assert!(result == Ok(Ok(input)) || patience.is_some(), "{input}: {result:?}");
    }

    assert_eq!(batcher.call(1).await, Ok(1));
    rt.sleep(ms(2)).await;
    assert!(calls.max_running.load(SeqCst) <= 2);
    let batches = calls.batches.lock().unwrap();
    assert!(batches.iter().all(|batch| (1..=3).contains(&batch.len())), "{batches:?}");
    let mut inputs = batches.concat();
    inputs.sort_unstable();
    assert!(inputs.is_sorted_by(|a, b| a < b), "an input was in two batches: {batches:?}");
}

async fn a_panic_frees_its_call<R: Runtime>(rt: R) {
    let (builder, _) = echo(&rt, ms(1));
    let batcher = builder.max_size(1).concurrency(1).build().unwrap();
    let (unlucky, next) = futures::join!(batcher.call(13), batcher.call(1));
    assert_eq!(unlucky, Err(BatcherError::Panicked { message: "no 13".into() }));
    assert_eq!(next, Ok(1));
}

async fn one_call_at_a_time_gets_the_inputs_in_order<R: Runtime>(rt: R) {
    let (builder, calls) = echo(&rt, ms(1));
    let batcher = builder.max_size(2).concurrency(1).build().unwrap();

    // From inside a task, tokio starts the task that was spawned last before the others.
    let callers = rt.spawn(join_all((0..8).map(|input| batcher.call(input))));
    assert_eq!(callers.await.unwrap(), (0..8).map(Ok).collect::<Vec<_>>());
    assert_eq!(calls.batches.lock().unwrap().concat(), (0..8).collect::<Vec<_>>());
}

on_every_runtime!(
    calls_never_exceed_the_limit,
    a_panic_frees_its_call,
    one_call_at_a_time_gets_the_inputs_in_order,
);

async fn a_due_batch_keeps_filling_until_a_call_is_free<R: Runtime>(rt: R) {
    let (builder, calls) = echo(&rt, ms(100));
    let batcher = builder.max_size(4).max_delay(ms(5)).concurrency(1).build().unwrap();
    let began = rt.now();

    let callers = (0..7).map(async |input| {
        rt.sleep(ms(10) * input).await;
        assert_eq!(batcher.call(input).await, Ok(input));
        (rt.now() - began).as_millis()
    });
    assert_eq!(join_all(callers).await, [105, 205, 205, 205, 205, 305, 305]);
    assert_eq!(*calls.batches.lock().unwrap(), [vec![0], vec![1, 2, 3, 4], vec![5, 6]]);
}

in_virtual_time!(a_due_batch_keeps_filling_until_a_call_is_free);

#[test]
fn abandoned_batches_do_not_pile_up_behind_a_hung_call() {
    let leak = Sim::try_run(0, async |rt| {
        let hang = async |_: Vec<u32>| pending::<Vec<Result<u32, ()>>>().await;
        let batcher = Batcher::builder_in_order(&rt, hang).max_size(2).concurrency(1);
        let batcher = batcher.timeout(HOUR).build().unwrap();
        let callers = (0..21).map(|input| timeout(&rt, ms(1_000), batcher.call(input)));
        join_all(callers).await;
    });
    assert_eq!(leak.unwrap_err().tasks().len(), 1, "only the hung call should be left");
}

/// Sends 100 requests a second for a minute to a model that takes one batch of up to 64 at a time, in 50 ms. That is 8 %
/// of its capacity. Returns how many were answered within a second.
fn answered_in_time(concurrency: Option<usize>) -> usize {
    Sim::run(0, async |rt| {
        let model = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let clock = rt.clone();
        let infer = async move |inputs: Vec<u32>| {
            let _busy = model.acquire().await.unwrap();
            clock.sleep(ms(50)).await;
            inputs.into_iter().map(Ok::<_, ()>).collect()
        };
        let mut builder = Batcher::builder_in_order(&rt, infer).max_size(64).max_delay(ms(5));
        if let Some(calls) = concurrency {
            builder = builder.concurrency(calls).timeout(HOUR);
        }
        let batcher = builder.build().unwrap();

        let mut requests = Vec::new();
        for input in 0..6_000 {
            let call = batcher.call(input);
            let clock = rt.clone();
            requests.push(rt.spawn(async move { timeout(&clock, ms(1_000), call).await }));
            rt.sleep(ms(10)).await;
        }
        let results = join_all(requests).await;
        // The model still works through the batches of callers who have left.
        rt.sleep(Duration::from_mins(5)).await;
        results.iter().filter(|result| matches!(result, Ok(Ok(Ok(_))))).count()
    })
}

#[test]
fn a_model_that_takes_one_batch_at_a_time_keeps_up() {
    assert_eq!(answered_in_time(Some(1)), 6_000);
    assert!(answered_in_time(None) < 100, "without the limit, the timer should seal tiny batches");
}
