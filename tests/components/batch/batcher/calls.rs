//! Request batching.

use std::sync::{Arc, Mutex};

use mtaio::batch::{Batcher, BatcherCall, BatcherError};
use mtaio::policy::{Policy, Retry};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    LONG, WORKER, done_or_dropped, eventually, in_virtual_time, ms, on_every_runtime, survives,
};

use super::Count;

type Batches = Arc<Mutex<Vec<Vec<u32>>>>;

/// A task may keep a reference to a call across an await.
const _: fn(&BatcherCall<u32, u32, String>) -> &(dyn Sync + '_) = |call| call;

/// Doubles even numbers, and records its batches.
fn doubling<R: Runtime>(rt: &R, size: usize, batches: &Batches) -> Batcher<u32, u32, String> {
    let batches = Arc::clone(batches);
    let double = async move |numbers: Vec<u32>| {
        batches.lock().unwrap().push(numbers.clone());
        let double =
            |n: u32| if n.is_multiple_of(2) { Ok(2 * n) } else { Err(format!("{n} is odd")) };
        numbers.into_iter().map(double).collect()
    };
    Batcher::builder_in_order(rt, double).max_size(size).max_delay(ms(5)).build().unwrap()
}

async fn each_caller_gets_its_own_result<R: Runtime>(rt: R) {
    let batches = Batches::default();
    let batcher = doubling(&rt, 3, &batches);
    let tasks: Vec<_> = (0..7).map(|n| (n, rt.spawn(batcher.call(n)))).collect();
    for (n, task) in tasks {
        match task.await.unwrap() {
            Ok(doubled) => assert_eq!((n % 2, doubled), (0, 2 * n)),
            Err(error) => assert_eq!(error, BatcherError::Failed(format!("{n} is odd"))),
        }
    }
    let batches = batches.lock().unwrap();
    let mut all: Vec<u32> = batches.iter().flatten().copied().collect();
    all.sort_unstable();
    assert_eq!(all, [0, 1, 2, 3, 4, 5, 6]);
    assert!(batches.iter().all(|batch| (1..=3).contains(&batch.len())), "{batches:?}");
    let stats = batcher.stats();
    assert_eq!((stats.inputs, stats.batches), (7, batches.len() as u64));
    assert!(stats.largest <= 3);
}

async fn a_partial_batch_is_sent_after_the_delay<R: Runtime>(rt: R) {
    let batcher = doubling(&rt, 100, &Batches::default());
    let begun = rt.now();
    assert_eq!(batcher.call(2).await, Ok(4));
    assert!(rt.now() - begun >= ms(5));

    let batcher = Batcher::builder_in_order(&rt, async |numbers: Vec<u32>| {
        numbers.into_iter().map(Ok::<_, ()>).collect()
    });
    let batcher = batcher.max_delay(LONG * 6).build().unwrap();
    let waiting = rt.spawn(batcher.call(1));
    eventually(&rt, "it was sent", || {
        batcher.flush();
        batcher.stats().batches == 1
    })
    .await;
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

async fn a_call_during_a_running_batch_joins_the_next_one<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let batcher = Batcher::builder_in_order(&rt, async move |numbers: Vec<u32>| {
        clock.sleep(ms(30)).await;
        numbers.into_iter().map(Ok::<_, String>).collect()
    });
    let batcher = batcher.max_size(10).max_delay(ms(2)).build().unwrap();
    let first = rt.spawn(batcher.call(1));
    eventually(&rt, "it runs", || batcher.stats().batches == 1).await;
    assert_eq!(batcher.call(2).await, Ok(2));
    assert_eq!(first.await.unwrap(), Ok(1));
    assert_eq!(batcher.stats().batches, 2);
}

async fn a_panicking_batch_function_fails_its_callers<R: Runtime>(rt: R) {
    let batcher = Batcher::builder_in_order(&rt, async |numbers: Vec<u32>| {
        assert!(!numbers.contains(&13), "no 13");
        numbers.into_iter().map(Ok::<_, String>).collect()
    });
    let batcher = batcher.max_size(2).max_delay(ms(1)).build().unwrap();
    let unlucky = batcher.call(13).await.unwrap_err();
    assert_eq!(unlucky, BatcherError::Panicked { message: "no 13".into() });
    assert_eq!(batcher.call(1).await, Ok(1));

    // The same if it panics before it returns a future.
    let batcher = Batcher::builder_in_order(&rt, |numbers: Vec<u32>| {
        assert!(numbers.is_empty(), "at once");
        std::future::ready(Vec::<Result<u32, String>>::new())
    });
    let batcher = batcher.max_delay(ms(1)).build().unwrap();
    assert_eq!(batcher.call(1).await, Err(BatcherError::Panicked { message: "at once".into() }));
}

async fn a_wrong_number_of_results_fails_all_callers<R: Runtime>(rt: R) {
    let batcher = Batcher::builder_in_order(&rt, async |_: Vec<u32>| vec![Ok::<u32, String>(1); 3]);
    let batcher = batcher.max_delay(ms(1)).build().unwrap();
    let error = batcher.call(1).await.unwrap_err();
    assert_eq!(error, BatcherError::Mismatched { inputs: 1, results: 3 });
}

async fn a_deadline_ends_only_its_own_callers_wait<R: Runtime>(rt: R) {
    let batcher = doubling(&rt, 100, &Batches::default());
    let patient = rt.spawn(batcher.call(4));
    let late = Deadline::after(&rt, ms(1)).run(&rt, async { batcher.call(2).await }).await;
    match late {
        Ok(Err(BatcherError::Elapsed(elapsed))) => assert!(elapsed.is_inherited()),
        Err(_) => {}
        other => assert_eq!(other, Ok(Ok(4)), "the other caller should get its result"),
    }
    assert_eq!(patient.await.unwrap(), Ok(8));
}

/// The deadline of the first caller does not apply to the batch.
async fn a_batch_has_no_callers_deadline<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let slow = async move |inputs: Vec<u32>| {
        let inherited = Deadline::current();
        clock.sleep(ms(20)).await;
        inputs.into_iter().map(|_| Ok::<_, String>(inherited)).collect()
    };
    let batcher = Batcher::builder_in_order(&rt, slow).max_size(2).max_delay(LONG).build().unwrap();
    let hurried = Deadline::after(&rt, ms(5));
    let hurried = hurried.run(&rt, async { batcher.call(1).await });
    let (_, answer) = futures_util::join!(hurried, batcher.call(2));
    assert_eq!(answer, Ok(None));
}

async fn it_may_run_under_a_policy<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).build().unwrap();
    let tries = Count::default();
    let batcher = Batcher::builder_in_order(&rt, async move |numbers: Vec<u32>| {
        let (tries, inputs) = (tries.clone(), numbers.clone());
        let sum = policy.run(async move |_| match tries.up() {
            1 => Err("busy"),
            _ => Ok(inputs.iter().sum::<u32>()),
        });
        let sum = sum.await.map_err(|error| error.to_string());
        numbers.iter().map(|_| sum.clone()).collect::<Vec<_>>()
    });
    let batcher = batcher.max_size(2).max_delay(LONG).build().unwrap();
    let other = rt.spawn(batcher.call(1));
    assert_eq!(batcher.call(2).await, Ok(3));
    assert_eq!(other.await.unwrap(), Ok(3));
}

on_every_runtime!(
    seeds = 20;
    each_caller_gets_its_own_result,
    a_partial_batch_is_sent_after_the_delay,
    a_call_during_a_running_batch_joins_the_next_one,
    a_panicking_batch_function_fails_its_callers,
    a_wrong_number_of_results_fails_all_callers,
    a_deadline_ends_only_its_own_callers_wait,
    it_may_run_under_a_policy,
);

in_virtual_time!(seeds = 20; a_batch_has_no_callers_deadline);

#[test]
fn the_mean_size_is_zero_at_first_and_then_inputs_per_batch() {
    Sim::run(0, |rt| async move {
        let batcher = doubling(&rt, 3, &Batches::default());
        assert_eq!(batcher.stats().mean_size(), 0.0);

        // A full batch, and one of two. Inputs that fail count too.
        futures_util::future::join_all((0..5).map(|n| batcher.call(n))).await;
        assert_eq!(batcher.stats().mean_size(), 2.5);
    });
}

/// A dropped caller does not affect the others. No input is sent twice or lost, and no timer or task is
/// left.
#[test]
fn a_dropped_caller_affects_no_others() {
    survives(|rt| async move {
        let batches = Batches::default();
        let batcher = doubling(&rt, 3, &batches);
        let names = [WORKER, "other", "other", WORKER, "other"];
        let callers: Vec<_> = (0_u32..)
            .zip(names)
            .map(|(number, name)| {
                let (clock, batcher) = (rt.clone(), batcher.clone());
                let caller = rt.spawn_named(name, async move {
                    clock.sleep(ms(clock.entropy() % 8)).await;
                    batcher.call(2 * number).await
                });
                (number, name, caller)
            })
            .collect();
        let mut answered = Vec::new();
        for (number, name, caller) in callers {
            if name == WORKER {
                let Some(answer) = done_or_dropped(caller.await) else { continue };
                assert_eq!(answer, Ok(4 * number));
            } else {
                assert_eq!(caller.await.unwrap(), Ok(4 * number));
            }
            answered.push(2 * number);
        }
        let batches = batches.lock().unwrap();
        let mut called: Vec<u32> = batches.iter().flatten().copied().collect();
        assert!(batches.iter().all(|batch| (1..=3).contains(&batch.len())), "{batches:?}");
        called.sort_unstable();
        let count = called.len();
        called.dedup();
        assert_eq!(called.len(), count, "an item was in two batches: {batches:?}");
        assert!(answered.iter().all(|number| called.contains(number)));
    });
}

/// A batch without callers is not sent. The simulator would report a task or timer that is left.
#[test]
fn a_batch_without_callers_is_not_sent() {
    Sim::run(0, async |rt| {
        let batcher = doubling(&rt, 3, &Batches::default());
        assert_eq!(batcher.call(2).await, Ok(4));
        let begun = rt.now();
        let waiting = rt.spawn(batcher.call(1));
        rt.run_until_stalled().await;
        drop(waiting);
        rt.run_until_stalled().await;
        assert_eq!((rt.now(), batcher.stats().batches), (begun, 1));
    });
}
