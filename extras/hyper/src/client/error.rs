use std::error::Error as StdError;
use std::fmt;

use hyper_util::client::legacy;
use mtaio::__private::http::{Failure, Undelivered, provide_unrepeatable};
use mtaio::__private::provide_verdict;
use mtaio::{Retryable, with_causes};
use thiserror::Error;

use super::origin::Origin;
use crate::BoxError;

/// A request got no response. A response with an error status is not an error.
///
/// The message names the host, but not the path or the query, which may hold secrets.
///
/// In a `Box<dyn Error>` or an `anyhow::Error`, it is [`Retryable`] only if the request is also safe to resend: it has
/// an idempotent method, an `Idempotency-Key` or `mtaio-http`'s `Idempotent(true)` extension, or it
/// [is unsent](Self::is_unsent).
#[derive(Debug)]
pub struct RequestError(Kind);

#[derive(Debug, Error)]
enum Kind {
    #[error("invalid URL: {problem}, expected {expected}")]
    Url { problem: String, expected: &'static str },
    #[error("failed to connect to {origin}")]
    Connect { origin: Origin, source: BoxError },
    #[error("request to {origin} failed")]
    Exchange { origin: Origin, source: BoxError, facts: Facts },
}

/// What is known about a request that failed on an open connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) is_unsent: bool,
    pub(super) is_idempotent: bool,
    /// Whether the request's own body failed, or ended before its declared length.
    pub(super) has_body_failed: bool,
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
            let facts = Facts {
                is_unsent: is_refused(&error),
                has_body_failed: hyper_error(&error)
                    .is_some_and(hyper::Error::is_body_write_aborted),
                ..Facts::default()
            };
            Self(Kind::Exchange { origin, source: error.into(), facts })
        }
    }

    /// Adds to what is known about the request.
    pub(super) const fn add(&mut self, more: Facts) {
        if let Kind::Exchange { facts, .. } = &mut self.0 {
            facts.is_unsent |= more.is_unsent;
            facts.is_idempotent |= more.is_idempotent;
            facts.has_body_failed |= more.has_body_failed;
        }
    }

    pub(super) const fn has_body_failed(&self) -> bool {
        matches!(self.0, Kind::Exchange { facts: Facts { has_body_failed: true, .. }, .. })
    }

    /// Returns why the request wasn't processed, or `None` if it may have been.
    pub(super) fn undelivered(&self) -> Option<Undelivered> {
        match &self.0 {
            Kind::Url { .. } => Some(Undelivered::Invalid),
            Kind::Connect { .. } if self.is_permanent() => Some(Undelivered::Untrusted),
            Kind::Connect { .. } => Some(Undelivered::Unreachable),
            Kind::Exchange { facts, .. } => facts.is_unsent.then_some(Undelivered::Declined),
        }
    }

    /// Returns whether the server has certainly not processed the request, so that it is safe to resend even if it is
    /// not idempotent. [`mtaio_http::ClientLayer`] does so by itself.
    ///
    /// That is the case if no connection could be opened, if the connection closed before the request was written, or
    /// if an HTTP/2 server declined it with `GOAWAY` or `REFUSED_STREAM`.
    ///
    /// After a failed connection or TLS handshake, the layer resends a `POST` up to twice, unless
    /// the certificate was rejected. With `upstreams`, it tries the next host instead. It resends a
    /// declined request up to five times.
    ///
    /// [`mtaio_http::ClientLayer`]: ../mtaio_http/struct.ClientLayer.html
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

fn hyper_error(error: &legacy::Error) -> Option<&hyper::Error> {
    error.source()?.downcast_ref()
}

/// Whether an HTTP/2 server has reset the request with `REFUSED_STREAM` (RFC 9113, section 8.7).
fn is_refused(error: &legacy::Error) -> bool {
    // Look no deeper: a request body that is relayed from another connection can fail with that connection's error.
    let h2 = hyper_error(error)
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
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        self.0.fmt(f)
    }
}

impl StdError for RequestError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.0 {
            Kind::Exchange { facts, .. } if !facts.is_idempotent && !facts.is_unsent => {
                provide_unrepeatable(self, self.0.source())
            }
            _ => provide_verdict(self, self.0.source()),
        }
    }
}

/// For the bare error, whether the request is idempotent is for the caller to decide.
impl Retryable for RequestError {
    fn is_retryable(&self) -> bool {
        !self.is_permanent()
    }

    fn is_outage(&self) -> bool {
        // `Failure` also keeps a breaker from counting a failed body as a success.
        let failure =
            if self.has_body_failed() { Failure::RequestBody } else { Failure::NoResponse };
        failure.is_outage()
    }

    fn is_service_at_fault(&self) -> Option<bool> {
        self.has_body_failed().then_some(false)
    }
}
