//! A keyed stage that is shared by concurrent `process` calls and runs.

use std::assert_matches;
use std::sync::{Arc, OnceLock};

use futures_util::future::{join, join_all};
use futures_util::stream;
use mtaio::pipeline::{BoxOpened, BoxPipeline, Parallel, PipelineError, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Census, WORKER, done_or_dropped, ms, on_every_runtime, survives};

use super::Record;

on_every_runtime!(seeds = 5; calls_and_runs_share_the_keys, reentry_with_a_held_key_fails);

/// Applies updates for two keys, even and odd, and fails if two for the same key overlap.
fn updates<R: Runtime>(rt: &R, applied: &Record<u64>) -> BoxPipeline<u64, (), String> {
    let rt = rt.clone();
    let applied = applied.clone();
    let running: [Census; 2] = Default::default();
    let apply = async move |n: u64| {
        let running = &running[n as usize % 2];
        let _running = running.enter();
        rt.sleep(ms(1)).await;
        applied.push(n);
        if running.most() == 1 { Ok(()) } else { Err("two updates overlapped") }
    };
    let by_parity = Parallel::by_key(4, |n: &u64| n % 2).across_calls();
    pipeline::<String>().map_async(by_parity, apply).build().expect("valid settings").boxed()
}

#[test]
fn calls_keep_their_order_while_keys_run_concurrently() {
    Sim::run(0, |rt| async move {
        let applied = Record::default();
        let open = updates(&rt, &applied).open(&rt).await.unwrap();
        let began = rt.now();

        // More calls than a task may make before it has to yield.
        let results = join_all((0..400).map(|n| open.process(n))).await;
        assert!(results.iter().all(Result::is_ok));
        assert_eq!(rt.now() - began, ms(200));
        for key in 0..2 {
            assert!(applied.all().into_iter().filter(|n| n % 2 == key).eq((key..400).step_by(2)));
        }
    });
}

async fn calls_and_runs_share_the_keys<R: Runtime>(rt: R) {
    let applied = Record::default();
    let updates = updates(&rt, &applied);
    let open = Arc::new(updates.open(&rt).await.expect("`open` should succeed"));
    let calls = (0..6).map(|n| {
        let open = Arc::clone(&open);
        let name = if n % 3 == 0 { WORKER } else { "caller" };
        rt.spawn_named(
            name,
            async move { open.process(n).await.expect("`process` should succeed") },
        )
    });

    let run = updates.run(&rt, stream::iter(6..12)).into_future();
    let (calls, report) = join(join_all(calls), run).await;
    assert!(calls.into_iter().filter_map(done_or_dropped).count() >= 4);
    assert_eq!(report.into_result().expect("the run should succeed").delivered, 6);
}

#[test]
fn a_dropped_call_frees_its_key() {
    survives(calls_and_runs_share_the_keys);
}

async fn reentry_with_a_held_key_fails<R: Runtime>(rt: R) {
    let itself = Arc::new(OnceLock::<BoxOpened<Vec<u8>, bool, String>>::new());
    let weak = Arc::downgrade(&itself);
    let clock = rt.clone();
    // Takes the keys in nested calls, and returns whether one of them was rejected.
    let nest = async move |keys: Vec<u8>| {
        if keys.len() == 1 {
            return Ok(false);
        }
        clock.yield_now().await;
        let itself = weak.upgrade().expect("should still be alive");
        match itself.get().expect("the pipeline should be open").process(keys[1..].to_vec()).await {
            Err(PipelineError::Reentered { .. }) => Ok(true),
            other => other,
        }
    };
    let by_first = Parallel::by_key(4, |keys: &Vec<u8>| keys[0]).across_calls();
    let nested = pipeline::<String>().map_async(by_first, nest).build().expect("valid settings");
    let open = nested.boxed().open(&rt).await.expect("`open` should succeed");
    let open = itself.get_or_init(|| open);

    assert!(open.process(vec![1, 1]).await.expect("`process` should succeed"));
    assert!(open.process(vec![1, 2, 1]).await.expect("`process` should succeed"));
    assert_matches!(open.process(vec![]).await, Err(PipelineError::Panicked { .. }));
    assert!(!open.process(vec![1, 2, 3]).await.expect("`process` should succeed"));
}

#[test]
fn the_consumer_of_a_run_can_wait_for_a_key_that_the_run_holds() {
    Sim::run(0, |rt| async move {
        let applied = Record::default();
        let updates = updates(&rt, &applied);
        let open = updates.open(&rt).await.unwrap();

        let run = updates.run(&rt, stream::iter([0; 10]));
        let report = run.for_each(|()| async { open.process(2).await.unwrap() }).await;
        assert_eq!((report.delivered, applied.all().len()), (10, 20));
    });
}
