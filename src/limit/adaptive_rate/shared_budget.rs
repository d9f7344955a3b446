use std::mem;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{Coop, DynRuntime, Instant, Runtime};

use crate::limit::concurrency::concurrency_limiter::ConcurrencyLimiter;
use crate::limit::core::Core;
use crate::limit::error::{AcquireError, TryAcquireError, limited};
use crate::limit::rate::bucket::{GRACE, TokenBucket};
use crate::limit::rate::rate::Rate;
use crate::limit::rate::rate_limiter::RateLimiter;
use crate::liveness::has_ended;
use crate::sync::{Signal, lock};
use crate::time::WaitLimit;

/// The time budget shared by all resources of an [`AdaptiveRateLimiter`](crate::limit::AdaptiveRateLimiter). A call to a
/// resource limited to 20 calls per second uses 50 ms of it.
pub(super) struct SharedBudget {
    /// A single wait queue for the callers of all resources. The first waiter holds the permit.
    /// Callers that don't have to wait never take it, because others would mistake them for waiters.
    turn: ConcurrencyLimiter,
    reserved: Mutex<Reserved>,
    rate_changes: Signal,
}

/// The time reserved by admitted calls. It is at most one burst of the last call's resource, so it
/// shrinks and grows with that resource's period.
struct Reserved {
    until: Instant,
    /// The last call's resource. This handle keeps it [in use](super::in_use), so that the reserved time follows its rate.
    resource: Option<Arc<Core<TokenBucket>>>,
    /// That resource's time per call.
    period: Duration,
}

impl SharedBudget {
    pub(super) fn new(rt: &DynRuntime) -> Self {
        let turn = ConcurrencyLimiter::with_heaviest(rt, 1, 1).admit_late_calls();
        let reserved = Reserved { until: Instant::ZERO, resource: None, period: Duration::ZERO };
        Self { turn, reserved: Mutex::new(reserved), rate_changes: Signal::new() }
    }

    /// Waits until the budget allows a call at the rate and burst of `resource`, which may change during the wait.
    pub(super) async fn acquire(
        &self,
        rt: &DynRuntime,
        resource: &RateLimiter,
    ) -> Result<(), AcquireError> {
        Coop::new().await;
        if self.try_acquire(rt, resource).is_ok() {
            return Ok(());
        }

        let _turn = self.turn.acquire().await?;
        let limit = WaitLimit::new(rt.now(), None);
        let mut has_waited = false;
        // Holding the turn stops later callers from using the budget in the meantime.
        loop {
            let seen = self.rate_changes.version();
            let Err(due) = self.take(rt, resource, has_waited) else { return Ok(()) };
            if limit.at.is_some_and(|at| at < due) {
                return Err(limit.elapsed(rt.now()).into());
            }
            if has_ended(rt) {
                return Err(AcquireError::RuntimeGone);
            }
            select(pin!(rt.sleep_until(due)), self.rate_changes.changed_since(seen)).await;
            has_waited = true;
        }
    }

    pub(super) fn try_acquire(
        &self,
        rt: &DynRuntime,
        resource: &RateLimiter,
    ) -> Result<(), TryAcquireError> {
        self.turn.check_idle()?;
        self.take(rt, resource, false).map_err(|due| limited(Some(due), rt.now()))
    }

    /// Applies the new rates of the `changed` resources to the reserved time and to the first waiter.
    pub(super) fn follow(&self, changed: &[RateLimiter], now: Instant) {
        let mut reserved = lock(&self.reserved);
        let last = reserved.resource.as_ref().map(Arc::as_ptr);
        if let Some(resource) = changed.iter().find(|one| Some(Arc::as_ptr(&one.core)) == last) {
            let (period, burst) = period_and_burst(resource);
            let left = (reserved.until - now).as_nanos().saturating_mul(period.as_nanos());
            let left = u64::try_from(left / reserved.period.as_nanos().max(1)).unwrap_or(u64::MAX);
            if left > 0 {
                reserved.until = now + Duration::from_nanos(left).min(period.saturating_mul(burst));
            }
            reserved.period = period;
        }
        drop(reserved);
        self.rate_changes.notify();
    }

    /// The number of waiters, including the one at the front of the queue, which holds `turn`.
    pub(super) fn waiting(&self) -> usize {
        let stats = self.turn.stats();
        stats.waiting + stats.in_use as usize
    }

    /// Reserves the time for one call, or returns when that will be possible.
    fn take(
        &self,
        rt: &DynRuntime,
        resource: &RateLimiter,
        has_waited: bool,
    ) -> Result<(), Instant> {
        let mut reserved = lock(&self.reserved);
        // Read the clock under the lock. With an older reading, another thread's call would look
        // like a reservation in the future.
        let now = rt.now();
        let (period, burst) = period_and_burst(resource);
        let due = reserved.until - period.saturating_mul(burst - 1);
        if due > now {
            return Err(due);
        }
        // Compensate for late timers, so that they don't waste any of the budget.
        let grace = if has_waited { GRACE } else { Duration::ZERO };
        let until = reserved.until.max(now - grace) + period;
        let resource = Some(Arc::clone(&resource.core));
        let before = mem::replace(&mut *reserved, Reserved { until, resource, period });
        // A resource owns a runtime, whose destructor is user code.
        drop(reserved);
        drop(before);
        Ok(())
    }
}

fn period_and_burst(resource: &RateLimiter) -> (Duration, u32) {
    let quota = resource.core.lock().semaphore.supply.quota;
    (Duration::from_nanos((quota.rate.period >> Rate::FRACTION) as u64), quota.burst)
}
