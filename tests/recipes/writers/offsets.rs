//! A consumer that commits its offset once the rows are written.

use std::cell::Cell;
use std::ops::Range;

use mtaio_tokio::Tokio;
use tokio::time::sleep;

use super::conditions::{SINK, assert_stored, stored, write};
use crate::support::callers::{leave_at, with_deadline};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/writer_offsets.rs", commit_offset);

const BROKER: Service = Service("the broker");

thread_local! {
    static COMMITTED: Cell<u64> = const { Cell::new(0) };
    static INVALID: Cell<Option<u64>> = const { Cell::new(None) };
}

async fn commit_offset(end: u64) -> anyhow::Result<()> {
    let stored = stored();
    let is_done = |row| stored.contains(&row) || INVALID.get() == Some(row);
    assert!((0..end).all(is_done), "committed too early");
    BROKER.write(end, move || COMMITTED.set(end)).await
}

#[derive(Debug, thiserror::Error)]
#[error("a row is invalid")]
struct InvalidRow;

async fn insert(rows: Vec<String>) -> anyhow::Result<()> {
    let rows = Vec::from_iter(rows.iter().map(|row| row.parse().unwrap()));
    anyhow::ensure!(INVALID.get().is_none_or(|row| !rows.contains(&row)), InvalidRow);
    write(rows).await
}

/// It is smaller than one read, so that writes have to wait for room.
fn start() -> BatchWriter<String> {
    let writer = BatchWriter::builder(&Tokio::current().unwrap(), 4).max_pending(8);
    writer.build(insert, anyhow::Error::is::<InvalidRow>).unwrap()
}

async fn consume(rows: &BatchWriter<String>, offsets: Range<u64>) -> anyhow::Result<()> {
    let records = Vec::from_iter(offsets.clone().map(|offset| offset.to_string()));
    store(rows, &records, offsets.end).await
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_committed_only_after_its_rows_and_the_consumer_carries_on_after_an_error() {
    let rows = start();
    for fault in [Fault::Reject, Fault::Fail, Fault::Hang].repeat(2) {
        let read = COMMITTED.get()..COMMITTED.get() + 6;
        SINK.start_incident(fault);
        finish(consume(&rows, read.clone())).await.unwrap_err();
        assert_eq!(COMMITTED.get(), read.start, "during {fault:?}");

        SINK.recover();
        finish(consume(&rows, read.clone())).await.unwrap();
        assert_eq!(COMMITTED.get(), read.end, "after {fault:?}");
    }
    assert_stored(0..36);
    rows.shutdown(SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_consumer_waits_through_an_outage_and_stores_each_row_once() {
    let rows = start();
    for fault in [Fault::Fail, Fault::Hang, Fault::Throttle(MINUTE)].repeat(2) {
        let first = COMMITTED.get();
        SINK.start_incident(fault);
        let outage = async {
            sleep(3 * MINUTE).await;
            SINK.recover();
        };
        futures::join!(finish(consume(&rows, first..first + 6)), outage).0.unwrap();
    }
    assert_eq!((COMMITTED.get(), SINK.succeeded().iter().sum::<u64>()), (36, 36));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_beside_the_consumer_ends_it_and_commits_only_what_was_written() {
    for (fault, committed) in [(Fault::Hang, 0), (Fault::Fail, 0), (Fault::Delay(2 * SECOND), 6)] {
        let rows = start();
        SINK.start_incident(fault);
        let stop = async {
            sleep(SECOND).await;
            rows.shutdown(5 * SECOND).await
        };
        let both = async { futures::join!(consume(&rows, 0..6), stop) };
        let (consumed, stopped) = tokio::time::timeout(7 * SECOND, both).await.unwrap();
        stopped.expect("the consumer should report its own losses");
        assert_eq!(consumed.is_ok(), committed > 0, "during {fault:?}");
        assert_eq!(COMMITTED.get(), committed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_record_is_skipped_and_the_others_keep_their_order() {
    INVALID.set(Some(13));
    finish(consume(&start(), 0..40)).await.unwrap();
    assert_eq!(stored(), Vec::from_iter((0..40).filter(|row| *row != 13)));
    assert_eq!(COMMITTED.get(), 40);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_is_cancelled_at_any_await_commits_no_unwritten_row() {
    let rows = start();
    SINK.start_incident(Fault::Delay(SECOND));
    assert!(!matches!(with_deadline(SECOND / 2, consume(&rows, 0..3)).await, Some(Ok(()))));
    for nth in 1.. {
        let first = COMMITTED.get();
        if let Some(result) = leave_at(nth, consume(&rows, first..first + 20)).await {
            result.unwrap();
            break;
        }
    }
    assert_eq!(COMMITTED.get(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_failed_commit_is_returned() {
    BROKER.start_incident(Fault::Fail);
    let error = finish(consume(&start(), 0..3)).await.unwrap_err();
    assert_eq!(error.to_string(), "the broker is down");
}
