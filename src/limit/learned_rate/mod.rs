//! The limiter behind a policy's `adaptive_rate`: a token bucket with a burst of 1, whose rate
//! follows `rules.rs`.

mod rules;

use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use self::rules::Rules;
use super::core::Core;
use super::error::AcquireError;
use super::metered::log_pause;
use super::rate::bucket::{Quota, TokenBucket};
use super::rate::rate::Rate;
use super::wait::{Acquire, Admit, Patience};
use crate::log::Muted;
use crate::macros::debug_shows;
use crate::sync::Supply;

/// The bucket ignores a change of the rate by less than this share. Each change forfeits the tokens
/// that a late timer hasn't handed out yet, so a change per call would lower a high rate.
const MIN_CHANGE: f64 = 0.001;

/// Paces calls at a rate that it learns from their responses. Clones share it.
#[derive(Clone)]
pub(crate) struct LearnedRate(Arc<Core<Pace>>);

impl LearnedRate {
    pub(crate) fn new(rt: &DynRuntime) -> Self {
        Self(Core::new(rt.clone(), Pace { rules: Rules::new(), bucket: None }))
    }

    /// Admits a call if that needs no wait.
    pub(crate) fn try_acquire(&self) -> bool {
        self.0.try_acquire(1).is_ok()
    }

    pub(crate) fn acquire(&self) -> impl Future<Output = Result<(), AcquireError>> + Send + use<> {
        // The limiter's warning would recommend a `max_wait`, which nobody can set here.
        Muted::when(true, Acquire::new(Arc::clone(&self.0), 1, Patience::ENDLESS))
    }

    /// Records that the service has served a call.
    pub(crate) fn served(&self) {
        self.0.update(|state, now| {
            let pace = &mut state.semaphore.supply;
            pace.rules.served(seconds(now));
            pace.follow_rules(now);
        });
    }

    /// Records that the service has throttled a call that was `sent` then.
    pub(crate) fn throttled(&self, sent: Instant, retry_after: Duration) {
        let pause = self.0.update(|state, now| {
            let pace = &mut state.semaphore.supply;
            let pause =
                pace.rules.throttled(seconds(sent), seconds(now), retry_after.as_secs_f64());
            pace.follow_rules(now);

            let until = now.saturating_add(Duration::from_secs_f64(pause?));
            pace.bucket.as_mut()?.pause(until, now);
            Some((until, now))
        });

        if let Some((until, now)) = pause {
            log_pause(until, now);
        }
    }

    /// Returns the current rate, or `None` if there is no limit yet.
    pub(crate) fn rate(&self) -> Option<Rate> {
        self.0.lock().semaphore.supply.bucket.as_ref().map(|bucket| bucket.quota.rate)
    }

    /// Returns whether the next call would have to wait.
    pub(crate) fn is_recovering(&self) -> bool {
        let now = self.0.rt.now();
        let semaphore = &self.0.lock().semaphore;
        let bucket = semaphore.supply.bucket.as_ref();
        semaphore.waiting() > 0 || bucket.is_some_and(|bucket| !bucket.is_fresh(now))
    }
}

debug_shows! { [] LearnedRate[] { rate: rate() } }

/// The rules and their bucket, under one lock.
struct Pace {
    rules: Rules,
    /// `None` until the rules limit the rate.
    bucket: Option<TokenBucket>,
}

impl Pace {
    fn follow_rules(&mut self, now: Instant) {
        let Some(hertz) = self.rules.rate() else { return };
        let current = self.bucket.as_ref().map(|bucket| bucket.quota.rate.to_hertz());
        if current.is_some_and(|current| (hertz - current).abs() < MIN_CHANGE * current) {
            return;
        }

        if let Ok(rate) = Rate::hertz(hertz) {
            let quota = Quota::unchecked(rate, 1);
            self.bucket.get_or_insert(TokenBucket::new(quota)).set(quota, now);
        }
    }
}

impl Supply for Pace {
    type Grant = ();

    const COMES_WITH_TIME: bool = true;

    fn heaviest(&self) -> u32 {
        1
    }

    fn take(&mut self, weight: u32, now: Instant, has_waited: bool) -> Option<()> {
        if let Some(bucket) = &mut self.bucket {
            bucket.take(weight, now, has_waited)?;
        }
        self.rules.sent(seconds(now));
        Some(())
    }

    fn give_back(&mut self, (): (), weight: u32) {
        if let Some(bucket) = &mut self.bucket {
            bucket.give_back((), weight);
        }
    }

    fn due(&mut self, weight: u64, now: Instant) -> Option<Instant> {
        // A long queue then moves much faster than the current rate suggests, so its length must
        // not reject a caller that has a deadline.
        let weight = if self.rules.is_doubling(seconds(now)) { 1 } else { weight };
        self.bucket.as_mut().map_or(Some(now), |bucket| bucket.due(weight, now))
    }
}

impl<C> Admit<C> for Pace {
    type Permit = ();

    fn admit(_core: C, (): (), _weight: u32) {}

    fn describe(&self) -> String {
        format!("an adaptive rate of {:.1}/s", self.rules.rate().unwrap_or(f64::INFINITY))
    }
}

fn seconds(instant: Instant) -> f64 {
    Duration::from_nanos(instant.as_nanos()).as_secs_f64()
}
