//! A consumer that commits its offset once the rows are written.

use std::cell::Cell;
use std::ops::Range;

use mtaio_tokio::Tokio;
use tokio::time::sleep;

use super::conditions::{SINK, stored, write};
use crate::support::callers::{leave_at, with_deadline};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/background_writes.md#waiting-until-items-are-written", commit_offset);

const BROKER: Service = Service("the broker");

thread_local!(static COMMITTED: Cell<u64> = const { Cell::new(0) });

async fn commit_offset(end: u64) -> anyhow::Result<()> {
    assert_eq!(
        stored().iter().filter(|row| **row < end).count() as u64,
        end,
        "committed too early"
    );
    BROKER.write(end, move || COMMITTED.set(end)).await
}

/// It is smaller than one read, so that puts have to wait.
fn start() -> BatchWriter<String> {
    let insert = |rows: Vec<String>| write(rows.iter().map(|row| row.parse().unwrap()).collect());
    let writer = BatchWriter::builder(&Tokio::current().unwrap(), 4).max_pending(8);
    writer.build(insert, |_| false).unwrap()
}

async fn consume(rows: &BatchWriter<String>, offsets: Range<u64>) -> anyhow::Result<()> {
    store(rows, offsets.clone().map(|offset| offset.to_string()).collect(), offsets.end).await
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_committed_only_after_its_rows_and_the_consumer_carries_on_after_a_loss() {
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
    assert!(rows.flush(SECOND).await.is_err(), "the page says that `flush` never recovers");
}

#[tokio::test(start_paused = true)]
async fn a_consumer_waits_through_an_outage_and_stores_each_row_once() {
    let rows = start();
    for fault in [Fault::Fail, Fault::Hang, Fault::Throttle(MINUTE)].repeat(2) {
        let first = COMMITTED.get();
        SINK.start_incident(fault);
        let outage = async {
            sleep(5 * MINUTE).await;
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
        assert_eq!([consumed.is_ok(), stopped.is_ok()], [committed > 0; 2], "during {fault:?}");
        assert_eq!(COMMITTED.get(), committed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_discarded_while_the_puts_still_wait_prevents_the_commit() {
    let rows = start();
    SINK.inject(Fault::Reject, 1..=1);
    finish(consume(&rows, 0..40)).await.unwrap_err();
    assert_eq!((stored().len(), BROKER.called().len()), (36, 0));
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
