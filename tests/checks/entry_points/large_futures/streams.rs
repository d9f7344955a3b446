//! Stream operators, with large calls and with streams that hold a large future.

use std::pin::pin;

use futures::{Stream, StreamExt as _, stream};
use mtaio::StreamExt;
use mtaio::queue::Overflow;
use mtaio::stream::retry_stream;
use mtaio::time::Backoff;
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large};

use super::{MINUTE, call};

fn numbers() -> impl Stream<Item = u32> {
    stream::iter(0..2).then(large)
}

async fn map_async(_: Tokio) {
    assert_eq!(stream::iter(0..2).map_async(2, large).unwrap().count().await, 2);
}

async fn map_async_by_key(_: Tokio) {
    let calls = stream::iter(0..2).map_async(2, large).unwrap().by_key_in_order(|_| 0);
    assert_eq!(calls.count().await, 2);
}

async fn for_each(_: Tokio) {
    stream::iter(0..2).map_async(2, large).unwrap().for_each(async |_| large(()).await).await;
}

async fn try_for_each(_: Tokio) {
    let calls = stream::iter(0..2).map_async(2, large).unwrap();
    calls.try_for_each(async |_| call().await).await.unwrap();
}

async fn beside(_: Tokio) {
    pin!(stream::iter(0..2).map_async(2, large).unwrap()).beside(large(())).await;
}

async fn source_of_map_async(_: Tokio) {
    numbers().map_async(2, async |_| {}).unwrap().for_each(async |_| {}).await;
}

async fn counted_operators(_: Tokio) {
    assert_eq!(numbers().distinct(9).unwrap().batch(2).unwrap().count().await, 1);
}

async fn timed_operators(rt: Tokio) {
    assert_eq!(numbers().timed(&rt).batch_within(2, MINUTE).unwrap().count().await, 1);
}

async fn timeout_each(rt: Tokio) {
    assert_eq!(numbers().timed(&rt).timeout_each(MINUTE).unwrap().count().await, 2);
}

async fn group_by(_: Tokio) {
    let groups = numbers().group_by(|number| *number, 9).unwrap();
    assert_eq!(groups.count().await, 2);
}

async fn broadcast(_: Tokio) {
    let mut copies = numbers().broadcast(1, Overflow::DropOldest(9)).unwrap();
    assert_eq!(copies.remove(0).count().await, 2);
}

async fn retried_stream(rt: Tokio) {
    let connect = |_| stream::once(call::<()>());
    assert_eq!(retry_stream(&rt, Backoff::exponential(MINUTE), connect).unwrap().count().await, 1);
}

on_a_small_stack!(
    map_async,
    map_async_by_key,
    for_each,
    try_for_each,
    beside,
    source_of_map_async,
    counted_operators,
    timed_operators,
    timeout_each,
    group_by,
    broadcast,
    retried_stream,
);
