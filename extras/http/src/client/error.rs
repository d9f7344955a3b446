use std::error::Error;
use std::fmt;
use std::time::Duration;

pub use mtaio::__private::http::Failure;
use mtaio::__private::http::provide_unrepeatable;
use mtaio::__private::{Reason, provide_verdict};
use mtaio::Retryable;
use mtaio::policy::PolicyError;
use thiserror::Error;

use super::redact::{Redacted, redact_urls};

/// Why a request wasn't retried even though the policy has retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum SentOnce {
    /// The request is not idempotent. See [`Idempotent`](super::Idempotent).
    #[error("the request is not idempotent")]
    Method,
    /// The body can't be replayed. See [`ClientLayer::streaming`](super::ClientLayer::streaming).
    #[error("the body is a stream")]
    Body,
}

/// A request got no response: the inner client failed, the request timed out, or the policy rejected it.
///
/// The cause is the error's [`source`](Error::source). Print it with [`with_causes`](mtaio::with_causes) or
/// anyhow's `{:#}`.
///
/// If the inner client's error quotes more of a URL than its host, as reqwest's does, only the host
/// is shown. The source is then a redacted copy, which a downcast doesn't recognize.
/// [`inner`](Self::inner) returns the original.
///
/// It stays [`Retryable`] in a `Box<dyn Error>` or an `anyhow::Error`, unless the request isn't idempotent and may have
/// arrived. So box it if you retry around the client: the bare error only says whether a later call may succeed.
///
/// If the circuit breaker opens during a backoff, the error reports the last status.
#[derive(Clone, Debug)]
pub struct ClientError<E> {
    /// Boxed to keep the error small.
    policy: Box<PolicyError<Failure>>,
    error: Option<Redacted<E>>,
    sent_once: Option<SentOnce>,
    /// Whether it could only be sent once, and no host has received it.
    is_unsent: bool,
}

impl<E> ClientError<E> {
    pub(super) fn new(
        policy: PolicyError<Failure>,
        error: Option<E>,
        sent_once: Option<SentOnce>,
    ) -> Self {
        Self { policy: Box::new(policy), error: error.map(Redacted), sent_once, is_unsent: false }
    }

    pub(super) fn unsent_if(self, is_unsent: bool) -> Self {
        Self { is_unsent, ..self }
    }

    /// Returns the inner client's error, if the last attempt ended with one. It isn't redacted.
    pub const fn inner(&self) -> Option<&E> {
        match &self.error {
            Some(Redacted(error)) => Some(error),
            None => None,
        }
    }

    /// Converts this into the inner client's error, if the last attempt ended with one.
    pub fn into_inner(self) -> Option<E> {
        self.error.map(|Redacted(error)| error)
    }

    /// Returns the policy's error, such as a timeout, an open circuit breaker or exhausted retries.
    pub fn policy(&self) -> &PolicyError<Failure> {
        &self.policy
    }

    /// Returns why the request couldn't be retried, or `None` if it could.
    pub const fn sent_once(&self) -> Option<SentOnce> {
        self.sent_once
    }

    /// Returns whether the request timed out.
    pub fn is_timeout(&self) -> bool {
        self.policy.elapsed().is_some()
    }
}

impl<E: fmt::Display> fmt::Display for ClientError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.error {
            Some(_) => write!(f, "{}", self.policy)?,
            // The policy's error is the source.
            None if self.is_timeout() => f.write_str("the request timed out")?,
            None => f.write_str("the request failed")?,
        }
        match self.sent_once {
            _ if self.policy.is_refused() => {}
            Some(_) if self.is_unsent => f.write_str(" (no host has received the request)")?,
            Some(reason) => write!(f, " (not retried: {reason})")?,
            None => {}
        }
        match &self.error {
            _ if !f.alternate() => Ok(()),
            Some(Redacted(error)) => write!(f, ": {}", redact_urls(&format!("{error:#}"))),
            None => write!(f, ": {:#}", self.policy),
        }
    }
}

impl<E: Error + 'static> Error for ClientError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source: &(dyn Error + 'static) = match &self.error {
            Some(error) => error.as_source(),
            None => &*self.policy,
        };
        // After a timeout, the source can still be the error of an earlier attempt.
        let reason = self.is_timeout().then_some(Reason::Timeout);
        if self.sent_once == Some(SentOnce::Method) && !self.is_unsent {
            return Reason::provide(reason, provide_unrepeatable(self, Some(source)));
        }
        Reason::provide(reason, provide_verdict(self, Some(source)))
    }
}

impl<E> Retryable for ClientError<E> {
    /// Whether a later call may succeed. Box the error, or check [`sent_once`](Self::sent_once), before you retry.
    fn is_retryable(&self) -> bool {
        self.policy.is_retryable()
    }

    fn retry_after(&self) -> Option<Duration> {
        self.policy.retry_after()
    }

    fn is_outage(&self) -> bool {
        self.policy.is_outage()
    }

    fn is_service_at_fault(&self) -> Option<bool> {
        self.policy.is_service_at_fault()
    }

    fn is_throttled_by_service(&self) -> bool {
        self.policy.is_throttled_by_service()
    }
}
