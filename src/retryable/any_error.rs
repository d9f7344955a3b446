//! Decides whether a `dyn Error` is retryable, based on the first mtaio error in its chain of sources.

use std::error::Error;
use std::time::Duration;

use super::blame::Excuse;
use super::verdict::{ErrorVerdict, verdicts};
use super::{Retryable, blame, retryable_as};

/// Returns the first verdict that `error` or one of its sources provides.
fn verdict(error: &(dyn Error + 'static)) -> Option<ErrorVerdict> {
    verdicts(error).next()
}

/// Like [`verdict`], for the methods that decide whether a call counts against its service.
fn noted_verdict(error: &(dyn Error + 'static)) -> Option<ErrorVerdict> {
    verdict(error).inspect(|verdict| blame::note(verdict.is_service_at_fault, || verdict.is_outage))
}

impl Retryable for dyn Error {
    fn is_retryable(&self) -> bool {
        let Some(verdict) = noted_verdict(self) else { return false };
        match verdict.is_service_at_fault {
            // A breaker resends nothing, so it doesn't matter there that a resend would be unsafe.
            Some(true) if blame::is_judging() => return true,
            Some(false) => blame::excuse(Excuse::UnlessFailure),
            _ => {}
        }
        verdict.is_retryable
    }

    fn retry_after(&self) -> Option<Duration> {
        verdict(self)?.retry_after
    }

    /// True for third-party errors.
    fn is_outage(&self) -> bool {
        noted_verdict(self).is_none_or(|verdict| verdict.is_outage)
    }

    fn is_service_at_fault(&self) -> Option<bool> {
        verdict(self)?.is_service_at_fault
    }

    fn is_throttled_by_service(&self) -> bool {
        verdict(self).is_some_and(|verdict| verdict.is_throttled)
    }
}

retryable_as! {
    [] dyn Error + Send + Sync: |error| error as &(dyn Error + 'static);
}
