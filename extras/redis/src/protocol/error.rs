use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use mtaio::__private::Reason;
use mtaio::cache::NodeError;
use mtaio::with_causes;

use super::resp::Garbage;

/// Why a connection failed or was lost. This is the source of a
/// [`NodeError::Unavailable`](mtaio::cache::NodeError::Unavailable).
///
/// All calls that were in flight get the same error.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The connector failed.
    Connect {
        /// The server's address.
        address: String,
        /// The connector's error.
        source: Arc<io::Error>,
    },
    /// The [`RedisBuilder::login`](crate::RedisBuilder::login) callback failed.
    Login {
        /// The server's address.
        address: String,
        /// The callback's error.
        source: Arc<dyn Error + Send + Sync>,
    },
    /// The [`login`](crate::RedisBuilder::login) callback, connecting and the handshake took too
    /// long together. Check the address and `connect_timeout`, and cache a token that is slow to fetch.
    Slow {
        /// The server's address.
        address: String,
        /// The timeout.
        limit: Duration,
    },
    /// The server accepts commands but sends no replies.
    Silent {
        /// The timeout.
        limit: Duration,
    },
    /// The server closed the connection.
    Closed,
    /// Reading or writing failed.
    Broken(Arc<io::Error>),
    /// The server is not ready: it is starting, has too many clients, or has lost its primary.
    NotReady(Arc<str>),
    /// The server rejected the connection: the password is wrong, a permission is missing, or the
    /// server is too old. Callers get `NodeError::Refused`.
    Refused(Arc<str>),
    /// The server sent data that is not a reply. Callers get `NodeError::Protocol`.
    Garbage(Arc<str>),
    /// The connector or its stream panicked.
    Panicked(Arc<str>),
    /// The connection's runtime has shut down.
    Gone,
}

impl fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Connect { address, .. } => write!(f, "no connection to {address}"),
            Self::Login { address, .. } => write!(f, "failed to get credentials for {address}"),
            Self::Slow { address, limit } => write!(
                f,
                "no connection to {address} within {limit:?} (`connect_timeout`), \
                 which includes the time of any `login` callback"
            ),
            Self::Silent { limit } => write!(f, "no reply within {limit:?}"),
            Self::Closed => f.write_str("the server closed the connection"),
            Self::Broken(error) => write!(f, "the connection broke: {error}"),
            Self::NotReady(text) => write!(f, "the server is not ready: {text}"),
            Self::Refused(text) => write!(f, "the server rejected the connection: {text}"),
            Self::Garbage(text) => write!(f, "invalid reply: {text}"),
            Self::Panicked(text) => write!(f, "the connector panicked: {text}"),
            Self::Gone => f.write_str("the connection's runtime has shut down"),
        }
    }
}

impl Error for ConnectionError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Connect { source, .. } => Some(source),
            Self::Login { source, .. } => Some(source),
            Self::Slow { .. } | Self::Silent { .. } => Reason::provide(Some(Reason::Timeout), None),
            Self::Broken(error) => Reason::provide(Reason::find(error), None),
            _ => None,
        }
    }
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
