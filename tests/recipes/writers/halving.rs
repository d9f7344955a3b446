//! A writer that halves a batch to find its invalid items.

use std::cell::{Cell, RefCell};

use tokio::time::sleep;

use super::conditions::{Recipe, SINK, reset, stored, write};
use crate::support::{Fault, MINUTE, SECOND, finish};

recipe!("docs/components/background_writes.md#finding-the-invalid-item", insert, set_aside);

thread_local! {
    static SET_ASIDE: RefCell<Vec<i64>> = RefCell::default();
    static IS_DISK_FULL: Cell<bool> = const { Cell::new(false) };
}

/// A call with an invalid reading meets the sink's faults too, but stores nothing.
async fn insert(readings: &[i64]) -> anyhow::Result<()> {
    let checked = _insert(readings).await;
    let valid = readings.iter().filter(|_| checked.is_ok());
    write(valid.map(|reading| *reading as u64).collect()).await?;
    checked
}

fn set_aside(value: i64, _error: &anyhow::Error) -> anyhow::Result<()> {
    anyhow::ensure!(!IS_DISK_FULL.get(), "the disk is full");
    SET_ASIDE.with_borrow_mut(|values| values.push(value));
    Ok(())
}

fn start() -> BatchWriter<Arc<Reading>> {
    reading_writer(&Tokio::current().unwrap()).unwrap()
}

/// Puts the numbers below 100, and makes those invalid that `is_bad` selects.
fn put_batch(readings: &BatchWriter<Arc<Reading>>, is_bad: impl Fn(i64) -> bool) {
    for number in 0..100 {
        readings.try_put(reading(if is_bad(number) { -1 - number } else { number })).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_program_loses_only_its_invalid_reading() {
    finish(main()).await.unwrap();
    assert_eq!((stored(), SET_ASIDE.take()), (vec![20, 21, 23], vec![-999]));
}

#[tokio::test(start_paused = true)]
async fn it_survives_the_usual_faults() {
    let item = |number| reading(number as i64);
    Recipe { start: &start, item, max_size: 100 }.assert_survives_faults().await;
    assert_eq!(SET_ASIDE.take(), [0; 0], "an outage should set nothing aside");
}

#[tokio::test(start_paused = true)]
async fn one_invalid_item_costs_up_to_14_calls_and_a_hundred_cost_198() {
    let readings = start();
    let extra_calls = async |is_bad: &dyn Fn(i64) -> bool| {
        SINK.reset();
        put_batch(&readings, is_bad);
        readings.flush(SECOND).await.expect("an item that is set aside should count as written");
        SINK.called().len() - 1
    };

    let mut max = 0;
    for bad in 0..100 {
        max = max.max(extra_calls(&|number| number == bad).await);
        assert_eq!(SET_ASIDE.take(), [-1 - bad]);
    }
    assert_eq!((max, extra_calls(&|_| true).await), (14, 198));
}

#[tokio::test(start_paused = true)]
async fn a_fault_in_any_call_of_the_search_loses_no_valid_item_and_keeps_the_order() {
    for fault in [Fault::Fail, Fault::Hang, Fault::LoseResponse, Fault::Throttle(MINUTE)] {
        for call in 1..=20 {
            reset();
            let readings = start();
            SINK.inject(fault, call..=call);
            put_batch(&readings, |number| number % 50 == 13);

            readings.shutdown(5 * MINUTE).await.unwrap();
            assert_eq!(stored(), Vec::from_iter((0..100).filter(|number| number % 50 != 13)));
            assert_eq!(SET_ASIDE.take(), [-14, -64]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_that_takes_longer_than_any_timeout_continues_in_the_retries() {
    let readings = start();
    SINK.start_incident(Fault::Delay(2 * SECOND));
    put_batch(&readings, |_| true);

    readings.shutdown(20 * MINUTE).await.unwrap();
    assert_eq!(SET_ASIDE.take().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_search_ends_if_the_sink_allows_seven_calls_in_a_row() {
    for (quota, bad) in (0..100).map(|bad| (7, bad)).chain([(6, 0)]) {
        reset();
        let readings = start();
        for call in (1..100).map(|window| window * (quota + 1)) {
            SINK.inject(Fault::Throttle(MINUTE), call..=call);
        }
        put_batch(&readings, |number| number == bad);

        let is_written = readings.shutdown(60 * MINUTE).await.is_ok();
        assert_eq!(is_written, quota == 7, "with {quota} calls for item {bad}");
        let inserted: u64 = SINK.succeeded().iter().sum();
        assert_eq!(inserted, if is_written { 99 } else { 0 }, "no item should be stored twice");
    }
}

#[tokio::test(start_paused = true)]
async fn an_item_that_cannot_be_set_aside_is_kept_until_it_can() {
    let readings = start();
    IS_DISK_FULL.set(true);
    put_batch(&readings, |number| number == 13);
    sleep(5 * MINUTE).await;
    assert_eq!(readings.stats().pending, 100);

    IS_DISK_FULL.set(false);
    readings.shutdown(SECOND).await.unwrap();
    assert_eq!((SINK.succeeded().iter().sum::<u64>(), SET_ASIDE.take()), (99, vec![-14]));
}
