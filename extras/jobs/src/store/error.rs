use std::error::Error;
use std::fmt;

use mtaio::__private::{Reason, copy_error, provide_verdict};
use mtaio::{Retryable, with_causes};

/// The error from a [`JobStore`](super::JobStore).
///
/// After [`Unavailable`](Self::Unavailable), the call may or may not have taken effect. Every call is safe to retry: a push
/// is deduplicated by the job's id, and an outcome by its fencing token.
#[derive(Debug)]
#[non_exhaustive]
pub enum StoreError {
    /// The queue is full.
    ///
    /// Retry or remove the dead jobs, or raise the limit.
    Full {
        /// Which limit was reached: `jobs`, `dead jobs`, `jobs in the group`, `dead jobs in the group` or `queues`.
        what: &'static str,
        /// How many there are.
        found: u64,
        /// The limit.
        limit: u64,
    },
    /// The disk or the server has no space left. Jobs that are in the store can still be finished.
    NoSpace {
        /// The error message from the operating system or the server.
        reason: Box<str>,
    },
    /// The store can't be reached, or the connection was lost before the reply.
    Unavailable {
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The store rejects the call because of a setting, a password or a missing permission.
    ///
    /// Workers keep trying.
    Refused {
        /// The server's error message, or a description of what has to change.
        reason: Box<str>,
    },
    /// The store's data is damaged, or was not written by a job store.
    ///
    /// A damaged file is left untouched. Restore a backup, or use `FileStore::recover`.
    Damaged {
        /// What is wrong.
        reason: Box<str>,
    },
    /// The data was written by a newer release.
    Newer {
        /// The format of the data.
        found: u32,
        /// The newest format that this release reads.
        supported: u32,
    },
    /// The file can't be opened or created.
    File {
        /// The file.
        path: Box<str>,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is already open, in another process or in this one.
    ///
    /// To share jobs between processes, use Redis or PostgreSQL.
    InUse {
        /// The file.
        path: Box<str>,
    },
    /// The runtime of the queue has shut down, or the store was closed.
    RuntimeGone,
}

impl StoreError {
    /// Creates an [`Unavailable`](Self::Unavailable) error with this cause.
    pub fn unavailable(source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Unavailable { source: source.into() }
    }

    /// Creates a [`Refused`](Self::Refused) error.
    pub fn refused(reason: impl Into<Box<str>>) -> Self {
        Self::Refused { reason: reason.into() }
    }

    /// Creates a [`Damaged`](Self::Damaged) error.
    pub fn damaged(reason: impl Into<Box<str>>) -> Self {
        Self::Damaged { reason: reason.into() }
    }

    /// Returns whether the queue or the disk is full.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::NoSpace { .. })
    }

    /// Copies the error for one of several callers that shared a call. A cause is copied as text.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            &Self::Full { what, found, limit } => Self::Full { what, found, limit },
            Self::NoSpace { reason } => Self::NoSpace { reason: reason.clone() },
            Self::Unavailable { source } => Self::unavailable(copy_error(&**source)),
            Self::Refused { reason } => Self::refused(reason.clone()),
            Self::Damaged { reason } => Self::damaged(reason.clone()),
            &Self::Newer { found, supported } => Self::Newer { found, supported },
            Self::File { path, source } => Self::File {
                path: path.clone(),
                source: std::io::Error::new(source.kind(), source.to_string()),
            },
            Self::InUse { path } => Self::InUse { path: path.clone() },
            Self::RuntimeGone => Self::RuntimeGone,
        }
    }

    /// Whether the error can never clear while the store is open. A rejected call is not permanent, because passwords,
    /// permissions and settings can change.
    pub(crate) const fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Newer { .. } | Self::InUse { .. } | Self::RuntimeGone
        )
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Full { what, found, limit } => {
                write!(f, "the queue is full: {found} {what}, expected fewer than {limit}")
            }
            Self::NoSpace { reason } => write!(f, "no space left for new jobs: {reason}"),
            Self::Unavailable { .. } => f.write_str("job store unavailable"),
            Self::Refused { reason } => write!(f, "the job store rejected the call: {reason}"),
            Self::Damaged { reason } => write!(f, "the job store is damaged: {reason}"),
            Self::Newer { found, supported } => write!(
                f,
                "the job store has format {found}, expected {supported} or less: use a newer release"
            ),
            Self::File { path, .. } => write!(f, "can't open the job store {path}"),
            Self::InUse { path } => {
                write!(f, "the job store is in use by another process, or opened twice: {path}")
            }
            Self::RuntimeGone => f.write_str("the job queue's runtime has shut down"),
        }
    }
}

impl Error for StoreError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source: Option<&(dyn Error + 'static)> = match self {
            Self::Unavailable { source } => Some(&**source),
            Self::File { source, .. } => Some(source),
            _ => None,
        };
        let reason = self.is_full().then_some(Reason::Rejection);
        Reason::provide(reason, provide_verdict(self, source))
    }
}

impl Retryable for StoreError {
    /// True if the store is full or unreachable, since both can be temporary.
    fn is_retryable(&self) -> bool {
        self.is_full() || matches!(self, Self::Unavailable { .. } | Self::File { .. })
    }
}
