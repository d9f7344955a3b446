//! Leaves a job to another release, because this one would run it wrongly.
//!
//! Few instances may have that release, so for an hour the job is snoozed, which costs no attempt.
//! The hour counts from the first refusal, since the job may have been pushed days earlier. That
//! refusal is the only snooze that enters the job's history, which thereby keeps its time.

use std::time::Duration;

use mtaio::__private::truncate;

use super::{Attempt, Outcome};
use crate::format::history;
use crate::store::End;
use crate::{AttemptOutcome, PastAttempt, log};

const MAX_WAIT: Duration = Duration::from_hours(1);
const MIN_DELAY: Duration = Duration::from_secs(1);

impl Attempt {
    pub(super) fn hand_over(&mut self, error: String) -> Outcome {
        let reason = truncate(error.clone(), history::MAX_ERROR_LENGTH);
        let earlier = history::decode(&self.history)
            .into_iter()
            .rfind(|past| past.outcome != AttemptOutcome::Interrupted)
            .filter(|past| past.error.as_ref() == Some(&reason));

        let waited = match earlier {
            Some(refusal) => self.time_since(&refusal).unwrap_or(MAX_WAIT),
            None => {
                log::handed_over(&self.shared.info.name, self.id(), &error);
                self.record_refusal(reason);
                Duration::ZERO
            }
        };
        if waited >= MAX_WAIT {
            return self.failed(error, None);
        }

        self.has_begun = false;
        self.snoozed(End::snoozed, (waited / 10).max(MIN_DELAY), &error)
    }

    /// Returns `None` once the job has begun to use up its attempts.
    fn time_since(&self, refusal: &PastAttempt) -> Option<Duration> {
        let start = refusal.started_at.filter(|_| refusal.outcome == AttemptOutcome::Snoozed)?;
        Some(self.running.started_at()?.duration_since(start).unwrap_or_default())
    }

    fn record_refusal(&mut self, reason: String) {
        let refusal = PastAttempt {
            started_at: self.running.started_at(),
            duration: Some(Duration::ZERO),
            outcome: AttemptOutcome::Snoozed,
            error: Some(reason),
        };
        let interruption =
            std::mem::take(&mut self.was_interrupted).then_some(PastAttempt::INTERRUPTED);
        self.history = history::append(&self.history, interruption.into_iter().chain([refusal]));
    }
}
