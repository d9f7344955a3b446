//! The stage that pauses a limiter when a service asks callers to wait.

use std::sync::Arc;
use std::time::Duration;

use super::builder::Builder;
use super::error::PolicyError;
use super::listener::Listener;
use super::plan::{Plan, StageKind};
use super::retry::{Classify, OnlyRetryable, Verdict};
use super::stage::{Around, Attempt, Next, Once, Stage, Stageable};
use super::stream::ErrorWatch;
use crate::limit::Metered;
use crate::macros::debug_shows;
use crate::sync::owns_all_handles;

impl<S, L: Listener + Clone> Builder<S, L> {
    /// Pauses `limiter` when an attempt fails with a [`retry_after`](crate::Retryable::retry_after), so that one 429
    /// response slows every caller. The pause lasts as long as the error asks, but at most `max`. An error
    /// midway through a [stream](super::Policy::run_stream) counts too.
    ///
    /// This stage doesn't wait for the limiter. Add it after the [`rate_limit`](Self::rate_limit) or
    /// [`cost_limit`](Self::cost_limit) that does.
    ///
    /// `max` can be up to an hour. **A pause counts toward the limiter's
    /// [`max_wait`](crate::limit::RateLimiter::max_wait)**, so keep `max` well below that.
    /// Otherwise, other calls fail immediately during a long pause, and their error has no
    /// `retry_after`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::limit::{Rate, RateLimiter};
    /// use mtaio::policy::Policy;
    /// use mtaio::{RetryAfter, Retryable};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let rate = RateLimiter::new(&rt, Rate::per_second(100)?, 10)?;
    /// let policy = Policy::builder(&rt)
    ///     .rate_limit(&rate)
    ///     .pause_on_retry_after(&rate, Duration::from_secs(60))
    ///     .build()?;
    ///
    /// let delay = Duration::from_secs(5);
    /// policy.run(async |_| Err::<(), _>(RetryAfter::new(delay, "status 429"))).await.unwrap_err();
    /// assert_eq!(rate.try_acquire().unwrap_err().retry_after(), Some(delay));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "429")]
    #[doc(alias = "Retry-After")]
    pub fn pause_on_retry_after<P: Metered + Clone>(
        self,
        limiter: &P,
        max: Duration,
    ) -> Builder<Around<S, PauseStage<P>>, L> {
        self.stage(PauseStage::new(limiter, max, OnlyRetryable))
    }

    /// Like [`pause_on_retry_after`](Self::pause_on_retry_after), but for errors that aren't
    /// [`Retryable`](crate::Retryable). The limiter is paused if `classify` returns [`Verdict::After`].
    ///
    /// `classify` sees an error midway through a [stream](super::Policy::run_stream) only if the policy is
    /// [boxed](super::Policy::boxed).
    pub fn pause_on_retry_after_with<P: Metered + Clone, E, F: Fn(&E) -> Verdict>(
        self,
        limiter: &P,
        max: Duration,
        classify: F,
    ) -> Builder<Around<S, PauseStage<P, F>>, L> {
        self.stage(PauseStage::new(limiter, max, classify))
    }
}

/// The stage added by [`Builder::pause_on_retry_after`].
#[derive(Clone)]
#[doc(hidden)]
pub struct PauseStage<P, C = OnlyRetryable> {
    limiter: P,
    max: Duration,
    classify: C,
    /// Gives a stream its own handle. The stage's bounds don't include `Clone`.
    clone_limiter: fn(&P) -> P,
    /// Each open stream holds a weak reference to this.
    streams: Arc<()>,
}

impl<P: Clone, C> PauseStage<P, C> {
    fn new(limiter: &P, max: Duration, classify: C) -> Self {
        let streams = Arc::default();
        Self { limiter: limiter.clone(), max, classify, clone_limiter: P::clone, streams }
    }
}

impl<P: Metered, C> PauseStage<P, C> {
    fn pause_if_requested<E>(&self, error: &E)
    where
        C: Classify<E>,
    {
        if let Verdict::After(delay) = self.classify.classify(error) {
            self.limiter.pause_for(delay.min(self.max));
        }
    }
}

impl<P: Metered, C: Send + Sync> Stageable for PauseStage<P, C> {
    type Calls = Once;

    fn describe(&self, plan: &mut Plan) {
        plan.add_stage(StageKind::PauseOnRetryAfter).time = Some(self.max);
        // An open stream may still pause the limiter, and its handle makes the limiter look shared.
        // If the stage has clones elsewhere, the limiter really is shared.
        let has_streams = Arc::weak_count(&self.streams) > 0 && owns_all_handles(&self.streams);
        plan.keep_if(self.limiter.is_recovering() || has_streams);
    }
}

impl<T, E, P: Metered, C: Classify<E> + Send + Sync> Stage<T, E> for PauseStage<P, C> {
    async fn call<N: Next<T, E>>(&self, attempt: Attempt, next: N) -> Result<T, PolicyError<E>> {
        next.call(attempt).await.inspect_err(|error| {
            if let Some(error) = error.failed() {
                self.pause_if_requested(error);
            }
        })
    }

    fn watch_stream(&self, watch: &mut ErrorWatch<E>) {
        let limiter = (self.clone_limiter)(&self.limiter);
        watch.add_pause(&self.classify, pauser(limiter, self.max, &self.streams));
    }

    fn stream_failed(&self, error: &E) {
        self.pause_if_requested(error);
    }
}

/// A closure inside the stage would have its type parameters, which need not be `'static`.
fn pauser<P: Metered>(
    limiter: P,
    max: Duration,
    streams: &Arc<()>,
) -> impl Fn(Duration) + Send + use<P> {
    let counted = Arc::downgrade(streams);
    move |delay| {
        let _counted = &counted;
        limiter.pause_for(delay.min(max));
    }
}

debug_shows! { [P: std::fmt::Debug, C] PauseStage[P, C] { limiter: limiter, max: max } }
