//! The hooks that apply to all kinds.

use std::sync::Arc;

use mtaio::callback::Callback;

use super::JobsBuilder;
use crate::{FinishedAttempt, PendingAttempt, PendingPush};

impl<C> JobsBuilder<C> {
    /// Calls `hook` before each push, so that it can add headers such as a trace context. See
    /// [`around_attempt`](Self::around_attempt) for an example.
    ///
    /// It runs in the task that awaits the push, after the kind and the caller have set their
    /// options. It covers bulk pushes, transactions, schedules and each kind's own
    /// [queue](crate::Jobs::queue), but not pushes from SQL. Several hooks run in order.
    #[doc(alias("middleware", "interceptor"))]
    pub fn before_push(
        mut self,
        hook: impl Fn(&mut PendingPush<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.common.before_push.push(Arc::new(hook));
        self
    }

    /// Wraps each call that the [workers](crate::Jobs::workers) make to a handler, for example in a
    /// span or the scope of a task-local. Of several hooks, the first is the outermost.
    ///
    /// The hook is part of the attempt: it runs in the `job` span and under the job's timeout, and
    /// its panic fails the attempt. Code after [`run`](PendingAttempt::run) is skipped if the handler
    /// panics or is dropped, as for a timeout or a durable sleep, so clean up with a guard.
    ///
    /// It wraps [`on_cancel`](Self::on_cancel) too, but not [`on_dead`](Self::on_dead) or a job that
    /// can't be decoded.
    ///
    /// # Examples
    ///
    /// A request's id appears in the logs of its jobs, and of the jobs that those push:
    ///
    /// ```
    /// use mtaio_jobs::JobsBuilder;
    /// use tracing::Instrument;
    ///
    /// tokio::task_local! {
    ///     static REQUEST: String;
    /// }
    ///
    /// fn traced<C>(jobs: JobsBuilder<C>) -> JobsBuilder<C> {
    ///     jobs.before_push(|push| {
    ///         if let Ok(request) = REQUEST.try_with(String::clone) {
    ///             push.set_header("request", request);
    ///         }
    ///     })
    ///     .around_attempt(async |attempt| {
    ///         let request = attempt.header("request").unwrap_or(attempt.id()).to_owned();
    ///         let span = tracing::info_span!("request", id = request);
    ///         REQUEST.scope(request, attempt.run()).instrument(span).await
    ///     })
    /// }
    /// ```
    #[doc(alias("middleware", "interceptor"))]
    pub fn around_attempt<F>(mut self, hook: F) -> Self
    where
        // `AsyncFn` lets the compiler infer the type of an async closure's parameter.
        F: AsyncFn(PendingAttempt) -> FinishedAttempt + Send + Sync + 'static,
        F: Callback<PendingAttempt, Output = FinishedAttempt, Future: Send + 'static>,
    {
        self.around_attempt
            .push(Arc::new(move |attempt| Box::pin(Callback::call(hook.clone(), attempt))));
        self
    }
}
