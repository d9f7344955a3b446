//! A writer that halves a batch to find its invalid items.

use std::cell::RefCell;
use std::collections::BTreeSet;

use tokio::time::sleep;

use super::conditions::{Recipe, SINK, reset, stored, write};
use crate::support::{Fault, MINUTE, SECOND, finish};

recipe!("docs/components/background_writes.md#finding-the-invalid-item", insert, set_aside);

thread_local!(static SET_ASIDE: RefCell<Vec<i64>> = RefCell::default());

/// A call with an invalid reading meets the sink's faults too, but stores nothing.
async fn insert(readings: &[i64]) -> anyhow::Result<()> {
    let checked = _insert(readings).await;
    let valid = readings.iter().filter(|_| checked.is_ok());
    write(valid.map(|reading| *reading as u64).collect()).await?;
    checked
}

fn set_aside(reading: i64, _error: &anyhow::Error) {
    SET_ASIDE.with_borrow_mut(|readings| readings.push(reading));
}

fn start() -> BatchWriter<i64> {
    reading_writer(&Tokio::current().unwrap()).unwrap()
}

/// Puts the numbers below 100, and makes those invalid that `is_bad` selects.
fn put_batch(readings: &BatchWriter<i64>, is_bad: impl Fn(i64) -> bool) {
    for number in 0..100 {
        readings.try_put(if is_bad(number) { -1 - number } else { number }).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_program_loses_only_its_invalid_reading() {
    finish(main()).await.unwrap();
    assert_eq!((stored(), SET_ASIDE.take()), (vec![20, 21, 23], vec![-999]));
}

#[tokio::test(start_paused = true)]
async fn it_survives_the_usual_faults() {
    let item = |number| number as i64;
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
            assert_eq!(BTreeSet::from_iter(SET_ASIDE.take()), BTreeSet::from([-64, -14]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_succeeds_only_if_it_fits_within_the_grown_timeout() {
    for (latency, discarded) in [(SECOND, 0), (2 * SECOND, 100)] {
        reset();
        let readings = start();
        SINK.start_incident(Fault::Delay(latency));
        put_batch(&readings, |_| true);

        sleep(20 * MINUTE).await;
        let stats = readings.stats();
        assert_eq!((stats.pending, stats.discarded), (0, discarded), "the page has this pitfall");
    }
}
