//! Classifies the errors of the driver and the server.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use mtaio::__private::{Reason, provide_verdict};
use mtaio::{Retryable, with_causes};
use mtaio_jobs::store::StoreError;

use crate::driver::{
    DISK_FULL, DriverError, IDLE_IN_TRANSACTION_TIMEOUT, LOCK_TIMEOUT, TRANSACTION_TIMEOUT,
};
use crate::schema::{Schema, VERSION};

/// The error from a call to PostgreSQL.
///
/// A job queue reports it as a [`StoreError`]: `NotMigrated` becomes `Refused`, `TimedOut` becomes `Unavailable`, and a
/// full disk becomes `NoSpace`.
#[derive(Debug)]
#[non_exhaustive]
pub enum PostgresError {
    /// The schema is missing, or older than this release needs.
    ///
    /// Call `migrate`. Workers keep trying until then.
    #[non_exhaustive]
    NotMigrated {
        /// The name of the schema.
        schema: Box<str>,
    },
    /// A newer release has migrated the schema, which no longer serves this one.
    #[non_exhaustive]
    Newer {
        /// The version of the schema.
        found: u32,
        /// The version that this release uses.
        supported: u32,
    },
    /// The server can't be reached, is not the primary, is overloaded, has cancelled the statement or the
    /// transaction, or is still running several calls that timed out. The call may or may not have taken effect.
    ///
    /// This includes an internal error (SQLSTATE `XX000`), which is how some poolers report an
    /// outage.
    #[non_exhaustive]
    Unavailable {
        /// The cause.
        source: DriverError,
    },
    /// The pool provided no connection in time, or the server didn't reply in time.
    ///
    /// sqlx retries a refused connection without reporting the error, so with sqlx this also occurs
    /// if the server is down or has too many connections.
    ///
    /// If the store shares its pool, give it one of its own.
    #[non_exhaustive]
    TimedOut {
        /// How long the call waited.
        timeout: Duration,
        /// Whether the call had a connection. If so, it may or may not have taken effect. If not, nothing was sent.
        had_connection: bool,
    },
    /// The server rejects the call, for example because of a wrong password or a missing privilege.
    #[non_exhaustive]
    Refused {
        /// The server's error.
        source: DriverError,
    },
}

/// The SQLSTATE codes that `require_version` in `sql/routines/common.sql` raises.
const OLDER_SCHEMA: &str = "MT001";
const NEWER_SCHEMA: &str = "MT002";

const UNDEFINED_SCHEMA: &str = "3F000";
const UNDEFINED_FUNCTION: &str = "42883";
const UNDEFINED_TABLE: &str = "42P01";
const READ_ONLY: &str = "25006";

/// Poolers such as Supabase's and Neon's report their outages with this code, so it counts as a
/// connection exception. PostgreSQL's own can be permanent for one statement, so an optional
/// statement must not hold up others because of it.
pub(crate) const INTERNAL_ERROR: &str = "XX000";

/// The SQLSTATE classes of temporary errors: connection exception, transaction rollback, insufficient resources, operator
/// intervention and system error.
const TEMPORARY_CLASSES: [&str; 5] = ["08", "40", "53", "57", "58"];

impl PostgresError {
    /// Classifies the error of a statement that uses `schema`.
    pub(crate) fn new(source: DriverError, schema: &Schema) -> Self {
        match source.sqlstate() {
            Some(OLDER_SCHEMA | UNDEFINED_SCHEMA | UNDEFINED_FUNCTION | UNDEFINED_TABLE) => {
                Self::NotMigrated { schema: schema.name().into() }
            }
            Some(NEWER_SCHEMA) => match version_in(&source.to_string()) {
                Some(found) => Self::Newer { found, supported: VERSION },
                None => Self::Refused { source },
            },
            Some(LOCK_TIMEOUT) => Self::Unavailable { source },
            _ if needs_new_connection(&source) => Self::Unavailable { source },
            Some(code) if TEMPORARY_CLASSES.iter().any(|class| code.starts_with(class)) => {
                Self::Unavailable { source }
            }
            _ => Self::Refused { source },
        }
    }

    /// The error of a call that was held back until its timeout, because `count` abandoned calls were still running.
    pub(crate) fn stalled(count: u64) -> Self {
        let text = format!(
            "the call was not sent, because PostgreSQL is still running {count} earlier calls that timed out or were cancelled: look in `pg_stat_activity` for a wait on a lock, the disk or a synchronous standby"
        );
        Self::Unavailable {
            source: DriverError::other(Reason::attach(Some(Reason::Timeout), text)),
        }
    }
}

/// Returns whether a new connection might succeed where this one failed: it is broken, the server has ended its
/// session, or it leads to a standby.
pub(crate) fn needs_new_connection(error: &DriverError) -> bool {
    error.sqlstate().is_none_or(|code| {
        matches!(
            code,
            READ_ONLY | INTERNAL_ERROR | IDLE_IN_TRANSACTION_TIMEOUT | TRANSACTION_TIMEOUT
        ) || code.starts_with("08")
            || code.starts_with("57P")
    })
}

/// Reads the number in "the schema has version 2, …".
fn version_in(message: &str) -> Option<u32> {
    message.split_once("has version ")?.1.split(',').next()?.parse().ok()
}

impl fmt::Display for PostgresError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::NotMigrated { schema } => write!(
                f,
                "the PostgreSQL schema `{schema}` is missing or older than version {VERSION}: call `migrate`, or run the script from `Schema::migration_sql`"
            ),
            Self::Newer { found, supported } => write!(
                f,
                "the PostgreSQL schema has version {found}, expected {supported}: use a newer release"
            ),
            Self::Unavailable { .. } => f.write_str("the PostgreSQL server is unavailable"),
            Self::TimedOut { timeout, had_connection: false } => write!(
                f,
                "can't get a connection to PostgreSQL within {timeout:?}: the server is down or unreachable, the host or port is wrong, the server has too many connections, all pooled connections are in use, or connecting takes longer than the store's `timeout`"
            ),
            Self::TimedOut { timeout, had_connection: true } => write!(
                f,
                "no reply from PostgreSQL within {timeout:?}: the server is overloaded, the statement is waiting for a lock, the connection was lost, or connecting took most of the store's `timeout`"
            ),
            Self::Refused { .. } => f.write_str("the PostgreSQL server rejected the call"),
        }
    }
}

impl Error for PostgresError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source: Option<&(dyn Error + 'static)> = match self {
            Self::Unavailable { source } | Self::Refused { source } => Some(source),
            _ => None,
        };
        let reason = matches!(self, Self::TimedOut { .. }).then_some(Reason::Timeout);
        Reason::provide(reason, provide_verdict(self, source))
    }
}

impl Retryable for PostgresError {
    /// True if the server is unavailable or didn't reply.
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::TimedOut { .. })
    }
}

impl From<PostgresError> for StoreError {
    fn from(error: PostgresError) -> Self {
        match error {
            PostgresError::Newer { found, supported } => Self::Newer { found, supported },
            PostgresError::NotMigrated { .. } => Self::refused(error.to_string()),
            PostgresError::Refused { source } => Self::refused(source.to_string()),
            PostgresError::Unavailable { source } if source.sqlstate() == Some(DISK_FULL) => {
                Self::NoSpace { reason: source.to_string().into() }
            }
            PostgresError::Unavailable { source } => Self::unavailable(source),
            PostgresError::TimedOut { .. } => Self::unavailable(error),
        }
    }
}
