use std::io;
use std::sync::Arc;
use std::time::Duration;

use mtaio_core::cache::NodeError;
use thiserror::Error;

use crate::resp::Garbage;

/// Why a connection failed or was lost. This is the source of a
/// [`NodeError::Unavailable`](mtaio_core::cache::NodeError::Unavailable).
///
/// All calls that were in flight get the same error.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The connector failed.
    #[error("no connection to {address}")]
    Connect {
        /// The server's address.
        address: String,
        /// The connector's error.
        source: Arc<io::Error>,
    },
    /// The [`RedisBuilder::login`](crate::RedisBuilder::login) callback failed.
    #[error("failed to get credentials for {address}")]
    Login {
        /// The server's address.
        address: String,
        /// The callback's error.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// Connecting or the handshake took too long. Check the address and `connect_timeout`.
    #[error("no connection to {address} within {limit:?}")]
    Slow {
        /// The server's address.
        address: String,
        /// The timeout.
        limit: Duration,
    },
    /// The server accepts commands but sends no replies.
    #[error("no reply within {limit:?}")]
    Silent {
        /// The timeout.
        limit: Duration,
    },
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// Reading or writing failed.
    #[error("the connection broke: {0}")]
    Broken(Arc<io::Error>),
    /// The server is not ready: it is starting, has too many clients, or has lost its primary.
    #[error("the server is not ready: {0}")]
    NotReady(Arc<str>),
    /// The server rejected the connection: the password is wrong, a permission is missing, or the
    /// server is too old. Callers get `NodeError::Refused`.
    #[error("the server rejected the connection: {0}")]
    Refused(Arc<str>),
    /// The server sent data that is not a reply. Callers get `NodeError::Protocol`.
    #[error("invalid reply: {0}")]
    Garbage(Arc<str>),
    /// The connector or its stream panicked.
    #[error("the connector panicked: {0}")]
    Panicked(Arc<str>),
    /// The connection's runtime has shut down.
    #[error("the connection's runtime has shut down")]
    Gone,
}

impl ConnectionError {
    pub(crate) fn broken(error: io::Error) -> Self {
        Self::Broken(Arc::new(error))
    }

    pub(crate) fn garbage(garbage: Garbage) -> Self {
        Self::Garbage(garbage.0.into())
    }

    /// Converts this into the error that a call returns.
    pub(crate) fn into_node_error(self, retry_after: Option<Duration>) -> NodeError {
        match self {
            Self::Refused(_) => NodeError::refused(self.to_string()),
            Self::Garbage(reason) => NodeError::protocol(&*reason),
            _ => NodeError::Unavailable { source: Box::new(self), retry_after },
        }
    }
}
