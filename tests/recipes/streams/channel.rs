//! A writer that flushes the rows of a tokio channel.

use std::cell::RefCell;
use std::ops::Range;

use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;

use crate::support::callers::leave;
use crate::support::{Fault, MINUTE, Service, finish};

recipe!("docs/start/porting.md#flushing-a-channel-by-size-or-time", insert);

const DATABASE: Service = Service("database");

thread_local!(static STORED: RefCell<Vec<u64>> = RefCell::default());

async fn insert(table: &mut Vec<u64>, rows: &[u64]) -> anyhow::Result<()> {
    DATABASE.call(rows.len() as u64).await?;
    _insert(table, rows).await?;
    STORED.set(table.clone());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn it_flushes_by_size_and_at_the_end() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.succeeded(), [500, 500, 200]);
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
async fn senders_that_leave_during_a_hang_lose_no_accepted_row() {
    DATABASE.hang_once();
    let (sender, writer) = start();
    send(&sender, 0..1_500).await;
    assert_eq!(leave(sender.send(1_500)).await, None);

    drop(sender);
    finish(writer).await.unwrap().unwrap();
    assert_stored(1_500);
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
