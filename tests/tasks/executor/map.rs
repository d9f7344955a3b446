//! The items of a `map` share tasks, but don't delay each other.

use std::future::pending;
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Barrier};

use futures::future::join;
use mtaio::executor::{Drain, GatherError, RunError};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{
    Bomb, Census, Host, LONG, Sim, SmolOwn, TokioCurrentThread, TokioPaused, block_on, eventually,
    in_virtual_time, ms, on_every_runtime, poll_once, watched,
};
use mtaio_tokio::Tokio;

in_virtual_time!(
    seeds = 20;
    items_that_wait_all_begin_immediately,
    a_slow_item_delays_no_other_under_a_limit,
    a_shutdown_waits_for_all_admitted_items_but_not_for_the_caller,
    a_shutdown_reports_a_map_that_it_cut_off,
    items_inherit_the_deadline,
);
on_every_runtime!(seeds = 20; each_panic_is_reported_and_spares_the_other_items);

async fn items_that_wait_all_begin_immediately<R: Runtime>(rt: R) {
    let began = rt.now();
    let waits = TaskExecutor::new(&rt).map(0..500, |_| rt.sleep(ms(10)));
    assert_eq!(waits.values().await.expect("all items should succeed").len(), 500);
    assert_eq!(rt.now() - began, ms(10));
}

async fn a_slow_item_delays_no_other_under_a_limit<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
    let began = rt.now();
    let waits = executor.map(0..=10, |item| rt.sleep(ms(if item == 0 { 100 } else { 10 })));
    waits.values().await.expect("all items should succeed");

    assert_eq!(rt.now() - began, ms(100));
    assert_eq!((executor.stats().started, executor.stats().live), (11, 0));
}

async fn a_shutdown_waits_for_all_admitted_items_but_not_for_the_caller<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(20).expect("valid limit");
    let mut results = pin!(executor.map(0..21, |_| rt.sleep(ms(10))).settle().into_future());
    assert!(poll_once(&mut results).await.is_pending());

    let report = executor.shutdown(Drain::complete()).await;
    assert_eq!((report.finished, report.cancelled), (1, 0));
    let results = results.await;
    assert!(results[..20].iter().all(Result::is_ok), "{results:?}");
    assert!(matches!(results[20], Err(RunError::Closed)), "{results:?}");
}

async fn a_shutdown_reports_a_map_that_it_cut_off<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let census = Census::default();
    let results = executor.map(0..20, |item| {
        let alive = census.enter();
        async move {
            let _alive = alive;
            if item % 2 == 0 {
                pending().await
            }
        }
    });
    let shutdown = async {
        rt.sleep(ms(1)).await;
        (executor.shutdown(ms(10)).await, census.now())
    };

    let (results, (report, alive)) = join(results.settle().into_future(), shutdown).await;
    assert_eq!((report.cancelled, report.cut_off.len(), alive), (1, 1, 0));
    let cancelled = results.iter().filter(|result| matches!(result, Err(RunError::Cancelled)));
    assert_eq!(cancelled.count(), 10);
}

async fn items_inherit_the_deadline<R: Runtime>(rt: R) {
    let deadline = Deadline::after(&rt, LONG);
    let seen =
        TaskExecutor::new(&rt).map(0..5, async |_| Deadline::current().map(|it| it.instant()));
    let seen = deadline.attach(seen.values().into_future()).await;
    assert_eq!(seen.expect("all items should succeed"), [Some(deadline.instant()); 5]);
}

async fn each_panic_is_reported_and_spares_the_other_items<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let results = executor.map(0..30, async |item| assert!(item % 3 != 0, "on purpose"));
    let results = results.settle().await;

    assert!(results.iter().enumerate().all(|(item, result)| result.is_ok() == (item % 3 != 0)));
    assert_eq!(executor.stats().panics, 10);
}

#[test]
fn a_panic_in_the_destructor_of_a_cancelled_item_is_reported() {
    TokioPaused::run(async |rt| {
        let executor = TaskExecutor::new(&rt);
        let items = executor.map([Bomb("on purpose")], async |bomb| {
            let _bomb = bomb;
            pending::<()>().await;
        });
        assert!(poll_once(&mut items.values().into_future()).await.is_pending());
        eventually(&rt, "the item is dropped", || executor.stats().live == 0).await;
        assert_eq!(executor.stats().panics, 1);
    });
}

#[test]
fn the_first_error_stops_items_that_never_wait() {
    TokioPaused::run(async |rt| {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&calls);
        let items = TaskExecutor::new(&rt).map(0..1_000, async move |item| {
            counted.fetch_add(1, SeqCst);
            if item == 0 { Err("first") } else { Ok(()) }
        });

        assert!(matches!(items.await, Err(GatherError::Failed { index: 0, .. })));
        assert!(calls.load(SeqCst) < 10, "the queued items should be dropped");
    });
}

#[test]
fn four_items_that_block_run_in_parallel() {
    watched("four_items_that_block_run_in_parallel", || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_time().build();
        let runtime = runtime.expect("the runtime should start");
        let rt = Tokio::new(runtime.handle().clone()).expect("the runtime has timers");

        for _ in 0..20 {
            let barrier = Arc::new(Barrier::new(4));
            let items =
                TaskExecutor::new(&rt).map(0..4, async move |_: u32| barrier.wait().is_leader());
            let leaders = runtime.block_on(rt.spawn(items.values().into_future()));
            assert_eq!(leaders.expect("no panic").expect("all items should succeed").len(), 4);
        }
    });
}

#[allow(clippy::async_yields_async, reason = "it is awaited after the end")]
fn outlives<H: Host>(name: &'static str) {
    watched(name, || {
        let results = H::run(|rt| async move {
            let executor = TaskExecutor::new(&rt).limit(5).expect("valid limit");
            let mut results = executor.map(0..8, |_: u32| pending::<()>()).settle().into_future();
            assert!(poll_once(&mut results).await.is_pending());
            rt.yield_now().await;
            results
        });

        let results = block_on(results);
        assert_eq!(results.len(), 8);
        assert!(results.iter().all(|result| matches!(result, Err(RunError::RuntimeGone))));
    });
}

#[test]
fn every_item_fails_once_the_runtime_is_gone() {
    outlives::<TokioCurrentThread>("tokio");
    outlives::<SmolOwn>("smol");
    outlives::<Sim>("sim");
}
