//! The executor's concurrency limit.
//!
//! The limiter reads a call's time limit from the current deadline, both while the call waits and
//! when it releases its permit. So the limit is the deadline only then, and no task inherits it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{Ambient, DynRuntime, Instant, Runtime};

use super::error::Rejection;
use crate::config::ConfigError;
use crate::limit::{AcquireError, AcquireOwnedPermit, ConcurrencyLimiter, OwnedPermit};
use crate::time::WaitLimit;

/// The permits of an executor and its clones.
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub struct Permits {
    rt: DynRuntime,
    count: usize,
    limiter: ConcurrencyLimiter,
}

/// How long a call waits for its permit.
#[derive(Clone, Copy)]
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub enum Patience {
    /// The wait ignores the inherited deadline, and can't fail.
    Endless,
    /// The whole call ends after this time, or at the inherited deadline.
    Within(Option<Duration>),
}

/// A call's place in the queue, if it had to wait. Dropping it leaves the queue.
pub(super) type Turn = Option<Box<Wait>>;

#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub struct Wait {
    permit: AcquireOwnedPermit,
    limit: Option<WaitLimit>,
}

/// A permit that is released on drop.
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub struct Permit {
    held: Option<OwnedPermit>,
    /// When the call runs out of time, if it has waited.
    deadline: Option<Instant>,
}

impl Permits {
    /// A `count` above `u32::MAX` behaves like `u32::MAX`.
    pub(super) fn new(rt: &DynRuntime, count: usize) -> Result<Arc<Self>, ConfigError> {
        let limiter = ConcurrencyLimiter::new(rt, u32::try_from(count).unwrap_or(u32::MAX))?;
        Ok(Arc::new(Self { rt: rt.clone(), count, limiter }))
    }

    /// Returns the total number of permits, including those in use.
    pub(super) const fn count(&self) -> usize {
        self.count
    }

    pub(super) fn poll_acquire(
        &self,
        turn: &mut Turn,
        patience: Patience,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Permit, Rejection>> {
        if turn.is_none()
            && let Ok(permit) = self.limiter.try_acquire_owned()
        {
            return Poll::Ready(Ok(Permit { held: Some(permit), deadline: None }));
        }

        let wait = turn.get_or_insert_with(|| self.begin_wait(patience));
        let limit = wait.limit;
        let deadline = limit.and_then(|limit| limit.at);
        let result = ready!(with_deadline(deadline, || Pin::new(&mut wait.permit).poll(cx)));
        *turn = None;

        Poll::Ready(match (result, limit) {
            (Ok(permit), _) => Ok(Permit { held: Some(permit), deadline }),
            (Err(AcquireError::Elapsed(_)), Some(limit)) => {
                Err(Rejection::Elapsed(limit.elapsed(self.rt.now())))
            }
            // The queue is unbounded and every weight is 1, so the wait has lost its timer.
            (Err(_), _) => Err(Rejection::RuntimeGone),
        })
    }

    fn begin_wait(&self, patience: Patience) -> Box<Wait> {
        let limit = match patience {
            Patience::Endless => None,
            Patience::Within(limit) => Some(WaitLimit::new(self.rt.now(), limit)),
        };

        // Inside a cache's load, even a call without a time limit could count as late.
        let permit = match limit.and_then(|limit| limit.at) {
            Some(_) => self.limiter.acquire_owned(),
            None => self.limiter.clone().admit_late_calls().acquire_owned(),
        };
        Box::new(Wait { permit, limit })
    }
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if self.deadline.is_some() {
            with_deadline(self.deadline, || self.held = None);
        }
    }
}

/// Calls `f` with this deadline in place of the current one.
fn with_deadline<T>(deadline: Option<Instant>, f: impl FnOnce() -> T) -> T {
    Ambient::current().without_deadline().with_deadline(deadline.unwrap_or(Instant::MAX)).enter(f)
}
