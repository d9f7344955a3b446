//! Limiters and permits of any type. The common ones are enum variants, so they need no allocation.

use std::any::Any;
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::limit::{
    AcquireError, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, Metered, Outcome, RateLimiter,
};
use crate::policy::cost::{CallCost, Reserved};
use crate::policy::holds::{Ending, Handover, Hold, LastingPermit};
use crate::policy::progress::Queued;

/// A wait for a limiter. It is boxed, so that calls that needn't wait don't pay for its size.
pub(super) type Wait<'a> = BoxFuture<'a, Result<Permit<'a>, AcquireError>>;

pub(super) enum AnyLimiter {
    Concurrency(ConcurrencyLimiter),
    Rate(RateLimiter),
    Adaptive(AdaptiveConcurrency),
    Boxed(Box<dyn DynLimiter>),
}

impl AnyLimiter {
    pub(super) fn new<P: Limiter + Clone>(limiter: P) -> Self {
        let any: &dyn Any = &limiter;
        any.downcast_ref()
            .cloned()
            .map(Self::Concurrency)
            .or_else(|| any.downcast_ref().cloned().map(Self::Rate))
            .or_else(|| any.downcast_ref().cloned().map(Self::Adaptive))
            .unwrap_or_else(|| Self::Boxed(Box::new(limiter)))
    }

    /// Passes a permit to `hold` and returns `true`, if there is capacity. Returning the permit
    /// would copy the largest variant.
    #[inline(always)]
    pub(super) fn try_acquire<'a>(&'a self, weight: u32, hold: impl FnOnce(Permit<'a>)) -> bool {
        match self {
            Self::Concurrency(limiter) => {
                PermitOf::new(limiter, weight).map(Permit::Concurrency).map(hold)
            }
            Self::Rate(limiter) => PermitOf::new(limiter, weight).map(Permit::Rate).map(hold),
            Self::Adaptive(limiter) => {
                PermitOf::new(limiter, weight).map(Permit::Adaptive).map(hold)
            }
            Self::Boxed(limiter) => limiter.try_admit(weight).map(hold),
        }
        .is_some()
    }

    pub(super) fn as_dyn(&self) -> &dyn DynLimiter {
        match self {
            Self::Concurrency(limiter) => limiter,
            Self::Rate(limiter) => limiter,
            Self::Adaptive(limiter) => limiter,
            Self::Boxed(limiter) => &**limiter,
        }
    }
}

/// A [`Limiter`] whose permits are boxed.
pub(super) trait DynLimiter: Send + Sync {
    fn try_admit(&self, weight: u32) -> Option<Permit<'_>>;

    fn admit(&self, weight: u32) -> Wait<'_>;

    /// Waits for a permit that can outlive its attempt. Returns `None` if holding one has no effect.
    /// The permit keeps `counted` for as long as its stream is open.
    fn admit_stream<'a>(
        &self,
        weight: u32,
        handover: &'a Handover,
        counted: Weak<()>,
    ) -> Option<Wait<'a>>;

    fn must_be_kept(&self) -> bool;
}

impl<P: Limiter + Clone> DynLimiter for P {
    fn try_admit(&self, weight: u32) -> Option<Permit<'_>> {
        PermitOf::new(self, weight).map(|permit| Permit::Boxed(Box::new(permit)))
    }

    fn admit(&self, weight: u32) -> Wait<'_> {
        Box::pin(async move {
            let permit = Queued::new(self.acquire_many(weight)).await?;
            Ok(Permit::Boxed(Box::new(PermitOf { limiter: self, permit })))
        })
    }

    fn admit_stream<'a>(
        &self,
        weight: u32,
        handover: &'a Handover,
        counted: Weak<()>,
    ) -> Option<Wait<'a>> {
        let limiter = LastingPermit::is_needed::<P>().then(|| self.clone())?;
        Some(Box::pin(async move {
            let permit = Queued::new(LastingPermit::acquire(limiter, weight)).await?;
            let open = OpenStream { permit, _counted: counted };
            Ok(Permit::Boxed(Box::new(StreamPermit { open, handover })))
        }))
    }

    fn must_be_kept(&self) -> bool {
        self.is_recovering()
    }
}

/// A [`Metered`] limiter of any type.
pub(super) trait DynMetered: DynLimiter {
    fn reserve_cost(&self, cost: CallCost) -> Wait<'_>;

    fn pause(&self, delay: Duration);
}

impl<P: Metered + Clone> DynMetered for P {
    fn reserve_cost(&self, cost: CallCost) -> Wait<'_> {
        Box::pin(async move {
            let reservation = Queued::new(self.reserve(cost.estimate)).await?;
            Ok(Permit::Cost(Reserved::new(reservation, cost)))
        })
    }

    fn pause(&self, delay: Duration) {
        self.pause_for(delay);
    }
}

/// The permit that a call holds while it is inside one stage.
pub(super) enum Permit<'a> {
    Concurrency(PermitOf<'a, ConcurrencyLimiter>),
    Rate(PermitOf<'a, RateLimiter>),
    Adaptive(PermitOf<'a, AdaptiveConcurrency>),
    Boxed(Box<dyn DynPermit + 'a>),
    Cost(Reserved),
    /// A stage that only pauses its limiter admits every call.
    None,
}

/// How a call leaves a limiter.
#[derive(Clone, Copy)]
pub(super) enum Exit {
    Success(Outcome),
    Failure(Outcome),
    /// The service was never called, so the call gets this weight back.
    Refund(u32),
    Cancelled,
}

impl Permit<'_> {
    /// Releases the permit of a limiter. Unless `is_timed` is set, the limiter doesn't learn from
    /// how long it was held.
    #[inline(always)]
    pub(super) fn release(self, exit: Exit, is_timed: bool) {
        match self {
            Self::Concurrency(permit) => permit.release(exit, is_timed),
            Self::Rate(permit) => permit.release(exit, is_timed),
            Self::Adaptive(permit) => permit.release(exit, is_timed),
            Self::Boxed(permit) => permit.release_boxed(exit, is_timed),
            Self::Cost(_) | Self::None => {}
        }
    }
}

pub(super) trait DynPermit: Send {
    fn release_boxed(self: Box<Self>, exit: Exit, is_timed: bool);
}

/// A permit, with the limiter that takes it back.
pub(super) struct PermitOf<'a, P: Limiter> {
    limiter: &'a P,
    permit: P::Permit<'a>,
}

impl<'a, P: Limiter> PermitOf<'a, P> {
    #[inline]
    fn new(limiter: &'a P, weight: u32) -> Option<Self> {
        limiter.try_acquire_many(weight).ok().map(|permit| Self { limiter, permit })
    }

    #[inline]
    fn release(self, exit: Exit, is_timed: bool) {
        let Self { limiter, permit } = self;
        if !is_timed {
            limiter.stop_timing(&permit);
        }

        match exit {
            Exit::Success(outcome) | Exit::Failure(outcome) => limiter.complete(permit, outcome),
            Exit::Refund(weight) => limiter.refund(permit, weight),
            Exit::Cancelled => drop(permit),
        }
    }
}

impl<P: Limiter> DynPermit for PermitOf<'_, P> {
    fn release_boxed(self: Box<Self>, exit: Exit, is_timed: bool) {
        self.release(exit, is_timed);
    }
}

/// A permit that outlives its attempt, if that succeeds.
struct StreamPermit<'a> {
    open: OpenStream,
    handover: &'a Handover,
}

impl DynPermit for StreamPermit<'_> {
    fn release_boxed(self: Box<Self>, exit: Exit, is_timed: bool) {
        let Self { mut open, handover } = *self;
        if !is_timed {
            open.permit.stop_timing();
        }

        match exit {
            Exit::Success(outcome) => {
                if outcome == Outcome::Success {
                    open.permit.sample();
                }
                handover.hold(open);
            }
            Exit::Failure(outcome) => open.permit.complete(outcome),
            Exit::Refund(_) => open.permit.refund(),
            Exit::Cancelled => drop(open),
        }
    }
}

/// The permit of an open stream.
struct OpenStream {
    permit: LastingPermit,
    _counted: Weak<()>,
}

impl Hold for OpenStream {
    fn end(self: Box<Self>, ending: Ending) {
        self.permit.finish(ending);
    }
}
