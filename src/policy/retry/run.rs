//! The future of a retry outside a policy.

use std::any::type_name;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use mtaio_runtime::Runtime;
use pin_project_lite::pin_project;

use super::Retry;
use super::attempts::{Attempts, Names};
use super::classify::Classify;
use crate::callback::Callback;
use crate::policy::attempt::Attempt;
use crate::policy::error::RetryError;
use crate::policy::handle::Handle;
use crate::policy::listener::Listener;
use crate::time::Pause;

pin_project! {
    /// The future returned by [`Retry::run`] and by wrapped functions.
    #[must_use = "futures do nothing unless polled"]
    pub struct RetryRun<'a, R: Runtime, F: Callback<Attempt>, C, L> {
        retry: Handle<'a, Retry<C, L>>,
        rt: Handle<'a, R>,
        f: F,
        first: Attempt,
        attempts: Option<Attempts>,
        #[pin]
        state: State<F::Future, R::Sleep>,
    }
}

pin_project! {
    #[project = Now]
    enum State<F, S> {
        Starting,
        Running { #[pin] future: F },
        Pausing { #[pin] pause: Pause<S> },
    }
}

impl<'a, R: Runtime, F: Callback<Attempt>, C, L> RetryRun<'a, R, F, C, L> {
    pub(super) const fn new(
        retry: Handle<'a, Retry<C, L>>,
        rt: Handle<'a, R>,
        f: F,
        is_only: bool,
    ) -> Self {
        let first = if is_only { Attempt::ONLY } else { Attempt::FIRST };
        Self { retry, rt, f, first, attempts: None, state: State::Starting }
    }
}

impl<R, F, C, L, T, E> Future for RetryRun<'_, R, F, C, L>
where
    R: Runtime,
    for<'any> F: Callback<Attempt, Output = Result<T, E>>,
    C: Classify<E>,
    L: Listener,
{
    type Output = Result<T, RetryError<E>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let retry = this.retry.get();
        let rt = this.rt.get();
        let attempts = this.attempts.get_or_insert_with(|| Attempts::begin(retry, *this.first));
        loop {
            let next = match this.state.as_mut().project() {
                Now::Starting => {
                    State::Running { future: this.f.clone().call(attempts.current().seen()) }
                }
                Now::Running { future } => match ready!(attempts.poll(future, cx, rt)) {
                    Ok(value) => return Poll::Ready(Ok(value)),
                    Err(error) => {
                        retry.warn_if_waiting_for_breaker();
                        let verdict = retry.classify.classify(&error);
                        let description = (type_name::<E>(), retry.classify.describe(&error));
                        let names = Names::default();
                        match attempts.pause(retry, rt, Ok(verdict), None, description, names) {
                            Ok(wait) => State::Pausing { pause: wait.pause(rt) },
                            Err(reason) => {
                                return Poll::Ready(Err(attempts.error(rt, reason, error, None)));
                            }
                        }
                    }
                },
                Now::Pausing { pause } => {
                    ready!(pause.poll(cx));
                    attempts.begin_next(retry);
                    State::Starting
                }
            };
            this.state.set(next);
        }
    }
}

/// A callback that gets the same argument in each attempt.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct WithArgument<F, A> {
    pub(super) f: F,
    pub(super) argument: A,
}

// Keeps this type out of the compiler's messages about callbacks.
#[diagnostic::do_not_recommend]
impl<F, A: Clone> Callback<Attempt> for WithArgument<F, A>
where
    for<'any> F: Callback<A>,
{
    type Output = F::Output;
    type Future = F::Future;

    fn call(self, _attempt: Attempt) -> F::Future {
        self.f.call(self.argument)
    }
}
