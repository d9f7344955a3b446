//! The stages inside a hedge: limiters, the breaker, more limiters, the adaptive rate and the
//! timeout.

use std::task::{Context, Poll, ready};

use mtaio_runtime::{Instant, Runtime};

use super::call::{Call, Polled, Timer, clear};
use crate::contain::{contain, discard};
use crate::limit::LearnedRate;
use crate::policy::attempt::Attempt;
use crate::policy::breaker::Admitted;
use crate::policy::error::PolicyError;
use crate::policy::limits::Permits;
use crate::policy::order::Kind;
use crate::policy::progress::{Progress, Reports};
use crate::time::start_time;

/// One call of the user's function, and the stages that guard it.
pub(super) struct Leg<'a> {
    /// The position among the legs of its attempt, from 0.
    index: usize,
    admitted: Option<Admitted<'a>>,
    /// When the adaptive rate admitted the call.
    sent: Option<Instant>,
    /// When the function first waited, if it has a timeout.
    began: Instant,
    /// The function's progress since then.
    progress: Progress,
    timer: Option<Timer<'a>>,
}

impl<'a> Leg<'a> {
    #[inline]
    pub(super) const fn new(index: usize) -> Self {
        Self {
            index,
            admitted: None,
            sent: None,
            began: Instant::ZERO,
            progress: Progress::NONE,
            timer: None,
        }
    }

    /// Returns when the timeout started, if it has.
    #[inline]
    pub(super) fn timed_since(&self) -> Option<Instant> {
        self.timer.as_ref().map(|_| self.began)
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
        let place = call.policy.limits.occupied(Kind::Breaker);
        let before = Reports::now();
        let polled = match call.poll_admit(cx, permits, place) {
            None => self.poll_breaker(cx, call, permits, attempt, before),
            Some(polled) => polled,
        };
        place.inspect(|place| permits.after_poll(place, before, &polled));
        polled
    }

    /// Drops the function's future, and leaves the stages from the inside out.
    pub(super) fn cancel<E>(&mut self, call: &mut Call<'a, '_, E>, permits: &mut Permits<'a>) {
        let limits = &call.policy.limits;
        call.function.cancel(self.index);
        self.timer = None;
        self.sent = None;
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
            if self.admitted.is_none() {
                self.admitted = Some(
                    breaker.admit(attempt, call.context).map_err(|open| Box::new(open.into()))?,
                );
            }
            self.admitted.iter_mut().for_each(Admitted::assume_failure);
        }

        let place = call.policy.limits.occupied(Kind::Timeout);
        let polled = match (call.poll_admit(cx, permits, place), &call.stages.adaptive_rate) {
            (None, None) => self.poll_timeout(cx, call, attempt, before),
            (None, Some(rate)) => self.poll_paced(cx, call, permits, attempt, before, rate),
            (Some(polled), _) => polled,
        };
        place.inspect(|place| permits.after_poll(place, before, &polled));

        if let (Some(breaker), Some(admitted)) = (breaker, &mut self.admitted) {
            admitted.after_poll(before, &polled, call.stages.reachable_deadline);
            if let Poll::Ready(result) = &polled {
                breaker.end(admitted, result.as_ref().err().map(|error| &**error), call.context);
                self.admitted = None;
            }
        }
        polled
    }

    /// Waits for the adaptive rate, makes the call, and reports its response to the rate.
    #[inline(never)]
    fn poll_paced<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
        attempt: Attempt,
        before: Reports,
        rate: &LearnedRate,
    ) -> Polled<E> {
        let sent = match self.sent {
            Some(sent) => sent,
            None => {
                ready!(permits.poll_pace(cx, rate)).map_err(|error| call.limited(error))?;
                *self.sent.insert(call.policy.rt.now())
            }
        };

        let result = ready!(self.poll_timeout(cx, call, attempt, before));
        self.sent = None;

        match result.as_ref().map_err(|error| &**error) {
            Ok(()) => rate.served(),
            Err(PolicyError::Failed(error)) => {
                if let Some(delay) = call.policy.throttled_for(error) {
                    rate.throttled(sent, delay);
                    self.admitted.iter_mut().for_each(Admitted::mark_throttled);
                } else if !call.policy.is_outage(error) {
                    // An error such as a 404 has used the quota too.
                    rate.served();
                }
            }
            Err(_) => {}
        }
        Poll::Ready(result)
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
            clear(&mut self.timer);
            return polled;
        }
        if call.stages.timeout.is_none() {
            return Poll::Pending;
        }

        if self.timer.is_none() {
            self.began = start_time(&call.policy.rt);
            self.progress = Progress::NONE;
        }
        // A wait for the limiters outside the timeout has ended, so it leaves no trace here.
        self.progress.update(before);
        let elapsed = ready!(call.poll_timer(cx, &mut self.timer, self.began, call.stages.timeout));

        call.function.cancel(self.index);
        self.timer = None;
        Poll::Ready(Err(call.timed_out(elapsed, self.progress)))
    }
}
