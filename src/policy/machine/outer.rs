//! The stages that span all attempts of a call: the deadline, the retry, and the limiters outside
//! each.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{Ambient, Instant};

use super::attempt::Legs;
use super::call::{Call, Polled, Sleep, Timer, clear};
use crate::policy::attempt::Attempt;
use crate::policy::error::PolicyError;
use crate::policy::limits::Permits;
use crate::policy::order::Kind;
use crate::policy::progress::{Progress, Reports};
use crate::policy::retry::{Attempts, RetryStage};
use crate::time::{DropHint, Elapsed, Pause, recent, start_time};

/// The state of all stages of one call. Once the call has ended, they hold nothing.
pub(super) struct Stack<'a, E> {
    first: Attempt,
    deadline: Option<Deadline>,
    /// Created when the call waits, unless the stages inside the deadline enforce it.
    deadline_timer: Option<Timer<'a>>,
    attempts: Option<Attempts>,
    /// Created after the first failure.
    backoff: Option<Box<Backoff<E>>>,
    legs: Legs<'a>,
    /// The permits of the outer limiters, and of the first leg.
    permits: Permits<'a>,
}

struct Deadline {
    began: Instant,
    at: Instant,
    /// The earlier of this deadline and the caller's, when the call began.
    first_due: Instant,
    progress: Progress,
}

struct Backoff<E> {
    /// The delay, and whether the call that follows it is a new attempt.
    pause: Option<(Pause<Sleep>, bool)>,
    /// The error of the last attempt that no inner stage rejected.
    failure: Option<PolicyError<E>>,
}

impl<'a, E> Stack<'a, E> {
    #[inline]
    pub(super) const fn new(first: Attempt) -> Self {
        Self {
            first,
            deadline: None,
            deadline_timer: None,
            attempts: None,
            backoff: None,
            legs: Legs::new(),
            permits: Permits::new(),
        }
    }

    #[inline(always)]
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, call: &mut Call<'a, '_, E>) -> Polled<E> {
        let place = call.policy.limits.occupied(Kind::Deadline);
        let before = Reports::now();
        let polled = match call.poll_admit(cx, &mut self.permits, place) {
            None => self.poll_deadline(cx, call, before),
            Some(polled) => polled,
        };
        place.inspect(|place| self.permits.after_poll(place, before, &polled));
        polled
    }

    /// Drops the function's futures, and leaves all stages from the inside out.
    #[cold]
    pub(super) fn cancel(&mut self, call: &mut Call<'a, '_, E>) {
        self.cancel_inside_deadline(call);
        self.end_deadline();
        self.permits.cancel(call.policy.limits.outside(Kind::Deadline));
    }

    /// Like [`cancel`](Self::cancel), but the stages inside the deadline still see it, as they do
    /// during a poll.
    #[cold]
    pub(super) fn unwind(&mut self, call: &mut Call<'a, '_, E>) {
        let due = self.deadline.as_ref().map_or(Instant::MAX, |deadline| deadline.at);
        Ambient::current().with_deadline(due).enter(|| self.cancel_inside_deadline(call));
        self.cancel(call);
    }

    #[inline(always)]
    fn poll_deadline(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        before: Reports,
    ) -> Polled<E> {
        let entered = call.stages.deadline.map(|limit| self.enter_deadline(call, limit));
        let place = call.policy.limits.occupied(Kind::Retry);
        let polled = match call.poll_admit(cx, &mut self.permits, place) {
            None => self.poll_retry(cx, call),
            Some(polled) => polled,
        };
        place.inspect(|place| self.permits.after_poll(place, before, &polled));
        if entered.is_none() {
            return polled;
        }
        if polled.is_ready() {
            self.end_deadline();
            return polled;
        }

        // The call is cancelled under its deadline, and the timeout is reported outside it.
        let (elapsed, progress) = ready!(self.poll_missed(cx, call, before));
        self.end_deadline();
        drop(entered);
        let elapsed = if call.is_deadline_own { elapsed.of_own_deadline() } else { elapsed };
        Poll::Ready(Err(call.timed_out(elapsed, progress)))
    }

    /// Starts the deadline if the call is new, and makes it current until the guard is dropped.
    #[inline(always)]
    fn enter_deadline(
        &mut self,
        call: &mut Call<'a, '_, E>,
        limit: Duration,
    ) -> impl Sized + use<E> {
        // The context is read on each poll, because it changes if the call moves to another task.
        let inherited = Ambient::current();
        let callers = inherited.deadline().unwrap_or(Instant::MAX);
        let at = match &self.deadline {
            Some(deadline) => deadline.at,
            None => {
                let began = start_time(&call.policy.rt);
                let at = began.saturating_add(limit);
                let dropped_at = inherited.deadline().or_else(DropHint::current);
                self.first = self.first.with_own_deadline(dropped_at.is_none_or(|it| at < it));

                let progress = Progress::default();
                let first_due = at.min(callers);
                self.deadline = Some(Deadline { began, at, first_due, progress });
                at
            }
        };

        call.is_deadline_own = at < callers;
        inherited.with_deadline(at).install()
    }

    /// Cancels a waiting call at the earlier of its deadline and its caller's.
    #[inline(always)]
    fn poll_missed(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        before: Reports,
    ) -> Poll<(Elapsed, Progress)> {
        let Some(deadline) = &mut self.deadline else { return Poll::Pending };
        deadline.progress.update(before);

        // An attempt's timeout ends at the deadline at the latest, and the retry starts a backoff
        // only if that ends before the deadline. So most calls need no timer for it.
        let is_queued = self.permits.is_waiting() || self.legs.is_extra_queued();
        let is_unchanged = Ambient::current().deadline() == Some(deadline.first_due);
        let is_enforced = call.stages.timeout.is_some() && !is_queued && is_unchanged;
        if is_enforced && self.deadline_timer.is_none() {
            return Poll::Pending;
        }

        let (began, progress) = (deadline.began, deadline.progress);
        let elapsed = ready!(call.poll_timer(cx, &mut self.deadline_timer, began, None));
        self.cancel_inside_deadline(call);
        Poll::Ready((elapsed, progress))
    }

    #[inline(always)]
    fn end_deadline(&mut self) {
        self.deadline = None;
        clear(&mut self.deadline_timer);
    }

    #[inline(always)]
    fn poll_retry(&mut self, cx: &mut Context<'_>, call: &mut Call<'a, '_, E>) -> Polled<E> {
        if let (Some(retry), None) = (&call.stages.retry, &self.attempts) {
            self.attempts = Some(Attempts::begin(retry, self.first));
            call.context.route.inspect(|route| route.enter_retry());
        } else if self.backoff.is_some() {
            ready!(self.poll_backoff(cx, call));
        }

        let polled = {
            let attempt = self.attempts.as_ref().map_or(self.first, Attempts::current);
            let _entered = self.attempts.as_ref().map(|attempts| attempts.span().enter());
            self.legs.poll(cx, call, &mut self.permits, attempt)
        };

        let Some(attempts) = &mut self.attempts else { return polled };
        match polled {
            Poll::Pending => {
                let timed_since = self.legs.first.timed_since();
                attempts.waits(|| timed_since.unwrap_or_else(|| recent(&call.policy.rt)));
                Poll::Pending
            }
            Poll::Ready(Ok(())) => {
                self.end_retry();
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => self.after_failure(cx, call, error),
        }
    }

    /// Starts the backoff, or returns the call's error.
    #[cold]
    fn after_failure(
        &mut self,
        cx: &mut Context<'_>,
        call: &Call<'a, '_, E>,
        error: Box<PolicyError<E>>,
    ) -> Polled<E> {
        let policy = call.policy;
        let (Some(retry), Some(classify), Some(attempts)) =
            (&call.stages.retry, policy.classify.as_deref(), &mut self.attempts)
        else {
            return Poll::Ready(Err(error));
        };

        let stage = RetryStage { rt: &policy.rt, retry, classify, log: &policy.warning.policy };
        let mut failure = self.backoff.as_mut().and_then(|backoff| backoff.failure.take());
        match attempts.after(&stage, *error, &mut failure, call.context) {
            Ok((wait, is_next)) => {
                let mut pause = wait.pause(&policy.rt);
                // A pause yields at least once, so this only arranges for the wake-up.
                let _pending = Pin::new(&mut pause).poll(cx);
                self.backoff = Some(Box::new(Backoff { pause: Some((pause, is_next)), failure }));
                Poll::Pending
            }
            Err(error) => {
                self.end_retry();
                Poll::Ready(Err(Box::new(error)))
            }
        }
    }

    #[cold]
    fn poll_backoff(&mut self, cx: &mut Context<'_>, call: &Call<'a, '_, E>) -> Poll<()> {
        let Some(backoff) = &mut self.backoff else { return Poll::Ready(()) };
        let Some((pause, is_next)) = &mut backoff.pause else { return Poll::Ready(()) };
        ready!(Pin::new(pause).poll(cx));

        let is_next = *is_next;
        backoff.pause = None;
        if let (true, Some(attempts), Some(retry)) =
            (is_next, &mut self.attempts, &call.stages.retry)
        {
            attempts.begin_next(retry);
        }
        Poll::Ready(())
    }

    #[inline(always)]
    fn end_retry(&mut self) {
        clear(&mut self.backoff);
        self.attempts = None;
    }

    fn cancel_inside_deadline(&mut self, call: &mut Call<'a, '_, E>) {
        self.legs.cancel(call, &mut self.permits);
        self.end_retry();
        self.permits.cancel(call.policy.limits.outside(Kind::Retry));
    }
}
