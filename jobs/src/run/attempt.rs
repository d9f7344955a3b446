//! One attempt at a job: whether it may run, and what its result means for the queue.
//!
//! # Jobs that crash the process
//!
//! A crash interrupts all running jobs, and nothing says which of them caused it. If they all ran again together, they would
//! crash together until all were dead. Two rules prevent that:
//!
//! 1. From its third attempt on, and before its last, an interrupted job is postponed by a random, growing delay. That
//!    separates the healthy jobs from the culprit. A second attempt starts immediately, so a single crash delays nothing.
//! 2. A queue runs only one interrupted job on its last attempt at a time. A healthy job that was interrupted by every
//!    crash reaches its last attempt together with the culprit, and this rule keeps the two apart.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mtaio_core::Deferral;
use mtaio_core::time::Deadline;
use mtaio_runtime::{Ambient, Panic, Runtime};

use super::link::Outcome;
use super::report::Tally;
use super::running::Running;
use super::watch::Stop;
use crate::attributes::Attributes;
use crate::dead_hook::BoundHook;
use crate::queue::Shared;
use crate::store::{End, Feature, Started};
use crate::{Job, JobQueue, log};

pub(super) struct Attempt {
    shared: Arc<Shared>,
    pub(super) running: Arc<Running>,
    /// The number that the attempt started with.
    pub(super) number: u32,
    timeout: Option<Duration>,
    on_dead: Option<BoundHook>,
    /// Whether this attempt has set [`Shared::has_suspect`].
    is_suspect: bool,
}

const HOOK_TIMEOUT: Duration = Duration::from_secs(30);

/// A crash during the hook makes the job come back with one attempt too many. The hook is skipped after this many of those.
const MAX_HOOK_CRASHES: u32 = 3;

/// How many bytes of an error message are stored.
const MAX_ERROR_LENGTH: usize = 1_000;

/// The beginning of the last error of a job that was postponed after an interruption. It marks the job as a suspect.
const INTERRUPTED: &str = "the attempt was interrupted: its process died or lost the lease";

/// The minimum range of the random delay before a suspect's last attempt. Suspects should be taken rarely while they
/// wait for their turn, because a crash between taking a job and postponing it uses up the attempt.
const LAST_ATTEMPT_WINDOW: Duration = Duration::from_secs(10);

const MAX_POSTPONEMENT: Duration = Duration::from_secs(60 * 60);

impl Attempt {
    pub(super) fn new(shared: &Arc<Shared>, started: &Started, running: Arc<Running>) -> Self {
        let (shared, number) = (Arc::clone(shared), started.attempt);
        Self { shared, running, number, timeout: None, on_dead: None, is_suspect: false }
    }

    fn id(&self) -> &str {
        &self.running.start.id
    }

    /// Decodes the job, or returns the outcome of an attempt that must not run. The decoder may panic.
    pub(super) fn begin<T: 'static>(
        &mut self,
        queue: &JobQueue<T>,
        started: Started,
    ) -> Result<Job<T>, Outcome> {
        let last_error = started.last_error.as_deref();
        let hook = queue.on_dead.as_ref().filter(|_| !self.hook_keeps_crashing(&started));
        self.on_dead = hook.map(|hook| hook.bind(&queue.codec, &started));
        if self.number > self.shared.settings.max_attempts {
            // The process may have died, or the limit was lowered.
            let text = "no attempt is left, and the last one has no result";
            return Err(self.dead(with_earlier_error(text, last_error)));
        }
        if self.must_wait(&started) {
            return Err(self.postponed(last_error));
        }
        if started.was_interrupted {
            log::taken_over(&self.shared.info.name, self.id(), self.number);
        }
        // After either error, another instance may have a newer release that can decode the job.
        let Some(Attributes { timeout, headers }) = Attributes::decode(&started.attributes) else {
            return Err(self.failed("can't decode the job's headers and timeout".to_owned(), None));
        };
        let value = queue.codec.decode(&started.payload);
        let value =
            value.map_err(|error| self.failed(format!("can't decode the job: {error}"), None))?;
        self.timeout = timeout.or(self.shared.settings.timeout);
        if let Some(timeout) = self.timeout {
            let deadline = self.running.now().saturating_add(timeout);
            self.running.state().deadline = Some(deadline);
        }
        Ok(Job::new(value, started, headers, Arc::clone(&self.running)))
    }

    fn hook_keeps_crashing(&self, started: &Started) -> bool {
        // Without an interruption, the limit was lowered. Older stores don't report interruptions.
        let may_have_crashed = started.was_interrupted || !self.shared.features.control;
        let limit = self.shared.settings.max_attempts.saturating_add(MAX_HOOK_CRASHES);
        let is_skipped = may_have_crashed && self.number > limit;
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
        if self.is_last() && started.last_error.as_deref().is_some_and(is_interruption) {
            self.is_suspect = !self.shared.has_suspect.swap(true, Ordering::AcqRel);
            return !self.is_suspect;
        }
        false
    }

    fn is_last(&self) -> bool {
        self.running.has_no_attempts_left()
    }

    fn postponed(&self, last_error: Option<&str>) -> Outcome {
        let info = &self.shared.info;
        // Scale the delay with the lease, which determines how long crash recovery takes. With the default lease, the
        // third attempt waits for up to 2 s.
        let mut window = (info.lease / 128).saturating_mul(2_u32.saturating_pow(self.number));
        if self.is_last() {
            window = window.max(LAST_ATTEMPT_WINDOW);
        }
        let chance = info.rt.entropy() as f64 / u64::MAX as f64;
        let delay = window.min(MAX_POSTPONEMENT).mul_f64(chance);
        let reason = match last_error {
            Some(error) if is_interruption(error) => error.to_owned(),
            _ => truncate(with_earlier_error(INTERRUPTED, last_error)),
        };
        log::postponed(&info.name, self.id(), self.number, delay);
        self.ended(Some(End::postponed(reason, delay)), None)
    }

    pub(super) fn succeeded(&self) -> Outcome {
        log::succeeded(&self.shared.info.name, self.id(), self.number);
        self.ended(Some(self.running.success()), Some(Tally::Succeeded))
    }

    /// The handler returned an error that is not permanent. `min_delay` is the delay that the error requests.
    pub(super) fn returned_error(
        &self,
        error: String,
        min_delay: Option<Duration>,
        deferral: Option<Deferral>,
    ) -> Outcome {
        let delay = match deferral {
            Some(Deferral::Snooze(delay)) => delay,
            Some(Deferral::Rejection) if self.shared.settings.snooze_when_rejected => {
                self.backoff(min_delay)
            }
            _ => return self.failed(error, min_delay),
        };
        if let Err(unsupported) = self.shared.features.require(Feature::Control) {
            return self.failed(format!("can't snooze: {unsupported}"), min_delay);
        }
        if self.running.is_too_old() {
            return self.too_old(&error);
        }
        self.snoozed(delay, &error)
    }

    /// The handler was dropped.
    pub(super) fn stopped(&self, stop: Stop) -> Outcome {
        match stop {
            Stop::Lost => {
                log::lost(&self.shared.info.name, self.id(), self.number);
                self.ended(None, Some(Tally::Lost))
            }
            Stop::Cancelled => self.cancelled(),
            Stop::Asleep(wake_at) => self.snoozed(wake_at - self.running.now(), "it sleeps"),
            Stop::TimedOut => {
                let timeout = self.timeout.unwrap_or_default();
                self.failed(format!("the attempt timed out after {timeout:?}"), None)
            }
        }
    }

    fn failed(&self, error: String, min_delay: Option<Duration>) -> Outcome {
        if self.running.is_cancelled() {
            return self.cancelled();
        }
        if self.is_last() {
            return self.dead(error);
        }
        if self.running.is_too_old() {
            return self.too_old(&error);
        }
        let (error, retry_after) = (truncate(error), self.backoff(min_delay));
        log::failed(&self.shared.info.name, self.id(), self.number, retry_after, &error);
        self.ended(Some(End::failed(error, retry_after)), Some(Tally::Failed))
    }

    fn backoff(&self, min_delay: Option<Duration>) -> Duration {
        let attempt = self.running.state().attempt;
        self.shared.delay_after(attempt, min_delay)
    }

    fn snoozed(&self, delay: Duration, reason: &str) -> Outcome {
        if self.running.is_cancelled() {
            return self.cancelled();
        }
        log::snoozed(&self.shared.info.name, self.id(), self.number, delay, reason);
        self.ended(Some(End::snoozed(delay)), Some(Tally::Snoozed))
    }

    /// The store cancels a marked job after any outcome but success.
    fn cancelled(&self) -> Outcome {
        log::cancelled(&self.shared.info.name, self.id(), self.number);
        self.ended(Some(End::GivenBack), Some(Tally::Cancelled))
    }

    pub(super) fn panicked(&self, panic: Box<dyn Any + Send>) -> Outcome {
        self.failed(format!("panicked: {}", Panic::new(panic)), None)
    }

    fn too_old(&self, error: &str) -> Outcome {
        let max_age = self.shared.settings.max_age.unwrap_or_default();
        self.dead(format!("the job has reached its `max_age` of {max_age:?}: {error}"))
    }

    pub(super) fn dead(&self, error: String) -> Outcome {
        if self.running.is_cancelled() {
            return self.cancelled();
        }
        let error = truncate(error);
        log::dead(&self.shared.info.name, self.id(), self.number, &error);
        self.ended(Some(End::given_up(error)), Some(Tally::Dead))
    }

    pub(super) fn released(&self) -> Outcome {
        Outcome::released(self.running.start.fence)
    }

    fn ended(&self, end: Option<End>, tally: Option<Tally>) -> Outcome {
        Outcome { fence: self.running.start.fence, end, tally }
    }

    /// Returns the call of the hook that has to precede this outcome, if there is one. The call never fails or hangs.
    pub(super) fn hook_before(&self, outcome: &Outcome) -> Option<BoxFuture<'static, ()>> {
        let Some(End::GivenUp { error, .. }) = &outcome.end else { return None };
        let (hook, error) = (Arc::clone(self.on_dead.as_ref()?), error.clone());
        let (info, id) = (self.shared.info.clone(), self.id().to_owned());
        let call = async move {
            let limited = Deadline::after(&info.rt, HOOK_TIMEOUT);
            let call = limited.run(&info.rt, async move { hook(error).await });
            let error = match AssertUnwindSafe(call).catch_unwind().await {
                Ok(Ok(Ok(()))) => return,
                Ok(Ok(Err(error))) => error,
                Ok(Err(elapsed)) => elapsed.to_string(),
                Err(panic) => format!("panicked: {}", Panic::new(panic)),
            };
            log::hook_failed(&info.name, &id, &error);
        };
        Some(Box::pin(Ambient::current().without_deadline().attach(call)))
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.running.change(|state| state.is_over = true);
        if self.is_suspect {
            self.shared.has_suspect.store(false, Ordering::Release);
        }
    }
}

fn is_interruption(error: &str) -> bool {
    error.starts_with(INTERRUPTED)
}

fn with_earlier_error(text: &str, earlier: Option<&str>) -> String {
    earlier.map_or_else(|| text.to_owned(), |error| format!("{text}; an earlier error: {error}"))
}

fn truncate(mut text: String) -> String {
    if text.len() > MAX_ERROR_LENGTH {
        let end = (0..=MAX_ERROR_LENGTH).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}
