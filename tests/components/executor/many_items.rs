//! Thousands of items.

use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{Census, on_every_runtime};

on_every_runtime!(seeds = 2;
    ten_thousand_items_never_exceed_the_limit,
    a_gather_of_more_futures_than_a_word_has_bits
);

async fn ten_thousand_items_never_exceed_the_limit<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(64).expect("valid limit");
    let census = Census::default();
    let (seen, inner) = (census.clone(), rt.clone());
    let answers = executor
        .map(0..10_000_u32, async move |n| {
            let _alive = seen.enter();
            inner.yield_now().await;
            Ok::<_, String>(n)
        })
        .await;
    assert_eq!(answers.expect("all tasks should succeed"), (0..10_000).collect::<Vec<_>>());
    assert!((2..=64).contains(&census.most()), "{} ran concurrently", census.most());
    assert_eq!(census.now(), 0);
}

async fn a_gather_of_more_futures_than_a_word_has_bits<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let (inner, count) = (rt.clone(), 1_000_u32);
    let answers = executor
        .map(0..count, async move |n| {
            inner.yield_now().await;
            Ok::<_, String>(n)
        })
        .await;
    assert_eq!(answers.expect("all tasks should succeed"), (0..count).collect::<Vec<_>>());
}
