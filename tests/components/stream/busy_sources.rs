//! Due times are kept even if the source never waits.

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use mtaio::time::interval;
use mtaio::{Runtime, RuntimeExt, StreamExt};
use mtaio_sim::Sim;
use mtaio_test::{block_on, ms, on_every_runtime};

use crate::stream::clock::Clock;

/// A source that never waits, but needs `item` for each item.
fn slow_items(clock: &Clock, item: Duration) -> impl Stream<Item = u32> + use<> {
    let clock = clock.clone();
    stream::iter(0..).map(move |number| {
        clock.move_by(item);
        number
    })
}

/// Its items may stay on one thread.
#[test]
fn a_throttled_stream_can_be_sent_as_its_source() {
    fn can_be_sent(_: impl Send) {}

    let items = stream::iter(0..3).map(std::rc::Rc::new);
    can_be_sent(items.timed(&Clock::default()).throttle(ms(1)).unwrap());
}

#[test]
fn the_first_batch_of_a_source_that_is_always_ready_comes_in_time() {
    let (clock, item) = (Clock::default(), Duration::from_micros(100));
    let batches = slow_items(&clock, item).timed(&clock).batch_within(10_000, ms(10));
    let mut batches = batches.unwrap();
    let first = block_on(batches.next()).unwrap();
    // The time of the batch counts from the first item, after that item was made. It is over
    // at item 101, and is checked once per 16 items.
    assert_eq!((first.len(), clock.time()), (112, 112 * item));
    let before = clock.time();
    block_on(batches.next());
    assert_eq!(clock.time() - before, 112 * item);
    assert_eq!(clock.timers(), 0);
}

#[test]
fn batches_by_time_end_without_a_wait_whatever_an_item_takes() {
    for micros in [1, 7, 90, 333, 4_000, 20_000] {
        let (clock, item) = (Clock::default(), Duration::from_micros(micros));
        let batches = slow_items(&clock, item).timed(&clock).batch_by_time(ms(10));
        let mut batches = batches.unwrap();
        for _ in 0..5 {
            let before = clock.time();
            block_on(batches.next());
            let took = clock.time() - before;
            assert!(
                took >= ms(10) && took <= ms(10) + (2 + 15) * item,
                "took {took:?} with {item:?} per item"
            );
        }
    }
}

#[test]
fn a_batch_that_fills_without_a_wait_costs_no_timer() {
    let clock = Clock::default();
    let batches = stream::iter(0..1000).timed(&clock).batch_within(10, ms(1000));
    assert_eq!(block_on(batches.unwrap().count()), 100);
    assert_eq!(clock.timers(), 0);
}

#[test]
fn every_operator_yields_the_right_count_in_a_virtual_hour() {
    let counts = Sim::run(0, |rt| async move {
        let second = ms(1000);
        let hour = || interval(&rt, second).unwrap().into_stream().take(3601).timed(&rt);
        [
            hour().batch_within(60, 60 * second).unwrap().count().await,
            hour().batch_by_time(60 * second).unwrap().count().await,
            hour().tumbling(60 * second).unwrap().count().await,
            hour().sliding(60 * second, 10 * second).unwrap().count().await,
            hour().debounce(ms(500)).unwrap().count().await,
            hour().throttle(10 * second).unwrap().count().await,
            hour().throttle_latest(10 * second).unwrap().count().await,
            hour().sample(10 * second).unwrap().count().await,
            hour().timeout_each(ms(900)).unwrap().filter(is_late).count().await,
        ]
    });
    assert_eq!(counts, [61, 61, 61, 356, 3601, 361, 362, 361, 3600]);
}

fn is_late<T, E>(item: &Result<T, E>) -> std::future::Ready<bool> {
    std::future::ready(item.is_err())
}

async fn batches_wait_by_the_clock<R: Runtime>(rt: R) {
    let items = interval(&rt, ms(10)).expect("valid period").into_stream().take(5).enumerate();
    let batches = items.map(|(number, _)| number).timed(&rt).batch_within(100, ms(25));
    let batches: Vec<_> = batches.expect("valid settings").collect().await;
    assert_eq!(batches.concat(), [0, 1, 2, 3, 4]);
    assert!(batches.len() >= 2, "{batches:?}");
}

async fn debounce_emits_one_item_after_a_burst<R: Runtime>(rt: R) {
    let burst = stream::iter(0..50).chain(stream::once(rt.sleep(ms(60))).map(|()| 50));
    let debounced = burst.timed(&rt).debounce(ms(20)).expect("valid duration");
    assert_eq!(debounced.collect::<Vec<_>>().await, [49, 50]);
}

async fn throttling_emits_the_first_and_last_of_a_burst<R: Runtime>(rt: R) {
    let burst = stream::iter(0..50).chain(stream::once(rt.sleep(ms(60))).map(|()| 50));
    let mut shown = pin!(burst.timed(&rt).throttle_latest(ms(20)).expect("valid duration"));
    let begun = rt.now();
    assert_eq!(shown.next().await, Some(0));
    assert_eq!(shown.next().await, Some(49));
    assert!(rt.now() - begun >= ms(20));
    assert_eq!(shown.next().await, Some(50), "a single item should be emitted once");
    assert_eq!((shown.next().await, shown.dropped()), (None, 48));
}

async fn a_silent_source_times_out_repeatedly<R: Runtime>(rt: R) {
    let silent = stream::pending::<u8>().timed(&rt).timeout_each(ms(5)).expect("valid duration");
    let told: Vec<_> = silent.take(3).map(|late| late.map_err(|late| late.limit())).collect().await;
    assert_eq!(told, [Err(ms(5)); 3]);
}

on_every_runtime!(seeds = 10; a_silent_source_times_out_repeatedly);

mtaio_test::in_virtual_time!(
    seeds = 10;
    batches_wait_by_the_clock,
    debounce_emits_one_item_after_a_burst,
    throttling_emits_the_first_and_last_of_a_burst,
);
