//! Decides whether an attempt may run, and decodes its job.
//!
//! # Jobs that crash the process
//!
//! A crash interrupts all running jobs, and nothing says which of them caused it. If they all ran again together, they would
//! crash together until all were dead. Two rules prevent that:
//!
//! 1. From its third attempt on, and before its last, an interrupted job is postponed by a random, growing delay. That
//!    separates the healthy jobs from the culprit. A second attempt starts immediately, so a single crash delays nothing.
//! 2. A queue runs only one interrupted job on its last attempt at a time. A healthy job that was interrupted by every
//!    crash reaches its last attempt together with the culprit, and this rule keeps the two apart. The kinds of a
//!    [`Jobs`](crate::Jobs) count as one queue here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mtaio::__private::truncate;
use mtaio::cache::CodecError;
use mtaio_runtime::Runtime;

use super::outcome::MAX_ERROR_LENGTH;
use super::{Attempt, Outcome, Role};
use crate::format::attributes::Attributes;
use crate::format::fields::Decoded;
use crate::format::history;
use crate::queue::error_pattern::fold_rejected_string;
use crate::store::{End, Started};
use crate::{AttemptOutcome, Job, JobQueue, log};

/// The beginning of the last error of a job that was postponed after an interruption. It identifies
/// a stored job that has no other mark for that, so it must not change.
const INTERRUPTED: &str = "the attempt was interrupted: its process died or lost the lease";

/// A crash during the hook makes the job come back with one attempt too many. The hook is skipped after this many of those.
const MAX_HOOK_CRASHES: u32 = 3;

/// The minimum range of the random delay before a suspect's last attempt. Suspects should be taken rarely while they
/// wait for their turn, because a crash between taking a job and postponing it uses up the attempt.
const LAST_ATTEMPT_WINDOW: Duration = Duration::from_secs(10);

const MAX_POSTPONEMENT: Duration = Duration::from_hours(1);

impl Attempt {
    /// Decodes the job, or returns the outcome of an attempt that must not run. The decoder may panic.
    pub(crate) fn begin<T: 'static>(
        &mut self,
        queue: &JobQueue<T>,
        started: Started,
    ) -> Result<Job<T>, Outcome> {
        if let Some(hook) = &queue.on_dead
            && !self.hook_keeps_crashing(&started)
        {
            self.on_dead = Some(hook.bind(&queue.codec, &started));
        }

        let attributes = self.admit(&started)?;
        if self.running.role == Role::Undoing && queue.on_cancel.is_none() {
            return Err(self.lacks_undo());
        }

        let decoded = queue.codec.decode_and_check(&started.payload);
        let Decoded { value, unknown_field } = decoded.map_err(|error| self.undecodable(&error))?;
        if let Some(name) = unknown_field.filter(|_| !self.shared.settings.ignores_unknown_fields) {
            return Err(self.lacks_field(&name));
        }

        let headers = self.start_timeout(attributes);
        Ok(Job::new(value, started, headers, Arc::clone(&self.running)))
    }

    /// Checks that the attempt may run. Unlike `begin`, this is compiled once for all job types.
    fn admit(&mut self, started: &Started) -> Result<Attributes, Outcome> {
        let last_error = started.last_error.as_deref();
        let is_dying = history::is_dying(&self.history, started.is_cancelled);
        if let Some(error) = last_error.filter(|_| is_dying) {
            return Err(self.dead(error.to_owned()));
        }
        if started.is_displaced {
            let text = "the next run of its schedule was due";
            return Err(self.dead(with_earlier_error(text, last_error)));
        }
        if self.number > self.shared.settings.max_attempts {
            // Without an interruption, the limit may have been lowered.
            let text = if started.was_interrupted {
                "no attempt is left: the last one crashed or lost its lease"
            } else {
                "no attempt is left"
            };
            return Err(self.dead(with_earlier_error(text, last_error)));
        }
        if self.must_wait(started) {
            return Err(self.postponed(started));
        }
        if started.was_interrupted {
            log::taken_over(&self.shared.info.name, self.id(), self.number);
        }
        let attributes = Attributes::decode(&started.attributes);
        if let Some(limit) = self.missed_expiry(started, attributes.as_ref()) {
            let text = format!("the job has expired: it did not start within {limit:?}");
            // A job that is retried after it has expired keeps its error, which would otherwise grow each time.
            let same = last_error.filter(|error| error.starts_with(&text)).map(str::to_owned);
            return Err(self.dead(same.unwrap_or_else(|| with_earlier_error(&text, last_error))));
        }
        self.has_begun = true;
        // After either error, another instance may have a newer release that can decode the job.
        attributes.ok_or_else(|| {
            self.failed("can't decode the job's headers and timeout".to_owned(), None)
        })
    }

    fn lacks_field(&mut self, name: &str) -> Outcome {
        self.hand_over(format!(
            "this release doesn't know the job's field `{name}`: if the job may run without it, \
             set `ignore_unknown_fields`"
        ))
    }

    fn undecodable(&self, error: &CodecError) -> Outcome {
        let error = format!("can't decode the job: {error}");
        // The string may be a token or a URL, and errors are shown without `show_payloads`.
        self.failed(fold_rejected_string(&error).unwrap_or(error), None)
    }

    /// Sets the attempt's deadline. Returns the remaining attributes, which are the job's headers.
    fn start_timeout(&mut self, attributes: Attributes) -> BTreeMap<String, String> {
        let Attributes { timeout, headers, .. } = attributes;
        self.timeout = timeout.or(self.shared.settings.timeout);
        if let Some(timeout) = self.timeout {
            let deadline = self.running.now().saturating_add(timeout);
            self.running.state().deadline = Some(deadline);
        }
        headers
    }

    /// Returns the queue's `expire_after` if the job is too late to start.
    fn missed_expiry(
        &self,
        started: &Started,
        attributes: Option<&Attributes>,
    ) -> Option<Duration> {
        let limit = self.shared.settings.expire_after?;
        let late = lateness(started, attributes?.delay);
        (late > limit && self.running.state().steps.is_empty()).then_some(limit)
    }

    fn hook_keeps_crashing(&self, started: &Started) -> bool {
        // Without an interruption, the limit was lowered.
        let limit = self.shared.settings.max_attempts.saturating_add(MAX_HOOK_CRASHES);
        let is_skipped = started.was_interrupted && self.number > limit;
        if is_skipped {
            let error = "skipped because the process crashed during earlier calls to the hook";
            log::hook_failed(&self.shared.info.name, self.id(), error);
        }
        is_skipped
    }

    /// Applies the two rules for jobs that may have crashed the process.
    fn must_wait(&mut self, started: &Started) -> bool {
        if started.was_interrupted {
            return self.number > 2 || self.is_last();
        }
        if self.is_last() && was_postponed(started) {
            self.is_suspect = !self.shared.has_suspect.swap(true, Ordering::AcqRel);
            return !self.is_suspect;
        }
        false
    }

    fn postponed(&self, started: &Started) -> Outcome {
        let info = &self.shared.info;
        // Scale the delay with the lease, which determines how long crash recovery takes. With the default lease, the
        // third attempt waits for up to 2 s.
        let mut window = (info.lease / 128).saturating_mul(2_u32.saturating_pow(self.number));
        if self.is_last() {
            window = window.max(LAST_ATTEMPT_WINDOW);
        }
        let chance = info.rt.entropy() as f64 / u64::MAX as f64;
        let delay = window.min(MAX_POSTPONEMENT).mul_f64(chance);
        let reason = match started.last_error.as_deref() {
            Some(error) if was_postponed(started) => error.to_owned(),
            error => truncate(with_earlier_error(INTERRUPTED, error), MAX_ERROR_LENGTH),
        };
        log::postponed(&info.name, self.id(), self.number, delay);
        self.ended(Some(End::postponed(reason, delay)), None)
    }
}

/// Returns how long ago the job was first due.
///
/// Most stores get a job's `delay` only from a queue with `expire_after`, so a job without one may
/// still have been delayed. If nothing else can have held it back, it was due when it became ready.
fn lateness(job: &Started, delay: Option<Duration>) -> Duration {
    if let Some(delay) = delay {
        return job.age.saturating_sub(delay);
    }

    // A snooze, or the retry of a dead job, also leads to an attempt with the number 1.
    let is_first = job.attempt == 1 && job.history.is_empty() && job.last_error.is_none();
    match job.waited {
        Some(waited) if is_first && job.key.is_none() && !job.may_have_waited_longer => {
            // A replacement keeps the place of a waiting job, and with it that job's time.
            waited.min(job.age)
        }
        _ => job.age,
    }
}

fn with_earlier_error(text: &str, earlier: Option<&str>) -> String {
    earlier.map_or_else(|| text.to_owned(), |error| format!("{text}; an earlier error: {error}"))
}

/// Whether the job was postponed after an interruption, and has not failed since.
fn was_postponed(job: &Started) -> bool {
    // A job that was stored without marks records that only in its error.
    let by_error = || job.last_error.as_ref().is_some_and(|error| error.starts_with(INTERRUPTED));
    job.was_postponed.unwrap_or_else(by_error) && !failed_since_interruption(&job.history)
}

/// An outage postpones a job too, but only after an attempt that its history shows as failed.
fn failed_since_interruption(history: &[u8]) -> bool {
    let mut outcomes = history::decode(history).into_iter().map(|past| past.outcome);
    let latest = outcomes
        .rfind(|outcome| matches!(outcome, AttemptOutcome::Failed | AttemptOutcome::Interrupted));
    latest == Some(AttemptOutcome::Failed)
}
