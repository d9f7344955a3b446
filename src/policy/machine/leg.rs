//! The stages inside a hedge: limiters, the breaker, more limiters and the timeout.

use std::future::pending;
use std::task::{Context, Poll, ready};

use mtaio_runtime::Instant;

use super::call::{Call, Limit, Polled, poll_elapsed};
use crate::contain::{contain, discard};
use crate::policy::attempt::Attempt;
use crate::policy::breaker::Admitted;
use crate::policy::limits::Permits;
use crate::policy::order::Kind;
use crate::policy::progress::{Progress, Reports};
use crate::time::{start_time, timeout_with_warning};

/// One call of the user's function, and the stages that guard it.
pub(super) struct Leg<'a> {
    /// The position among the legs of its attempt, from 0.
    index: usize,
    admitted: Option<Admitted<'a>>,
    /// Created when the function first waits.
    timeout: Option<Timeout<'a>>,
}

struct Timeout<'a> {
    began: Instant,
    limit: Limit<'a>,
    progress: Progress,
}

impl<'a> Leg<'a> {
    #[inline]
    pub(super) const fn new(index: usize) -> Self {
        Self { index, admitted: None, timeout: None }
    }

    /// Returns when the timeout started, if it has.
    #[inline]
    pub(super) fn timed_since(&self) -> Option<Instant> {
        self.timeout.as_ref().map(|timeout| timeout.began)
    }

    /// Polls the leg. Once that has ended, it holds nothing, and the next poll starts it again.
    #[inline(always)]
    pub(super) fn poll<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
        attempt: Attempt,
    ) -> Polled<E> {
        let place = call.policy.limits.outside(Kind::Breaker);
        let before = Reports::now();
        let polled = match call.poll_admit(cx, permits, place) {
            None => self.poll_breaker(cx, call, permits, attempt, before),
            Some(polled) => polled,
        };
        permits.after_poll(place, before, &polled);
        polled
    }

    /// Drops the function's future, and leaves the stages from the inside out.
    pub(super) fn cancel<E>(&mut self, call: &mut Call<'a, '_, E>, permits: &mut Permits<'a>) {
        let limits = &call.policy.limits;
        call.function.cancel(self.index);
        self.timeout = None;
        permits.cancel(limits.outside(Kind::Timeout));
        self.admitted = None;
        permits.cancel(limits.outside(Kind::Breaker));
    }

    /// Like [`cancel`](Self::cancel), but ignores panics, so that a hedge still returns its result.
    pub(super) fn cancel_loser<E>(
        &mut self,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
    ) {
        // Each pass goes on after the value whose destructor has panicked.
        while let Err(panic) = contain(|| self.cancel(call, permits)) {
            discard(panic);
        }
    }

    #[inline(always)]
    fn poll_breaker<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
        attempt: Attempt,
        before: Reports,
    ) -> Polled<E> {
        let breaker = call.policy.breaker.as_ref().filter(|_| call.stages.has_breaker);
        if let Some(breaker) = breaker {
            let admitted = match &mut self.admitted {
                Some(admitted) => admitted,
                None => self.admitted.insert(breaker.admit(attempt, call.context)?),
            };
            admitted.assume_failure();
        }

        let place = call.policy.limits.outside(Kind::Timeout);
        let polled = match call.poll_admit(cx, permits, place) {
            None => self.poll_timeout(cx, call, attempt, before),
            Some(polled) => polled,
        };
        permits.after_poll(place, before, &polled);

        if let (Some(breaker), Some(admitted)) = (breaker, &mut self.admitted) {
            admitted.after_poll(before, &polled, || call.stages.reachable_deadline());
            if let Poll::Ready(result) = &polled {
                breaker.end(admitted, result, call.context);
                self.admitted = None;
            }
        }
        polled
    }

    #[inline(always)]
    fn poll_timeout<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        attempt: Attempt,
        before: Reports,
    ) -> Polled<E> {
        // With endpoints, even an only attempt is made again if it was never sent.
        let is_last = (attempt.is_only() && call.context.route.is_none())
            || (call.stages.retry.is_none() && call.stages.hedge.is_none());
        let polled = call.function.poll(cx, self.index, attempt, is_last);
        if polled.is_ready() {
            self.timeout = None;
            return polled;
        }

        let Some(limit) = call.stages.timeout else { return Poll::Pending };
        let timeout = self.timeout.get_or_insert_with(|| {
            let policy = call.policy;
            let began = start_time(&policy.rt);
            let limit =
                timeout_with_warning(&policy.rt, Some(limit), pending(), Some(&policy.warning));
            Timeout { began, limit: limit.since(began), progress: Progress::default() }
        });

        // A wait for the limiters outside the timeout has ended, so it leaves no trace here.
        timeout.progress.update(before);
        let elapsed = ready!(poll_elapsed(&mut timeout.limit, cx));
        let progress = timeout.progress;
        call.function.cancel(self.index);
        self.timeout = None;
        Poll::Ready(Err(call.timed_out(elapsed, progress)))
    }
}
