//! The context that all stages of one call share.

use std::future::{Pending, pending};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use crate::limit::AcquireError;
use crate::policy::attempt::Attempt;
use crate::policy::context::CallContext;
use crate::policy::cost::CallCost;
use crate::policy::error::PolicyError;
use crate::policy::limits::{Admission, Permits, Place};
use crate::policy::listener::{PolicyEvent, notify};
use crate::policy::progress::Progress;
use crate::policy::stages::{Shared, Stages};
use crate::time::{Elapsed, Timeout, timeout_with_warning};

/// The result of polling a stage. The value of a successful call stays with its [`Function`], and an
/// error is boxed, so that the stages pass this on in registers.
pub(super) type Polled<E> = Poll<Result<(), Box<PolicyError<E>>>>;

/// The user's function and its running futures, one for each leg.
pub(super) trait Function<E> {
    /// Polls the future of `leg`, after calling the function if there is none. If `is_last` is set,
    /// the function won't be called again.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        leg: usize,
        attempt: Attempt,
        is_last: bool,
    ) -> Polled<E>;

    /// Drops the future of `leg`, if there is one.
    fn cancel(&mut self, leg: usize);
}

/// A call's policy, its context and its function, during one poll.
pub(super) struct Call<'a, 'p, E> {
    pub(super) policy: &'a Shared<E>,
    pub(super) stages: &'p Stages,
    pub(super) context: &'a CallContext<'a>,
    pub(super) cost: Option<&'a CallCost>,
    pub(super) function: &'p mut dyn Function<E>,
    /// Whether the deadline that the inner stages inherit is the policy's, and not the caller's.
    pub(super) is_deadline_own: bool,
}

impl<'a, E> Call<'a, '_, E> {
    /// Passes the limiters of `place`. Returns the result of this poll unless they have all admitted
    /// the call.
    #[inline(always)]
    pub(super) fn poll_admit(
        &self,
        cx: &mut Context<'_>,
        permits: &mut Permits<'a>,
        place: Option<&'a Place<E>>,
    ) -> Option<Polled<E>> {
        let place = place.filter(|place| permits.must_enter(place))?;
        match self.poll_enter(cx, permits, place) {
            Poll::Ready(Ok(())) => None,
            polled => Some(polled),
        }
    }

    #[inline(never)]
    fn poll_enter(
        &self,
        cx: &mut Context<'_>,
        permits: &mut Permits<'a>,
        place: &'a Place<E>,
    ) -> Polled<E> {
        let Self { policy, context, cost, .. } = *self;
        let admission = Admission { limits: &policy.limits, cost, handover: context.handover };
        permits.poll_enter(cx, place, &admission).map_err(|error| self.limited(error))
    }

    /// Reports that a limiter has rejected the call, and returns its error.
    #[cold]
    pub(super) fn limited(&self, error: AcquireError) -> Box<PolicyError<E>> {
        self.report(PolicyEvent::Limited);
        Box::new(PolicyError::Limited(error))
    }

    /// Waits until `limit` after `began`, or until the current deadline if that is earlier.
    #[inline(never)]
    pub(super) fn poll_timer(
        &self,
        cx: &mut Context<'_>,
        timer: &mut Option<Timer<'a>>,
        began: Instant,
        limit: Option<Duration>,
    ) -> Poll<Elapsed> {
        let Shared { rt, warning, .. } = self.policy;
        let timer = match timer {
            Some(timer) => timer,
            None => {
                timer.insert(timeout_with_warning(rt, limit, pending(), Some(warning)).since(began))
            }
        };
        ready!(Pin::new(timer).poll(cx)).err().map_or(Poll::Pending, Poll::Ready)
    }

    /// Reports a timeout or a missed deadline, unless that is the caller's, and returns its error.
    #[cold]
    pub(super) fn timed_out(&self, elapsed: Elapsed, progress: Progress) -> Box<PolicyError<E>> {
        if self.is_deadline_own || !elapsed.is_inherited() {
            self.report(PolicyEvent::TimedOut { limit: elapsed.limit() });
        }
        // A call that never ran can be retried even if it isn't idempotent.
        Box::new(PolicyError::Elapsed(elapsed.in_queue(progress.has_waited && !progress.is_made)))
    }

    #[cold]
    fn report(&self, event: PolicyEvent) {
        notify(Some(&self.policy.warning.policy), &self.policy.listeners, || event);
    }
}

pub(super) type Sleep = <DynRuntime as Runtime>::Sleep;

/// A timeout around nothing, which a stage polls after the stages inside it.
pub(super) type Timer<'a> = Timeout<'a, Pending<()>, DynRuntime>;

/// Empties `slot`. Unlike an assignment, this calls no destructor if it is already empty.
#[inline(always)]
pub(super) fn clear<T>(slot: &mut Option<T>) {
    if slot.is_some() {
        *slot = None;
    }
}
