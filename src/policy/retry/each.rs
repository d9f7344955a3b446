//! Retry decisions for a batch whose items fail individually.

use std::any::type_name;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime};

use super::Retry;
use super::attempts::{Attempts, Names};
use super::classify::{Classify, Verdict};
use crate::policy::attempt::Attempt;
use crate::policy::error::GaveUp;
use crate::policy::listener::Listener;
use crate::time::Pause;

/// A [`Retry`] that classifies each item's error, and counts attempts, time and budget per batch.
pub(crate) struct RetryEach<C, L> {
    retry: Retry<C, L>,
    /// Moved out of `retry`, because it applies to each item rather than to the batch's delay.
    max_retry_after: Duration,
}

/// The attempts for one batch.
pub(crate) struct BatchAttempts<'a, C, L> {
    each: &'a RetryEach<C, L>,
    rt: &'a DynRuntime,
    attempts: Attempts,
    verdicts: Verdicts,
}

/// What the errors of one attempt ask for.
#[derive(Default)]
struct Verdicts {
    needs_backoff: bool,
    retry_after: Option<Duration>,
    gave_up: Option<GaveUp>,
}

impl<C, L: Listener> RetryEach<C, L> {
    pub(crate) fn new(mut retry: Retry<C, L>) -> Self {
        let max_retry_after = mem::replace(&mut retry.settings.max_retry_after, Duration::MAX);
        Self { retry, max_retry_after }
    }

    pub(crate) fn begin<'a>(&'a self, rt: &'a DynRuntime) -> BatchAttempts<'a, C, L> {
        let attempts = Attempts::begin(&self.retry, Attempt::FIRST);
        BatchAttempts { each: self, rt, attempts, verdicts: Verdicts::default() }
    }
}

impl<C, L: Listener> BatchAttempts<'_, C, L> {
    /// Runs the current attempt.
    pub(crate) async fn run<F: Future>(&mut self, mut call: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| self.attempts.poll(call.as_mut(), cx, self.rt)).await
    }

    /// Records an item's error, and returns whether the item belongs in the next attempt.
    pub(crate) fn should_retry<E>(&mut self, error: &E) -> bool
    where
        C: Classify<E>,
    {
        self.each.retry.warn_if_waiting_for_breaker();

        let verdicts = &mut self.verdicts;
        verdicts.gave_up = Some(match self.each.retry.classify.classify(error) {
            Verdict::Stop => GaveUp::Stopped,
            Verdict::After(delay) if delay > self.each.max_retry_after => GaveUp::RetryAfter,
            Verdict::After(delay) => {
                verdicts.retry_after = verdicts.retry_after.max(Some(delay));
                return true;
            }
            Verdict::Again => {
                verdicts.needs_backoff = true;
                return true;
            }
        });
        false
    }

    /// Returns the longest delay that any item needs, or `None` if there is no further attempt.
    /// `error` represents the batch in the log.
    pub(crate) fn backoff<E>(
        &mut self,
        error: Option<&E>,
    ) -> Option<Pause<<DynRuntime as Runtime>::Sleep>>
    where
        C: Classify<E>,
    {
        let retry = &self.each.retry;
        let Verdicts { needs_backoff, retry_after, gave_up } = mem::take(&mut self.verdicts);
        let verdict = match retry_after {
            // Unless it is spread, a requested delay replaces the backoff that other items need.
            Some(delay) if needs_backoff && !retry.settings.spreads_retry_after => {
                let next = &mut self.attempts.next_delay;
                Ok(Verdict::After(delay.max(retry.settings.backoff.next_delay(self.rt, next))))
            }
            Some(delay) => Ok(Verdict::After(delay)),
            None if needs_backoff => Ok(Verdict::Again),
            None => Err(gave_up?),
        };

        let text = error.and_then(|error| retry.classify.describe(error));
        let description = (type_name::<E>(), text);
        let wait =
            self.attempts.pause(retry, self.rt, verdict, None, description, Names::default());
        wait.ok().map(|wait| wait.pause(self.rt))
    }

    /// Begins the next attempt, after the backoff.
    pub(crate) fn begin_next(&mut self) {
        self.attempts.begin_next(&self.each.retry);
    }
}
