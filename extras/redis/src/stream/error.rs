use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::provide_verdict;
use mtaio::cache::NodeError;
use mtaio::{Retryable, with_causes};

use crate::protocol::reply::CLUSTER_REMEDY;

/// An error from a [`Consumer`](super::Consumer). A pipeline keeps running after a retryable error, which includes a
/// refused login or a missing permission.
#[derive(Debug)]
#[non_exhaustive]
pub enum StreamError {
    /// Another consumer has the entry, so its outcome was not stored.
    Lost {
        /// The id of the entry.
        entry: Arc<str>,
    },
    /// The server is unreachable or rejected the call.
    Server(NodeError),
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Lost { entry } => write!(f, "entry {entry} was lost to another consumer"),
            Self::Server(_) => f.write_str("stream unavailable"),
        }
    }
}

impl Error for StreamError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, if let Self::Server(error) = self { Some(error) } else { None })
    }
}

impl From<NodeError> for StreamError {
    fn from(error: NodeError) -> Self {
        Self::Server(error)
    }
}

/// Rejections that only a change to the program can fix.
const PERMANENT: [&str; 4] = ["WRONGTYPE", "CROSSSLOT", "Invalid stream ID", CLUSTER_REMEDY];

impl Retryable for StreamError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Lost { .. } => false,
            // An operator can fix a login, a permission or a server setting while the consumer runs.
            Self::Server(NodeError::Refused { reason }) => {
                !PERMANENT.iter().any(|text| reason.contains(text))
            }
            Self::Server(error) => error.is_retryable(),
        }
    }

    fn is_outage(&self) -> bool {
        self.is_retryable() || matches!(self, Self::Server(error) if error.is_outage())
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Lost { .. } => None,
            Self::Server(error) => error.retry_after(),
        }
    }

    fn is_throttled_by_service(&self) -> bool {
        false
    }
}
