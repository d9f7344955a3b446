//! Chooses a message's reply from its outcome and its attempt.

use std::time::Duration;

use mtaio_runtime::DynRuntime;

use super::broker::Reply;
use crate::pipeline::serving::source::{Failure, Outcome};
use crate::retryable::MAX_RETRY_AFTER;
use crate::time::Backoff;

/// The validated settings of a source.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) lease: Option<Duration>,
    pub(super) max_attempts: u32,
    pub(super) max_deliveries: u32,
    pub(super) backoff: Backoff,
}

impl Settings {
    pub(super) fn reply<'a>(
        &self,
        rt: &DynRuntime,
        outcome: &'a Outcome,
        attempt: u32,
    ) -> Reply<'a> {
        match outcome {
            Outcome::Finish => Reply::Done,
            Outcome::GiveBack => Reply::Release,
            Outcome::Retry(failure) if failure.is_interruption() => Reply::Release,
            Outcome::Retry(failure) if attempt < self.max_attempts => {
                let requested = failure.retry_after().unwrap_or_default().min(MAX_RETRY_AFTER);
                Reply::Retry(self.delay(rt, attempt).max(requested))
            }
            Outcome::Retry(failure) | Outcome::GiveUp(failure) => Reply::Dead(failure),
        }
    }

    /// Returns why a message must not be processed, if it has been delivered too often.
    pub(super) fn rejection(&self, attempt: u32) -> Option<Failure> {
        let max = self.max_deliveries;
        (attempt > max).then(|| {
            Failure::new(format!(
                "not processed: delivered {attempt} times, but `max_deliveries` is {max}. \
                 The message may be crashing its consumer"
            ))
        })
    }

    pub(super) fn delay(&self, rt: &DynRuntime, attempt: u32) -> Duration {
        // The backoff reaches its maximum within 100 attempts.
        let index = attempt.clamp(1, 100) as usize - 1;
        self.backoff.checked_delays(rt).nth(index).unwrap_or_default()
    }
}
