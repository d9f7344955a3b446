//! The concurrency limit and its fairness.

use std::assert_matches;
use std::future::pending;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::join3;
use mtaio::executor::RunError;
use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{Census, Gate, on_every_runtime, poll_once};

on_every_runtime!(
    inline_borrows_and_contains_panics,
    inline_releases_its_permits,
    the_limit_spans_all_methods,
    a_turn_is_passed_on_when_its_taker_is_dropped
);

async fn inline_borrows_and_contains_panics<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
    let words = vec![String::from("one"), String::from("three")];
    let lengths = executor.inline().map(&words, async |word: &String| Ok::<_, String>(word.len()));
    assert_eq!(lengths.await.expect("all tasks should succeed"), [3, 5]);

    let borrowed = executor.inline().run(async { words.len() }).await;
    assert_eq!(borrowed.expect("the task should finish"), 2);

    let panicked = executor.inline().run(async { panic!("on purpose") }).await;
    assert_matches!(panicked, Err(RunError::Panicked(_)));
    let late = executor.inline().run(pending::<()>()).timeout(Duration::from_millis(2)).await;
    assert_matches!(late, Err(RunError::Elapsed(_)));
    assert_eq!(executor.stats().started, 0, "no task should be spawned");
}

async fn inline_releases_its_permits<R: Runtime>(rt: R) {
    for polls in 0..8 {
        let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
        let inline = executor.inline();
        let fails = async |n: u32| {
            rt.yield_now().await;
            if n == 3 { Err("three") } else { Ok(n) }
        };
        let mut gather = Box::pin(inline.map(0..6_u32, fails).into_future());
        for _ in 0..polls {
            if poll_once(&mut gather).await.is_ready() {
                break;
            }
        }
        drop(gather);
        // If a permit was lost, the two could not run concurrently.
        let (left, right) = (Gate::default(), Gate::default());
        let meet = [(left.clone(), right.clone()), (right, left)];
        let met = executor.map(meet, async move |(mine, theirs): (Gate, Gate)| {
            mine.open();
            theirs.passed().await;
            Ok::<_, String>(())
        });
        met.await.expect("both tasks should run concurrently");
    }
}

async fn the_limit_spans_all_methods<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
    let census = Census::default();
    let work = {
        let (census, rt) = (census.clone(), rt.clone());
        move |n: u32| {
            let (census, rt) = (census.clone(), rt.clone());
            async move {
                let _alive = census.enter();
                for _ in 0..3 {
                    rt.yield_now().await;
                }
                Ok::<_, String>(n)
            }
        }
    };
    let spawned: Vec<_> = (0..5).map(|n| executor.spawn(work(n))).collect();
    let gathered = executor.map(0..5, work.clone());
    let inline = executor.inline();
    let in_place = inline.map(0..5, work.clone());
    let in_thread = executor.run_blocking({
        let census = census.clone();
        move || drop(census.enter())
    });
    let (gathered, in_place, in_thread) =
        join3(gathered.into_future(), in_place.into_future(), in_thread).await;
    assert_eq!(gathered.expect("all tasks should succeed").len(), 5);
    assert_eq!(in_place.expect("all tasks should succeed").len(), 5);
    in_thread.expect("the task should finish");
    for task in spawned {
        task.await.expect("the task should finish").expect("the task should finish");
    }
    assert!((1..=2).contains(&census.most()), "{} ran concurrently", census.most());
}

async fn a_turn_is_passed_on_when_its_taker_is_dropped<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let gate = Gate::default();
    let mut first = Box::pin(executor.inline().run(gate.passed()));
    assert!(poll_once(&mut first).await.is_pending());
    let mut second = Box::pin(executor.inline().run(async { 2 }));
    let mut third = Box::pin(executor.inline().run(async { 3 }));
    assert!(poll_once(&mut second).await.is_pending());
    assert!(poll_once(&mut third).await.is_pending());
    gate.open();
    assert!(poll_once(&mut first).await.is_ready());
    // The permit is promised to the second.
    assert!(poll_once(&mut third).await.is_pending(), "a new caller should not overtake a waiter");
    drop(second);
    match poll_once(&mut third).await {
        Poll::Ready(Ok(3)) => {}
        other => panic!("{other:?}"),
    }
}
