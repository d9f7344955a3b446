use std::error::Error;
use std::fmt;
use std::time::Duration;

use crate::cache::NodeError;
use crate::causes::with_causes;
use crate::retryable::Retryable;
use crate::retryable::verdict::provide_verdict;

/// An error from a [`Lease`](super::Lease) or [`Once`](super::Once).
#[derive(Debug)]
#[non_exhaustive]
pub enum LeaseError {
    /// The lease was lost and its work cancelled, because the server was unreachable for too long or another instance
    /// took over.
    Lost,
    /// The server is unreachable or rejected the call.
    Server(NodeError),
}

impl fmt::Display for LeaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Lost => f.write_str("lease lost"),
            Self::Server(_) => f.write_str("lease unavailable"),
        }
    }
}

impl Error for LeaseError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, if let Self::Server(error) = self { Some(error) } else { None })
    }
}

crate::error::into_error!(LeaseError);

impl From<NodeError> for LeaseError {
    fn from(error: NodeError) -> Self {
        Self::Server(error)
    }
}

impl Retryable for LeaseError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Lost => true,
            Self::Server(error) => error.is_retryable(),
        }
    }

    fn is_outage(&self) -> bool {
        match self {
            Self::Lost => true,
            Self::Server(error) => error.is_outage(),
        }
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Lost => None,
            Self::Server(error) => error.retry_after(),
        }
    }

    fn is_throttled_by_service(&self) -> bool {
        false
    }
}
