//! An import that inserts rows in bulk.

use std::cell::RefCell;
use std::ops::Range;

use futures::StreamExt as _;
use futures::channel::mpsc::unbounded;
use mtaio::time::Deadline;
use tokio::time::sleep;

use crate::support::callers::leave;
use crate::support::sweeps::assert_fills_batches_while_slow;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_import.rs", insert);

const DATABASE: Service = Service("database");

thread_local!(static TABLE: RefCell<Vec<u64>> = RefCell::default());

async fn insert(rows: &[u64]) -> anyhow::Result<()> {
    let rows = rows.to_vec();
    DATABASE.write(rows[0], || TABLE.with_borrow_mut(|table| table.extend(rows))).await
}

#[tokio::test(start_paused = true)]
async fn rows_are_inserted_in_bulk() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [0, 100, 200]);
    assert_stored(250);
}

#[tokio::test(start_paused = true)]
async fn the_last_rows_of_a_quiet_source_are_inserted() {
    tokio::spawn(import(Tokio::current().unwrap(), rows(0..250).chain(stream::pending())));
    sleep(2 * SECOND).await;
    assert_stored(250);
}

#[tokio::test(start_paused = true)]
async fn it_rides_out_each_outage() {
    let (source, queued) = unbounded();
    let running = tokio::spawn(import(Tokio::current().unwrap(), queued.flatten()));
    for (first, fault) in [(0, Fault::Fail), (300, Fault::Hang), (600, Fault::Fail)] {
        DATABASE.start_incident(fault);
        source.unbounded_send(rows(first..first + 300)).unwrap();
        sleep(80 * SECOND).await;

        DATABASE.recover();
        sleep(MINUTE).await;
        assert_stored(first + 300);
    }

    drop(source);
    finish(running).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_import_says_where_to_resume() {
    let mut stored = 0;
    for fault in [Fault::Fail, Fault::Reject, Fault::Hang] {
        DATABASE.inject(fault, DATABASE.called().len() + 2..=usize::MAX);
        let source = rows(stored..1_000).chain(stream::pending());
        let error = finish(import(Tokio::current().unwrap(), source)).await.unwrap_err();
        assert_eq!(error.to_string(), "resume after 100 rows", "with {fault:?}");
        assert_eq!(
            DATABASE.called().last(),
            Some(&(stored + 100)),
            "no later batch should be tried"
        );

        stored += 100;
        DATABASE.recover();
    }

    finish(import(Tokio::current().unwrap(), rows(stored..1_000))).await.unwrap();
    assert_stored(1_000);
}

#[tokio::test(start_paused = true)]
async fn a_read_error_fails_the_import_after_the_rows_before_it() {
    let error = stream::iter([Err(io::Error::other("bad sector"))]);
    let source = rows(0..250).chain(error).chain(rows(251..500));
    let error = finish(import(Tokio::current().unwrap(), source)).await.unwrap_err();
    assert_eq!(format!("{error:#}"), "resume after 250 rows: bad sector");
    assert_stored(250);
}

#[tokio::test(start_paused = true)]
async fn an_import_that_a_deadline_stops_is_an_error() {
    let rt = Tokio::current().unwrap();
    let importing = import(rt.clone(), rows(0..250).chain(stream::pending()));
    let error = finish(Deadline::after(&rt, MINUTE).attach(importing)).await.unwrap_err();
    assert_eq!(error.to_string(), "resume after 250 rows");
}

#[tokio::test(start_paused = true)]
async fn an_import_inserts_nothing_after_its_caller_has_left() {
    DATABASE.inject(Fault::Delay(5 * SECOND), 2..=2);
    assert!(leave(import(Tokio::current().unwrap(), rows(0..1_000))).await.is_none());
    sleep(5 * MINUTE).await;
    assert_stored(100);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_commits_after_its_timeout_is_inserted_again() {
    DATABASE.inject(Fault::CommitAfter(40 * SECOND), 2..=2);
    finish(main()).await.unwrap();

    sleep(MINUTE).await;
    assert_eq!(DATABASE.succeeded(), [0, 100, 200, 100], "the page asks for an idempotent insert");
}

#[tokio::test(start_paused = true)]
async fn no_insert_times_out_when_rows_arrive_at_twice_the_capacity() {
    DATABASE.set_capacity(Capacity { concurrency: 1, latency: 10 * SECOND });
    let source = stream::iter(0..10).then(async |batch| {
        sleep(5 * SECOND).await;
        rows(100 * batch..100 * batch + 100)
    });
    finish(import(Tokio::current().unwrap(), source.flatten())).await.unwrap();
    assert_eq!(DATABASE.called().len(), 10);
    assert_stored(1_000);
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_an_insert_takes_ten_times_within() {
    assert_fills_batches_while_slow(DATABASE, 100, SECOND, async |rows| {
        import(Tokio::current().unwrap(), rows.map(Ok).boxed()).await.unwrap();
    })
    .await;
    assert_stored(2_500);
}

fn rows(range: Range<u64>) -> impl Stream<Item = io::Result<u64>> {
    stream::iter(range.map(Ok))
}

#[track_caller]
fn assert_stored(rows: u64) {
    assert_eq!(TABLE.with_borrow(Clone::clone), Vec::from_iter(0..rows));
}
