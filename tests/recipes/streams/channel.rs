//! A writer that flushes the rows of a tokio channel.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;

use crate::support::callers::leave;
use crate::support::sweeps::assert_fills_batches_while_slow;
use crate::support::{Capacity, Fault, MINUTE, Service, finish};

recipe!("examples/recipes/stream_flush_channel.rs", insert);

const DATABASE: Service = Service("database");

thread_local! {
    static STORED: RefCell<Vec<u64>> = RefCell::default();
    static INVALID: Cell<Option<u64>> = const { Cell::new(None) };
}

async fn insert(table: &mut Vec<u64>, rows: &[u64]) -> anyhow::Result<()> {
    if let Some(row) = INVALID.get().filter(|row| rows.contains(row)) {
        anyhow::bail!("row {row} violates a constraint");
    }
    DATABASE.call(rows.len() as u64).await?;
    _insert(table, rows).await?;
    STORED.set(table.clone());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn it_flushes_by_size_and_at_the_end() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.succeeded(), [500, 500, 500, 500, 200]);
}

#[tokio::test(start_paused = true)]
async fn it_flushes_by_time_whenever_the_channel_goes_quiet() {
    let (sender, _writer) = start();
    for first in [0, 3] {
        send(&sender, first..first + 3).await;
        sleep(SECOND / 2).await;
        assert_stored(first);

        sleep(SECOND).await;
        assert_stored(first + 3);
    }
}

#[tokio::test(start_paused = true)]
async fn no_row_is_lost_in_an_outage_of_a_minute() {
    let (sender, _writer) = start();
    for (first, fault) in [(0, Fault::Fail), (2_000, Fault::Hang), (4_000, Fault::Fail)] {
        DATABASE.start_incident(fault);
        let outage = async {
            sleep(MINUTE).await;
            assert_eq!(sender.capacity(), 0, "the senders should have to wait");
            DATABASE.recover();
        };
        finish(async { futures::join!(send(&sender, first..first + 2_000), outage) }).await;

        sleep(MINUTE).await;
        assert_stored(first + 2_000);
    }
}

#[tokio::test(start_paused = true)]
async fn the_seventh_failure_is_returned_and_closes_the_channel() {
    DATABASE.start_incident(Fault::Fail);
    let (sender, writer) = start();
    send(&sender, 0..3).await;

    assert_eq!(finish(writer).await.unwrap().unwrap_err().to_string(), "database is down");
    assert_eq!(DATABASE.called().len(), 7);
    assert!(sender.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_just_after_an_outage_can_time_out_in_a_backoff() {
    DATABASE.inject(Fault::Fail, 1..=6);
    let (sender, writer) = start();
    send(&sender, 0..3).await;
    while DATABASE.called().len() < 6 {
        sleep(SECOND).await;
    }

    drop(sender);
    assert!(timeout(5 * SECOND, writer).await.is_err(), "the page lists this pitfall");
    assert_stored(0);
}

#[tokio::test(start_paused = true)]
async fn senders_that_leave_during_a_hang_lose_no_accepted_row() {
    DATABASE.hang_once();
    let (sender, writer) = start();
    send(&sender, 0..1_500).await;
    assert_eq!(leave(sender.send(1_500)).await, None);

    drop(sender);
    finish(writer).await.unwrap().unwrap();
    assert_stored(1_500);
}

#[tokio::test(start_paused = true)]
async fn the_program_returns_the_error_of_a_row_that_violates_a_constraint() {
    // While the sender waits for room, and after it has finished.
    for row in [7, 2_100] {
        INVALID.set(Some(row));
        let error = finish(main()).await.unwrap_err();
        assert_eq!(error.to_string(), format!("row {row} violates a constraint"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_insert_that_commits_after_its_timeout_is_retried() {
    DATABASE.inject(Fault::CommitAfter(40 * SECOND), 1..=1);
    let (sender, _writer) = start();
    send(&sender, 0..3).await;

    sleep(MINUTE).await;
    assert_eq!(DATABASE.succeeded(), [3, 3], "the page asks for an idempotent insert");
}

#[tokio::test(start_paused = true)]
async fn senders_wait_when_rows_arrive_at_twice_the_capacity() {
    DATABASE.set_capacity(Capacity { concurrency: 1, latency: 2 * SECOND });
    let (sender, writer) = start();
    for first in (0..5_000).step_by(500) {
        send(&sender, first..first + 500).await;
        sleep(SECOND).await;
    }

    drop(sender);
    finish(writer).await.unwrap().unwrap();
    assert_eq!(DATABASE.called(), [500; 10]);
    assert_stored(5_000);
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_an_insert_takes_ten_times_within() {
    assert_fills_batches_while_slow(DATABASE, 500, SECOND, async |mut rows| {
        let (sender, writer) = start();
        while let Some(row) = rows.next().await {
            sender.send(row).await.unwrap();
        }
        drop(sender);
        writer.await.unwrap().unwrap();
    })
    .await;
    assert_stored(12_500);
}

fn start() -> (Sender<u64>, JoinHandle<anyhow::Result<()>>) {
    let (sender, rows) = channel(1_000);
    (sender, tokio::spawn(async { write_rows(rows, &mut Vec::new()).await }))
}

async fn send(sender: &Sender<u64>, rows: Range<u64>) {
    for row in rows {
        sender.send(row).await.expect("the writer should be running");
    }
}

#[track_caller]
fn assert_stored(rows: u64) {
    assert_eq!(STORED.with_borrow(Clone::clone), Vec::from_iter(0..rows));
}
