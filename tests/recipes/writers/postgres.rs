//! The writer of usage records, with a driver that needs no server. The tests of `mtaio-postgres`
//! run it with the real one.

use std::cell::RefCell;

use tokio::time::{Instant, sleep};

use super::conditions::{Recipe, SINK, assert_stored, stored};
use crate::support::callers::{impatient, leave_at, with_deadline};
use crate::support::{Fault, MINUTE, SECOND, finish, tracing_subscriber};

recipe!("docs/components/background_writes.md#postgresql-with-backpressure", save_for_repair);

thread_local!(static SAVED: RefCell<Vec<i64>> = RefCell::default());

fn save_for_repair(rows: &[Usage], _reason: &str) {
    SAVED.with_borrow_mut(|saved| saved.extend(rows.iter().map(|row| row.units)));
}

/// Replaces sqlx with a table that stores `units - 1` for each row.
mod sqlx {
    use std::any::Any;

    use super::super::conditions::write;

    pub(super) type Result<T> = std::result::Result<T, Error>;

    /// It also serves as the database's error, if it has a SQLSTATE.
    #[derive(Debug, thiserror::Error)]
    #[error("the query failed with {0:?}")]
    pub(super) struct Error(Option<&'static str>);

    impl Error {
        pub(super) fn as_database_error(&self) -> Option<&Self> {
            self.0.map(|_| self)
        }

        pub(super) const fn code(&self) -> Option<&str> {
            self.0
        }
    }

    #[derive(Clone)]
    pub(super) struct PgPool;

    impl PgPool {
        pub(super) async fn connect(_url: &str) -> Result<Self> {
            Ok(Self)
        }
    }

    pub(super) struct Query(Vec<i64>);

    pub(super) const fn query(_sql: &str) -> Query {
        Query(Vec::new())
    }

    impl Query {
        pub(super) fn bind(self, column: impl Any) -> Self {
            (&column as &dyn Any).downcast_ref().cloned().map_or(self, Self)
        }

        pub(super) async fn execute(self, _pool: &PgPool) -> Result<()> {
            let rows = self.0.into_iter().map(|units| u64::try_from(units - 1).ok());
            let rows = rows.collect::<Option<_>>().ok_or(Error(Some("23514")))?;
            write(rows).await.map_err(|_| Error(None))
        }
    }
}

fn start() -> BatchWriter<Usage> {
    usage_writer(&Tokio::current().unwrap(), PgPool).unwrap()
}

fn row(number: u64) -> Usage {
    Usage { request_id: number.to_string(), units: number as i64 + 1 }
}

async fn request(usage: &BatchWriter<Usage>, number: u64) -> anyhow::Result<()> {
    record(&Tokio::current().unwrap(), usage, row(number)).await
}

#[tokio::test(start_paused = true)]
async fn the_program_stores_its_row_or_saves_it_for_repair() {
    finish(main()).await.unwrap();
    assert_eq!(stored(), [2]);

    SINK.start_incident(Fault::Hang);
    finish(main()).await.unwrap_err();
    assert_eq!(SAVED.take(), [3]);
}

#[tokio::test(start_paused = true)]
async fn it_survives_the_usual_faults() {
    Recipe { start: &start, item: row, max_size: 1_000 }.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_an_hour_rejects_requests_and_loses_no_accepted_row() {
    let usage = start();
    SINK.start_incident(Fault::Fail);
    for number in 0..10_000 {
        request(&usage, number).await.unwrap();
    }
    sleep(60 * MINUTE).await;

    let start = Instant::now();
    let error = request(&usage, 10_000).await.unwrap_err();
    assert_eq!(error.to_string(), "too many usage records are pending");
    assert_eq!(start.elapsed(), 2 * SECOND);

    SINK.recover();
    sleep(30 * SECOND).await;
    request(&usage, 10_000).await.unwrap();
    usage.shutdown(SECOND).await.unwrap();
    assert_stored(0..10_001);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_a_full_writer_store_no_row_and_block_no_later_caller() {
    let usage = start();
    SINK.hang_once();
    for number in 0..10_000 {
        request(&usage, number).await.unwrap();
    }
    assert!(leave_at(1, request(&usage, 99_998)).await.is_none());
    assert!(!matches!(with_deadline(SECOND, request(&usage, 99_999)).await, Some(Ok(()))));

    let visits = impatient(MINUTE, async |number| request(&usage, 10_000 + number).await).await;
    visits.assert_served(31 * SECOND..);
    usage.shutdown(SECOND).await.unwrap();
    assert_eq!(stored().len(), 10_000 + visits.arrived(..).served);
}

#[tokio::test(start_paused = true)]
async fn the_batch_of_an_invalid_row_is_saved_for_repair_and_later_rows_are_stored() {
    let usage = start();
    usage.put(Usage { units: 0, ..row(0) }).await.unwrap();
    request(&usage, 6).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(SAVED.take(), [0, 7]);

    request(&usage, 0).await.unwrap();
    assert_eq!(usage.shutdown(SECOND).await.unwrap_err().discarded, 2);
    assert_stored(0..1);
}
