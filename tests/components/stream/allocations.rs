//! Allocations of streams: none per item once they have grown.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use futures::{FutureExt, Stream, StreamExt as _, stream};
use mtaio::queue::Overflow;
use mtaio::{RuntimeExt, StreamExt};
use mtaio_test::ms;

/// The allocations for `items` items, after the first thousand.
fn in_the_steady_state<S: Stream>(stream: S, items: usize) -> u64 {
    let mut stream = pin!(stream);
    let mut cx = Context::from_waker(Waker::noop());
    let mut take = |count: usize, stream: &mut Pin<&mut S>| {
        let mut taken = 0;
        while taken < count {
            match stream.as_mut().poll_next(&mut cx) {
                Poll::Ready(Some(_)) => taken += 1,
                Poll::Ready(None) => panic!("the stream should never end"),
                Poll::Pending => {}
            }
        }
    };
    take(1000, &mut stream);
    measure(|| take(items, &mut stream)).count_total
}

async fn after_a_yield(n: u64) -> u64 {
    let mut is_polled = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut is_polled, true) {
            return Poll::Ready(n);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[test]
fn calls() {
    let numbers = || stream::iter(0_u64..);
    let ordered = numbers().map_async(64, after_a_yield).unwrap();
    assert_eq!(in_the_steady_state(ordered, 10_000), 0, "allocations of ordered calls");
    let unordered = numbers().map_async(64, after_a_yield).unwrap().unordered();
    assert_eq!(in_the_steady_state(unordered, 10_000), 0, "allocations of unordered calls");
    let by_key = numbers().map_async(64, after_a_yield).unwrap().by_key(|n| n % 40);
    assert_eq!(in_the_steady_state(by_key, 10_000), 0, "allocations of calls ordered by key");
    let ready = numbers().map_async(64, std::future::ready).unwrap();
    assert_eq!(in_the_steady_state(ready, 10_000), 0, "allocations of calls that never wait");
}

#[test]
fn others() {
    let numbers = || stream::iter(0_u64..);
    let clock = crate::stream::clock::Clock::default();
    let distinct = numbers().distinct_by(100, |n| n % 200).unwrap();
    assert_eq!(in_the_steady_state(distinct, 10_000), 0, "allocations of `distinct`");
    let batches = numbers().batch(100).unwrap();
    assert_eq!(in_the_steady_state(batches, 1000), 1000, "expected one allocation per batch");
    let within = numbers().timed(&clock).batch_within(100, ms(1)).unwrap();
    assert_eq!(
        in_the_steady_state(within, 1000),
        1000,
        "expected one allocation per batch, and none for timers"
    );
    let windows = numbers().window(100, 1).unwrap().without_tail();
    assert_eq!(in_the_steady_state(windows, 1000), 1000, "expected one allocation per window");
    let mut copies = numbers().broadcast(1, Overflow::Block(128)).unwrap();
    let burst = in_the_steady_state(copies.remove(0), 6_400);
    assert!(burst <= 100 + 10, "expected one allocation per 64 items: {burst}");
}

/// A program may have such a stream for each of its connections or keys.
#[test]
fn a_window_that_has_one_item_takes_little_memory() {
    let quiet = || stream::iter([1_u64]).chain(stream::pending());
    let windows = quiet().window(1_000, 1).unwrap().without_tail();
    for mut stream in [quiet().batch(1_000).unwrap(), windows] {
        let bytes = measure(|| assert_eq!(stream.next().now_or_never(), None)).bytes_current;
        assert!(bytes <= 64, "one item takes {bytes} bytes");
    }
}

/// Returns the capacity of each batch, for bursts of 256-byte rows with these lengths.
fn capacities(max_size: usize, bursts: &[usize]) -> Vec<usize> {
    mtaio_sim::Sim::run(0, async |rt| {
        let burst = |&len| rt.sleep(ms(10)).map(move |()| stream::repeat([0_u8; 256]).take(len));
        let rows = stream::iter(bursts).then(burst).flatten();
        let batches = rows.timed(&rt).batch_within(max_size, ms(1)).expect("valid settings");
        batches.map(|batch| batch.capacity()).collect().await
    })
}

#[test]
fn timed_batches_hold_little_more_than_their_items() {
    assert_eq!(capacities(usize::MAX, &[1; 200]), [1; 200]);
    assert_eq!(capacities(usize::MAX, &[500, 500, 2, 20]), [512, 500, 2, 32]);
    assert_eq!(capacities(100, &[201]), [100, 100, 1]);
}

#[test]
fn even_batches_of_large_items_allocate_once() {
    let clock = crate::stream::clock::Clock::default();
    let batches = stream::repeat([0_u8; 1_024]).timed(&clock).batch_within(20, ms(1)).unwrap();
    assert_eq!(in_the_steady_state(batches, 100), 100);
}
