use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};

use mtaio::{ConfigError, with_causes};
use thiserror::Error;

/// A [`Server`](crate::Server) could not start listening.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BindError {
    /// A setting or the address is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The port is taken, the address is not available to this process, or your own listener has no address.
    #[error(fmt = write_io_error)]
    #[non_exhaustive]
    Io {
        /// The requested address, or `0.0.0.0:0` for your own listener.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}

fn write_io_error(
    address: &SocketAddr,
    source: &io::Error,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    write!(f, "failed to listen on {address}")?;
    if f.alternate() { write!(f, ": {}", with_causes(source)) } else { Ok(()) }
}

/// A graceful shutdown took longer than [`drain_within`](crate::ServerBuilder::drain_within), or reached
/// its token's deadline, so requests in flight were cancelled.
///
/// It is also returned if an HTTP/2 response may not have reached its client. Raise the limit, or
/// end long streams when the token is cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("shutdown cancelled requests in flight on {connections} connection(s) after {limit:?}")]
#[non_exhaustive]
pub struct DrainTimeout {
    /// The number of connections that still had a request in flight, or an HTTP/2 response in transit.
    pub connections: usize,
    /// The time that they had to finish.
    pub limit: Duration,
}

/// The [body of a request](crate::RequestBody) could not be read.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BodyError {
    /// The client sent nothing for the [`idle_timeout`](crate::ServerBuilder::idle_timeout).
    #[error("the client sent no more of the request's body for {limit:?}")]
    #[non_exhaustive]
    Stalled {
        /// The time that the handler has waited.
        limit: Duration,
    },
    /// The connection broke, the client cancelled the request, or the body is malformed.
    #[error("failed to read the request's body")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
}
