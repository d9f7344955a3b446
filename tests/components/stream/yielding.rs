//! Loops that never wait let other tasks run.

use futures::{StreamExt as _, stream};
use mtaio::queue::Overflow;
use mtaio::{Runtime, StreamExt};
use mtaio_test::{lets_others_run, on_every_runtime};

on_every_runtime!(
    seeds = 5;
    calls_that_never_wait,
    copies,
    groups,
    windows_that_fill,
    results_that_are_always_ready,
);

async fn calls_that_never_wait<R: Runtime>(rt: R) {
    let calls = || stream::iter(0_u64..).map_async(4, async |n| n).expect("valid limit");
    lets_others_run(&rt, calls().for_each(async |_| {})).await;
    lets_others_run(&rt, calls().try_for_each(async |_| Ok::<_, ()>(()))).await;
}

async fn copies<R: Runtime>(rt: R) {
    let mut copies =
        stream::iter(0_u64..).broadcast(1, Overflow::Block(4)).expect("valid settings");
    let mut copy = copies.remove(0);
    lets_others_run(&rt, async { while copy.next().await.is_some() {} }).await;
}

async fn groups<R: Runtime>(rt: R) {
    let mut groups = stream::iter(0_u64..).group_by(|n| n % 2, 4).expect("valid capacity");
    let (mut even, odd) = (groups.next().await.expect("expected an item"), groups.next().await);
    let reading = async {
        let mut odd = odd.expect("expected a second group");
        loop {
            // Each reader makes room and finds its next item.
            let next = futures::future::join3(even.next(), odd.next(), async {
                futures::poll!(groups.next()).is_pending()
            });
            assert!(next.await.2);
        }
    };
    lets_others_run(&rt, reading).await;
}

async fn windows_that_fill<R: Runtime>(rt: R) {
    let numbers = || stream::iter(0_u64..);
    let mut batch = numbers().batch(usize::MAX).expect("valid size");
    lets_others_run(&rt, batch.next()).await;
    let mut window = numbers().window(usize::MAX, 1).expect("valid settings").with_tail();
    lets_others_run(&rt, window.next()).await;
    let mut gap = numbers().window(1, usize::MAX).expect("valid settings").without_tail();
    assert_eq!(gap.next().await, Some(vec![0]));
    lets_others_run(&rt, gap.next()).await;
}

async fn results_that_are_always_ready<R: Runtime>(rt: R) {
    let numbers = || stream::iter(0_u64..);
    let mut batches = numbers().batch(4).expect("valid size");
    lets_others_run(&rt, async { while batches.next().await.is_some() {} }).await;
    let mut distinct = numbers().distinct(4).expect("valid size");
    lets_others_run(&rt, async { while distinct.next().await.is_some() {} }).await;
    let hour = std::time::Duration::from_hours(1);
    let timed = numbers().timed(&rt).batch_within(4, hour).expect("valid settings");
    let mut timed = std::pin::pin!(timed);
    lets_others_run(&rt, async { while timed.next().await.is_some() {} }).await;
}
