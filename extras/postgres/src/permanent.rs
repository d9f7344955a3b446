//! Classifies the errors of the application's own queries.

use std::error::Error;
use std::ops::Deref;

use mtaio::GiveUp;

/// The SQLSTATE classes of rejected data: too many rows, an invalid value, a violated constraint,
/// and `RAISE EXCEPTION`.
const INVALID_DATA_CLASSES: [&str; 4] = ["21", "22", "23", "P0"];

/// The SQLSTATE classes of a bad query, which includes a missing table or privilege, and of an
/// exceeded limit.
const BAD_QUERY_CLASSES: [&str; 2] = ["42", "54"];

/// Returns whether one of your queries has failed in a way that an immediate retry can't fix. Pass
/// it to [`give_up_if`](mtaio::policy::give_up_if).
///
/// These errors are permanent:
///
/// - The server rejects the data, for example because it violates a constraint.
/// - The server rejects the query, for example because a column or a privilege is missing.
/// - With sqlx or Diesel, a row is missing, or a value can't be encoded or decoded.
///
/// A breaker counts them as successes, so one bad query can't open it for all the others. In a
/// job's handler, use [`give_up_if_invalid`] instead.
///
/// It recognizes the errors of each driver whose feature is enabled, also as the source of another
/// error. It can't find an error that a `#[error(transparent)]` variant wraps.
///
/// # Examples
///
#[cfg_attr(feature = "sqlx-0_9", doc = "```")]
#[cfg_attr(not(feature = "sqlx-0_9"), doc = "```ignore")]
/// use mtaio_postgres::is_permanent;
///
/// assert!(is_permanent(&sqlx::Error::RowNotFound));
/// assert!(!is_permanent(&sqlx::Error::PoolTimedOut));
/// ```
#[doc(alias = "SQLSTATE")]
pub fn is_permanent<E: Error + 'static>(error: &E) -> bool {
    find_fault(error).is_some()
}

/// Turns the error of a job's handler into a [`GiveUp`] if PostgreSQL has rejected the job's data.
///
/// A row that violates a constraint fails every attempt, and its job would block its key until the
/// last one. As a `GiveUp`, it makes the job a dead job immediately. The same goes for an invalid
/// value, and for a `RAISE EXCEPTION`. A row whose partition doesn't exist violates a constraint
/// too, so create partitions ahead of time.
///
/// All other errors are returned unchanged, including the rest of those that [`is_permanent`]
/// accepts. A missing column or privilege fails every job, and their retries succeed once you have
/// fixed it.
///
/// `E` is usually `anyhow::Error` or `Box<dyn Error + Send + Sync>`.
///
/// # Examples
///
#[cfg_attr(feature = "sqlx-0_9", doc = "```")]
#[cfg_attr(not(feature = "sqlx-0_9"), doc = "```ignore")]
/// use mtaio_jobs::Job;
/// use mtaio_postgres::give_up_if_invalid;
/// use sqlx::PgPool;
///
/// async fn handle(job: Job<i64>, pool: PgPool) -> anyhow::Result<()> {
///     insert(*job, &pool).await.map_err(give_up_if_invalid)
/// }
///
/// async fn insert(order: i64, pool: &PgPool) -> anyhow::Result<()> {
///     let insert = "insert into shipments (order_id) values ($1) on conflict do nothing";
///     sqlx::query(insert).bind(order).execute(pool).await?;
///     Ok(())
/// }
/// ```
#[doc(alias = "constraint")]
pub fn give_up_if_invalid<E>(error: E) -> E
where
    E: Deref<Target = dyn Error + Send + Sync> + From<GiveUp> + Into<Box<dyn Error + Send + Sync>>,
{
    match find_fault(&*error) {
        Some(Fault::InvalidData) => GiveUp::new(error).into(),
        Some(Fault::BadQuery) | None => error,
    }
}

/// What is wrong with a call whose error is permanent.
#[derive(Clone, Copy)]
#[allow(dead_code, reason = "only the drivers' features use it")]
enum Fault {
    InvalidData,
    BadQuery,
}

impl Fault {
    #[allow(dead_code, reason = "only the drivers' features use it")]
    fn from_sqlstate(code: &str) -> Option<Self> {
        match code.get(..2)? {
            class if INVALID_DATA_CLASSES.contains(&class) => Some(Self::InvalidData),
            class if BAD_QUERY_CLASSES.contains(&class) => Some(Self::BadQuery),
            _ => None,
        }
    }
}

/// Looks for the error of one driver among the causes.
type FindFault = fn(&(dyn Error + 'static)) -> Option<Fault>;

const DRIVERS: &[FindFault] = &[
    #[cfg(feature = "sqlx-0_9")]
    |error| match mtaio::error::find_cause(error)? {
        sqlx::Error::Database(error) => Fault::from_sqlstate(&error.code()?),
        sqlx::Error::RowNotFound
        | sqlx::Error::ColumnNotFound(_)
        | sqlx::Error::ColumnIndexOutOfBounds { .. }
        | sqlx::Error::ColumnDecode { .. }
        | sqlx::Error::Decode(_)
        | sqlx::Error::Encode(_)
        | sqlx::Error::TypeNotFound { .. } => Some(Fault::BadQuery),
        _ => None,
    },
    #[cfg(feature = "tokio-postgres-0_7")]
    |error| {
        let error: &tokio_postgres::Error = mtaio::error::find_cause(error)?;
        Fault::from_sqlstate(error.code()?.code())
    },
    #[cfg(feature = "diesel-async-0_10")]
    |error| {
        use diesel::result::Error::{
            DatabaseError, DeserializationError, NotFound, SerializationError,
        };
        match mtaio::error::find_cause(error)? {
            DatabaseError(_, info) => Fault::from_sqlstate(info.sqlstate()?.as_str()),
            NotFound | DeserializationError(_) | SerializationError(_) => Some(Fault::BadQuery),
            _ => None,
        }
    },
];

fn find_fault(error: &(dyn Error + 'static)) -> Option<Fault> {
    DRIVERS.iter().find_map(|find| find(error))
}
