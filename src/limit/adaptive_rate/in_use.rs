//! Lists the resources that must follow a shared budget's load immediately.
//!
//! With one budget, a single report can halve the rates of all resources. Most of them are idle, and
//! nothing can observe an idle resource's rate until it is looked up again. So a report only updates
//! the resources on this list, and a lookup puts its resource back on it.

use std::sync::Arc;

use mtaio_runtime::Instant;

use crate::limit::rate::bucket::Quota;
use crate::limit::rate::rate::Rate;
use crate::limit::rate::rate_limiter::RateLimiter;
use crate::sync::Numbered;

/// The handles that an idle resource has: one in the limiter's map, and one on this list.
const OWN_HANDLES: usize = 2;

pub(super) struct InUse {
    /// Each resource's limiter, and its rate before a high load halves it.
    listed: Numbered<(RateLimiter, Rate)>,
    /// When the rates of all resources last changed.
    changed_at: Instant,
}

impl InUse {
    pub(super) const fn new() -> Self {
        Self { listed: Numbered::new(), changed_at: Instant::ZERO }
    }

    /// Lists a resource that has been idle, gives it the `quota` that it missed, and returns its number.
    pub(super) fn add(&mut self, limiter: &RateLimiter, rate: Rate, quota: Quota) -> u64 {
        limiter.core.lock().semaphore.supply.set(quota, self.changed_at);
        self.listed.insert((limiter.clone(), rate))
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.listed.get(number).is_some()
    }

    pub(super) fn set_rate(&mut self, number: u64, rate: Rate) {
        if let Some((_, listed)) = self.listed.get_mut(number) {
            *listed = rate;
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.listed.remove(number);
    }

    /// Takes the idle resources off the list, gives each of the others its `quota`, and returns those.
    pub(super) fn update(
        &mut self,
        quota: impl Fn(Rate) -> Quota,
        now: Instant,
    ) -> Vec<RateLimiter> {
        self.changed_at = now;

        let mut idle = Vec::new();
        let mut changed = Vec::new();
        for (number, (limiter, rate)) in self.listed.iter() {
            let is_held = Arc::strong_count(&limiter.core) > OWN_HANDLES;
            let bucket = &mut limiter.core.lock().semaphore.supply;
            // A bucket that isn't full refills at its rate, even if nobody holds it.
            if is_held || !bucket.is_fresh(now) {
                bucket.set(quota(*rate), now);
                changed.push(limiter.clone());
            } else {
                idle.push(number);
            }
        }

        idle.into_iter().for_each(|number| self.remove(number));
        changed
    }
}
