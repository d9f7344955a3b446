use std::error::Error as StdError;
use std::fmt;

use hyper_util::client::legacy;
use mtaio_core::http::Undelivered;
use mtaio_core::{Retryable, provide_verdict};
use thiserror::Error;

use super::origin::Origin;
use crate::BoxError;

/// A request got no response. A response with an error status is not an error.
///
/// The message names the host, but not the path or the query, which may hold secrets.
#[derive(Debug)]
pub struct RequestError(Kind);

#[derive(Debug, Error)]
enum Kind {
    #[error("invalid URL: {problem}, expected {expected}")]
    Url { problem: String, expected: &'static str },
    #[error("failed to connect to {origin}")]
    Connect { origin: Origin, source: BoxError },
    #[error("request to {origin} failed")]
    Exchange { origin: Origin, source: BoxError, is_unsent: bool },
}

impl RequestError {
    pub(super) fn url(problem: impl Into<String>, expected: &'static str) -> Self {
        Self(Kind::Url { problem: problem.into(), expected })
    }

    pub(super) fn connect(origin: Origin, source: impl Into<BoxError>) -> Self {
        Self(Kind::Connect { origin, source: source.into() })
    }

    pub(super) fn from_pool(origin: Origin, error: legacy::Error) -> Self {
        if error.is_connect() {
            Self(Kind::Connect { origin, source: error.into() })
        } else {
            let is_unsent = is_refused(&error);
            Self(Kind::Exchange { origin, source: error.into(), is_unsent })
        }
    }

    pub(super) const fn mark_unsent(&mut self) {
        if let Kind::Exchange { is_unsent, .. } = &mut self.0 {
            *is_unsent = true;
        }
    }

    /// Returns why the request wasn't processed, or `None` if it may have been.
    pub(super) fn undelivered(&self) -> Option<Undelivered> {
        match &self.0 {
            Kind::Url { .. } => Some(Undelivered::Invalid),
            Kind::Connect { .. } if self.is_permanent() => Some(Undelivered::Untrusted),
            Kind::Connect { .. } => Some(Undelivered::Unreachable),
            Kind::Exchange { is_unsent, .. } => is_unsent.then_some(Undelivered::Declined),
        }
    }

    /// Returns whether the server has certainly not processed the request, so that it is safe to resend even if it is
    /// not idempotent. `mtaio_http::ClientLayer` does so by itself.
    ///
    /// That is the case if no connection could be opened, if the connection closed before the request was written, or
    /// if an HTTP/2 server declined it with `GOAWAY` or `REFUSED_STREAM`.
    pub fn is_unsent(&self) -> bool {
        self.undelivered().is_some()
    }

    /// Returns whether no connection could be opened, which includes a failed TLS handshake.
    pub const fn is_connect(&self) -> bool {
        matches!(self.0, Kind::Connect { .. })
    }

    /// Returns whether a retry would fail the same way, because the URL is invalid or the server's certificate was
    /// rejected.
    pub fn is_permanent(&self) -> bool {
        match &self.0 {
            Kind::Url { .. } => true,
            Kind::Connect { source, .. } => source.source().is_some_and(is_bad_certificate),
            Kind::Exchange { .. } => false,
        }
    }
}

/// Whether an HTTP/2 server has reset the request with `REFUSED_STREAM` (RFC 9113, section 8.7).
fn is_refused(error: &legacy::Error) -> bool {
    let hyper = error.source().and_then(|source| source.downcast_ref::<hyper::Error>());
    // Look no deeper: a request body that is relayed from another connection can fail with that connection's error.
    let h2 = hyper
        .filter(|error| !error.is_user())
        .and_then(|error| error.source()?.downcast_ref::<h2::Error>());
    h2.is_some_and(|error| {
        error.is_remote() && error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM)
    })
}

#[cfg(feature = "tls")]
fn is_bad_certificate(error: &(dyn StdError + 'static)) -> bool {
    let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    let tls = inner.and_then(|inner| inner.downcast_ref());
    matches!(tls, Some(futures_rustls::rustls::Error::InvalidCertificate(_)))
}

#[cfg(not(feature = "tls"))]
fn is_bad_certificate(_: &(dyn StdError + 'static)) -> bool {
    false
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl StdError for RequestError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        provide_verdict(self, self.0.source())
    }
}

/// Whether the request is idempotent is for the caller to decide.
impl Retryable for RequestError {
    fn is_retryable(&self) -> bool {
        !self.is_permanent()
    }
}
