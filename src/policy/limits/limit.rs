//! A limiter stage with a weight or with feedback.

use crate::limit::{Limiter, Outcome};
use crate::macros::debug_shows;

/// A limiter as a stage of a policy, with a weight or with feedback for an adaptive limiter. For
/// [`Builder::limit`](crate::policy::Builder::limit).
///
/// The stage reports to the limiter how each call ended:
///
/// | the call | the limiter gets |
/// | --- | --- |
/// | succeeded | [`Outcome::Success`] |
/// | exceeded a timeout of an inner stage | [`Outcome::Overload`] |
/// | failed | [`Outcome::Ignore`], or the result of the [`learning`](Self::learning) function |
/// | succeeded, timed out or was cut off after a wait for an inner limiter | [`Outcome::Ignore`], since its time includes the wait |
/// | was cut off by the deadline | [`Outcome::Ignore`] or a dropped permit, and it can see that the deadline has passed |
/// | was rejected by inner stages in all attempts | a refund |
/// | returned a [stream](crate::policy::Policy::run_stream) | [`Outcome::Ignore`] at its end, or [`Outcome::Overload`] after an idle timeout |
///
/// An [`AdaptiveConcurrency`](crate::limit::AdaptiveConcurrency) also learns a stream's time to its first item.
///
/// # Examples
///
/// ```
/// use mtaio::limit::{ConcurrencyLimiter, Outcome};
/// use mtaio::policy::{Limit, Policy};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let limiter = ConcurrencyLimiter::new(&rt, 8)?;
/// let limit = Limit::new(&limiter).weight(2).learning(|status: &u16| match status {
///     429 | 503 => Outcome::Overload,
///     _ => Outcome::Ignore,
/// });
/// let policy = Policy::builder(&rt).limit(limit).build()?;
/// # assert_eq!(policy.run(async |_| Ok::<_, u16>(200)).await, Ok(200));
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias = "bulkhead")]
#[doc(alias = "load shedding")]
#[derive(Clone)]
#[must_use = "a limit does nothing by itself: pass it to a policy"]
pub struct Limit<P, K = ()> {
    pub(super) limiter: P,
    pub(super) weight: u32,
    pub(super) judge: K,
}

impl<P: Limiter + Clone> Limit<P> {
    /// Creates a stage that acquires a weight of 1 from `limiter` for each call.
    pub fn new(limiter: &P) -> Self {
        Self { limiter: limiter.clone(), weight: 1, judge: () }
    }
}

impl<P, K> Limit<P, K> {
    /// Sets the weight of a call, for a limiter that counts memory or connections. Default: 1.
    pub const fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Sets a function that maps a call's error to feedback for an adaptive limiter. Default: errors are ignored.
    pub fn learning<E, F: Fn(&E) -> Outcome>(self, judge: F) -> Limit<P, F> {
        Limit { limiter: self.limiter, weight: self.weight, judge }
    }
}

/// Maps an error to feedback for a limiter. It is implemented for closures of the form `|error: &E| -> Outcome`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't decide what a limiter learns from `{E}`",
    label = "does not take `{E}`",
    note = "write `|error: &{E}| -> Outcome`"
)]
pub trait Judge<E> {
    /// Returns the outcome to report to the limiter for `error`.
    fn judge(&self, error: &E) -> Outcome;
}

impl<E> Judge<E> for () {
    fn judge(&self, _: &E) -> Outcome {
        Outcome::Ignore
    }
}

impl<E, F: Fn(&E) -> Outcome> Judge<E> for F {
    fn judge(&self, error: &E) -> Outcome {
        self(error)
    }
}

debug_shows! { [P: std::fmt::Debug, K] Limit[P, K] { limiter: limiter, weight: weight } }
