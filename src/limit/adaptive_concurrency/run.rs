//! Runs calls under an [`AdaptiveConcurrency`], which must not learn from their errors.
//!
//! These methods take precedence over those of [`LimiterExt`], which accept any output and so can't
//! recognize an error.

use self::sealed::Fallible;
use super::adaptive_concurrency::AdaptiveConcurrency;
use crate::callback::Callback;
use crate::limit::error::AcquireError;
use crate::limit::limiter::{LimitedRun, LimiterExt, Outcome, wrap_judged};

impl AdaptiveConcurrency {
    /// Waits for a permit, and then runs `future`, which must return a `Result`.
    ///
    /// The limiter learns from the latency of an `Ok`. It ignores an `Err`, since a service that
    /// fails quickly has no capacity to spare. To report an error or a timeout as an
    /// [overload](Outcome::Overload), or for any other output, use
    /// [`run_judged`](LimiterExt::run_judged).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::limit::{Adaptation, AdaptiveConcurrency};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let calls = AdaptiveConcurrency::new(&rt, Adaptation::new())?;
    /// let stock = calls.run(async { "3".parse::<u32>() }).await??;
    /// assert_eq!(stock, 3);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`AcquireError`] if the call was not admitted. In that case, `future` is never polled.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `future`, and leaves the wait queue or releases the permit.
    pub fn run<F>(&self, future: F) -> impl Future<Output = Result<F::Output, AcquireError>> + Send
    where
        F: Future<Output: Fallible + Send> + Send,
    {
        self.run_judged(Fallible::outcome, future)
    }

    /// Wraps `f` in a function that makes each call with [`run`](Self::run). See [`LimiterExt::wrap`].
    pub fn wrap<A, F>(
        &self,
        f: F,
    ) -> impl Fn(A) -> LimitedRun<F::Output>
    + AsyncFn(A) -> Result<F::Output, AcquireError>
    + Clone
    + use<A, F>
    where
        F: Callback<A, Output: Fallible + Send, Future: Send> + Send + 'static,
        A: Send + 'static,
    {
        wrap_judged(self.clone(), Fallible::outcome, f)
    }
}

#[allow(unnameable_types, reason = "it exists for its compiler error")]
mod sealed {
    use super::Outcome;

    /// A `Result`.
    #[diagnostic::on_unimplemented(
        message = "an adaptive limiter can't tell whether `{Self}` is a success",
        label = "expected a call that returns a `Result`",
        note = "return a `Result`, or write `run_judged(|_| Outcome::Success, future)`"
    )]
    pub trait Fallible {
        /// Returns what the limiter learns from this output.
        fn outcome(&self) -> Outcome;
    }

    #[diagnostic::do_not_recommend]
    impl<T, E> Fallible for Result<T, E> {
        fn outcome(&self) -> Outcome {
            if self.is_ok() { Outcome::Success } else { Outcome::Ignore }
        }
    }
}
