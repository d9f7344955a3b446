//! Limits that use the response: costs that are settled after the call, and pauses.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::error::AcquireError;
use super::limiter::Limiter;
use crate::config::{ConfigError, check};
use crate::log;
use crate::macros::debug_shows;

/// The maximum length of a limiter's pause: one hour. Longer pauses are capped.
pub const MAX_PAUSE: Duration = Duration::from_hours(1);

/// Rejects a maximum pause that is zero, or that a limiter would cap anyway.
pub(crate) fn check_pause(field: &'static str, max: Duration) -> Result<(), ConfigError> {
    let is_valid = !max.is_zero() && max <= MAX_PAUSE;
    check(is_valid, field, format!("{max:?}"), "more than zero and at most 1 hour")
}

/// Caps the end of a pause that starts `now`. Returns `None` if it has already passed.
pub(super) fn pause_end(until: Instant, now: Instant) -> Option<Instant> {
    (until > now).then(|| until.min(now.saturating_add(MAX_PAUSE)))
}

/// Logs a pause that starts `now`. Don't call it under a lock, since the subscriber is user code.
pub(super) fn log_pause(until: Instant, now: Instant) {
    if let Some(end) = pause_end(until, now) {
        log::limiter_paused(end - now);
    }
}

/// A limiter whose capacity refills over time, so that it can settle a call's cost afterwards and can be paused.
///
/// [`RateLimiter`](super::RateLimiter), [`WindowLimiter`](super::WindowLimiter) and `mtaio-redis`'s `SharedRateLimiter`
/// implement it. Policies and endpoints accept any implementation.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't settle costs or be paused",
    note = "use a `RateLimiter`, a `WindowLimiter` or a `SharedRateLimiter`"
)]
pub trait Metered: Limiter {
    /// Waits until a call with an estimated cost is admitted.
    ///
    /// # Errors
    ///
    /// The same as [`acquire_many`](Limiter::acquire_many).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the wait queue and refunds anything already granted.
    fn reserve(
        &self,
        estimate: u32,
    ) -> impl Future<Output = Result<Reservation, AcquireError>> + Send;

    /// Admits no calls for `delay`, up to [`MAX_PAUSE`]. This never shortens an earlier pause.
    fn pause_for(&self, delay: Duration);

    /// Like [`pause_for`](Self::pause_for), but keeps the capacity that is left, so that a short delay doesn't use up a
    /// daily quota. Endpoints call this when they are paused.
    ///
    /// Call `pause_for` here only if that keeps the capacity too. In a token bucket, it doesn't.
    fn suspend_for(&self, delay: Duration);
}

/// The estimated cost of a call, taken from a limiter until the real cost is known.
///
/// A reservation that is dropped before [`settle`](Self::settle) is charged its estimate, because a
/// call that is cancelled or times out may have cost as much. That includes an early return with `?`.
/// To refund a call that you didn't make, use `settle(0)`.
///
/// # Examples
///
/// ```
/// use mtaio::limit::{Rate, RateLimiter};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let tokens = RateLimiter::new(&rt, Rate::per_minute(1_000)?, 1_000)?;
/// let reservation = tokens.reserve(500).await?;
/// let used = 120; // From the response.
/// reservation.settle(used);
/// assert_eq!(tokens.stats().available, 880);
/// # Ok::<(), mtaio::Error>(())
/// # }).unwrap();
/// ```
///
/// A streamed reply that is charged only for what has arrived:
///
/// ```
/// use mtaio::limit::{Rate, RateLimiter};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let tokens = RateLimiter::new(&rt, Rate::per_minute(1_000)?, 1_000)?;
/// let mut reservation = tokens.try_reserve(500)?;
/// let mut used = 0;
/// for tokens_in_chunk in [30, 50] {
///     used += tokens_in_chunk;
///     reservation = reservation.on_failure(used);
/// }
///
/// drop(reservation); // The client has disconnected.
/// assert_eq!(tokens.stats().available, 920);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[must_use = "dropping a reservation charges its estimate: call `settle` with the real cost"]
pub struct Reservation {
    estimate: u32,
    /// The cost to settle on drop.
    cost: u32,
    settle: Option<Box<dyn FnOnce(u32) + Send + Sync>>,
}

impl Reservation {
    /// Creates a reservation for a custom [`Metered`] limiter, which has already admitted `estimate`. `settle` is
    /// called once with the real cost, and must refund or charge the difference.
    pub fn new(estimate: u32, settle: impl FnOnce(u32) + Send + Sync + 'static) -> Self {
        Self { estimate, cost: estimate, settle: Some(Box::new(settle)) }
    }

    /// Returns the reserved amount.
    pub const fn estimate(&self) -> u32 {
        self.estimate
    }

    /// Sets the cost that is settled if the reservation is dropped, such as the tokens that a streamed
    /// reply has used so far. Default: the estimate.
    pub const fn on_failure(mut self, cost: u32) -> Self {
        self.cost = cost;
        self
    }

    /// Replaces the estimate with the real cost, without waiting.
    ///
    /// A lower cost refunds the difference. A higher cost is charged in full, even if that puts the limiter into debt.
    /// Later calls then wait until the debt is paid off, so cap a cost that comes from an untrusted peer.
    pub fn settle(mut self, cost: u32) {
        self.cost = cost;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(settle) = self.settle.take() {
            settle(self.cost);
        }
    }
}

debug_shows! { [] Reservation[] { estimate: estimate } }
