//! The writer of usage records, with a driver that needs no server. The tests of `mtaio-postgres`
//! run it with the real one.

use tokio::time::Instant;

use super::conditions::{Recipe, SINK, assert_stored, stored};
use crate::support::callers::{impatient, leave_at, with_deadline};
use crate::support::{Fault, MINUTE, SECOND, finish, tracing_subscriber};

recipe!("examples/recipes/writer_postgres.rs");

/// Replaces sqlx with a table that stores `units - 1` for each row.
mod sqlx {
    use std::any::Any;

    use super::super::conditions::write;

    pub(super) type Result<T> = std::result::Result<T, Error>;

    pub(super) mod postgres {
        pub(crate) use super::Error as PgDatabaseError;
    }

    /// It also serves as the database's error, if it has a SQLSTATE.
    #[derive(Debug, thiserror::Error)]
    #[error("the query failed with {0:?}")]
    pub(crate) struct Error(Option<&'static str>);

    impl Error {
        pub(super) fn as_database_error(&self) -> Option<&Self> {
            self.0.map(|_| self)
        }

        pub(super) fn try_downcast_ref(&self) -> Option<&Self> {
            self.as_database_error()
        }

        pub(super) fn code(&self) -> &str {
            self.0.unwrap_or_default()
        }

        pub(super) fn routine(&self) -> Option<&str> {
            self.0.map(|_| "ExecConstraints")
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
    Ok(record(usage, row(number)).await?)
}

#[tokio::test(start_paused = true)]
async fn the_program_succeeds_only_if_its_row_is_stored() {
    finish(main()).await.unwrap();
    assert_eq!(stored(), [2]);

    SINK.start_incident(Fault::Hang);
    let error = finish(main()).await.unwrap_err();
    assert!(error.downcast::<WriteError>().unwrap().was_sent());
}

#[tokio::test(start_paused = true)]
async fn it_survives_the_usual_faults() {
    Recipe { start: &start, item: row, max_size: 1_000 }.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_an_hour_acknowledges_nothing_and_the_first_request_after_it_succeeds() {
    let usage = start();
    SINK.start_incident(Fault::Fail);
    for number in 0..1_800 {
        let start = Instant::now();
        let error = record(&usage, row(number)).await.unwrap_err();
        assert!(!error.is_invalid());
        assert_eq!(start.elapsed(), 2 * SECOND);
    }

    SINK.recover();
    request(&usage, 1_800).await.unwrap();
    usage.shutdown(SECOND).await.unwrap();
    assert!(stored().ends_with(&[1_800]) && stored().len() <= 2, "{:?}", stored());
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_during_a_hang_store_no_row_and_block_no_later_caller() {
    let usage = start();
    SINK.hang_once();
    request(&usage, 0).await.unwrap_err();
    assert!(leave_at(1, request(&usage, 99_998)).await.is_none());
    assert!(!matches!(with_deadline(SECOND, request(&usage, 99_999)).await, Some(Ok(()))));

    let visits = impatient(MINUTE, async |number| request(&usage, 1 + number).await).await;
    visits.assert_served(31 * SECOND..);
    usage.shutdown(SECOND).await.unwrap();
    assert_eq!(stored().len(), visits.arrived(..).served);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_row_fails_only_its_own_request() {
    let usage = start();
    let bad = record(&usage, Usage { units: 0, ..row(9) });
    let (first, bad, last) = futures::join!(request(&usage, 0), bad, request(&usage, 1));
    assert!(first.is_ok() && last.is_ok() && bad.unwrap_err().is_invalid());

    usage.shutdown(SECOND).await.unwrap();
    assert_stored(0..2);
}
