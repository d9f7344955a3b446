//! Postpones a job whose error is blamed on an outage, in a queue with `wait_out_outages`.

use std::time::Duration;

use mtaio::__private::truncate;

use super::outcome::MAX_ERROR_LENGTH;
use super::{Attempt, Outcome, Tally};
use crate::queue::outages::{Excuse, HandlerError, Outages};
use crate::store::End;

impl Attempt {
    /// The handler returned an error. `min_delay` is the delay that the error requests.
    pub(super) fn failed_or_excused(
        &self,
        outages: &Outages,
        error: String,
        min_delay: Option<Duration>,
        is_rejection: bool,
    ) -> Outcome {
        // Neither says anything about the service that the job calls.
        if self.running.cancellation_has_arrived() || self.running.state().has_unstored_value {
            return self.failed(error, min_delay);
        }

        let returned = HandlerError { text: &error, is_rejection, job_age: self.running.age() };
        let excuse = outages.record_error(&self.shared.info, &self.group, &returned);
        let Some(Excuse { delay, reason }) = excuse else { return self.failed(error, min_delay) };
        // The job dies, unless it is an undo, which goes on to use up its attempts.
        if self.running.has_reached_max_age() {
            return self.failed(reason, min_delay);
        }

        let requested = min_delay.unwrap_or_default().min(self.shared.settings.max_retry_after);
        let end = End::postponed(truncate(reason, MAX_ERROR_LENGTH), delay.max(requested));
        self.ended(Some(end), Some(Tally::Failed))
    }
}
