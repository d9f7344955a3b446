//! The future of a call under a policy.
//!
//! Users compile it for each call site, so it only stores the function and its futures. [`Machine`]
//! does the rest, and is compiled once for each error type.

use std::mem::{self, ManuallyDrop};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mtaio_runtime::Coop;
use pin_project_lite::pin_project;

use super::call::{Call, Function, Polled};
use super::outer::Stack;
use crate::log::Span;
use crate::policy::attempt::Attempt;
use crate::policy::context::CallContext;
use crate::policy::cost::CallCost;
use crate::policy::error::{GaveUp, PolicyError};
use crate::policy::listener::{Listener, PolicyEvent, deliver};
use crate::policy::progress;
use crate::policy::retry::Verdict;
use crate::policy::stages::{Shared, Stages};

pin_project! {
    /// Runs `start`'s futures under a policy.
    #[must_use = "futures do nothing unless polled"]
    pub(in crate::policy) struct Run<'a, F, C, E> {
        // `None` once it won't be called again.
        start: Option<F>,
        // The future of the first leg.
        #[pin]
        first: Option<C>,
        // The futures of a hedge's other legs.
        others: Others<C>,
        machine: Machine<'a, E>,
    }

    impl<F, C, E> PinnedDrop for Run<'_, F, C, E> {
        #[inline]
        fn drop(this: Pin<&mut Self>) {
            let this = this.project();
            if this.machine.phase == Phase::Running {
                this.machine.cancel(&mut Futures { first: this.first, others: this.others });
            }
        }
    }
}

// A call can be passed to `catch_unwind`, since a panic makes it leave all stages.
impl<F, C, E> UnwindSafe for Run<'_, F, C, E> {}
impl<F, C, E> RefUnwindSafe for Run<'_, F, C, E> {}

impl<'a, F, C, E> Run<'a, F, C, E> {
    #[inline]
    pub(in crate::policy) fn new(
        policy: &'a Shared<E>,
        cost: Option<&'a CallCost>,
        context: &'a CallContext<'a>,
        first: Attempt,
        start: F,
    ) -> Self
    where
        F: FnOnce(Attempt) -> C,
    {
        // Created first, so that the compiler can build the rest in place.
        let span = Span::policy();
        Self {
            start: Some(start),
            first: None,
            others: None,
            machine: Machine {
                policy,
                cost,
                context,
                changed: None,
                phase: Phase::New,
                is_reported: false,
                coop: Coop::new(),
                stack: ManuallyDrop::new(Stack::new(first)),
                span,
            },
        }
    }
}

impl<F, C, T, E> Future for Run<'_, F, C, E>
where
    F: FnOnce(Attempt) -> C + Clone,
    C: Future<Output = Result<T, PolicyError<E>>>,
{
    type Output = C::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = self.project();
        let futures = Futures { first: this.first, others: this.others };
        let mut function = UserFunction { start: this.start, futures, value: None };

        let result = ready!(this.machine.poll(cx, &mut function));
        *function.start = None;
        result.map_err(|error| *error)?;
        Poll::Ready(Ok(function.value.unwrap_or_else(|| unreachable!("a leg has succeeded"))))
    }
}

/// A list of at most 99 futures. Unlike a `Vec`, it costs one word and one check while it is empty.
type Others<C> = Option<Box<Other<C>>>;

struct Other<C> {
    future: Pin<Box<Option<C>>>,
    next: Others<C>,
}

/// The futures of a call's legs.
struct Futures<'p, C> {
    first: Pin<&'p mut Option<C>>,
    others: &'p mut Others<C>,
}

impl<C> Futures<'_, C> {
    #[inline]
    fn of(&mut self, leg: usize) -> Pin<&mut Option<C>> {
        match leg.checked_sub(1) {
            None => self.first.as_mut(),
            Some(other) => Self::other(self.others, other),
        }
    }

    #[cold]
    fn other(mut others: &mut Others<C>, index: usize) -> Pin<&mut Option<C>> {
        let new = || Box::new(Other { future: Box::pin(None), next: None });
        for _ in 0..index {
            others = &mut others.get_or_insert_with(new).next;
        }
        others.get_or_insert_with(new).future.as_mut()
    }
}

/// A call that is being dropped has only its futures left.
impl<C, E> Function<E> for Futures<'_, C> {
    fn poll(&mut self, _: &mut Context<'_>, _: usize, _: Attempt, _: bool) -> Polled<E> {
        Poll::Pending
    }

    fn cancel(&mut self, leg: usize) {
        self.of(leg).set(None);
    }
}

struct UserFunction<'p, F, C, T> {
    start: &'p mut Option<F>,
    futures: Futures<'p, C>,
    /// The value of the leg that has succeeded.
    value: Option<T>,
}

impl<F, C, T, E> Function<E> for UserFunction<'_, F, C, T>
where
    F: FnOnce(Attempt) -> C + Clone,
    C: Future<Output = Result<T, PolicyError<E>>>,
{
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        leg: usize,
        attempt: Attempt,
        is_last: bool,
    ) -> Polled<E> {
        let mut future = self.futures.of(leg);
        if future.is_none() {
            let start = if is_last { self.start.take() } else { self.start.clone() };
            let Some(start) = start else {
                unreachable!("the last attempt was followed by another")
            };
            future.set(Some(start(attempt.seen())));
        }

        let result = ready!(future.as_mut().as_pin_mut().map_or(Poll::Pending, |it| it.poll(cx)));
        future.set(None);
        Poll::Ready(result.map(|value| self.value = Some(value)).map_err(Box::new))
    }

    fn cancel(&mut self, leg: usize) {
        self.futures.of(leg).set(None);
    }
}

/// Begins and ends a call, and polls its stages in between.
struct Machine<'a, E> {
    policy: &'a Shared<E>,
    cost: Option<&'a CallCost>,
    context: &'a CallContext<'a>,
    /// The call's stages, if new settings had replaced the policy's first ones when it began.
    changed: Option<Arc<Stages>>,
    phase: Phase,
    /// Whether the listeners have been notified of the only attempt. A retry reports its own.
    is_reported: bool,
    /// Makes a loop of calls that never wait yield to other tasks.
    coop: Coop,
    /// It holds nothing unless the call is running, and `cancel` then empties it. So it needs no
    /// destructor, which would check every stage.
    stack: ManuallyDrop<Stack<'a, E>>,
    span: Span,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    Running,
    Ended,
}

impl<E> Machine<'_, E> {
    fn poll(&mut self, cx: &mut Context<'_>, function: &mut dyn Function<E>) -> Polled<E> {
        let Self { policy, cost, context, changed, phase, is_reported, coop, stack, span } = self;
        let entered = span.enter();
        let is_new = match *phase {
            Phase::New => {
                ready!(coop.poll_proceed(cx));
                *changed = policy.changed();
                true
            }
            Phase::Running => false,
            Phase::Ended => panic!("polled after completion"),
        };

        let stages = changed.as_deref().unwrap_or(&policy.first);
        if is_new {
            *is_reported = begin(policy, stages, context);
        }

        // The phase stays `Ended` if the poll panics.
        *phase = Phase::Ended;
        let call = Call { policy, stages, context, cost: *cost, function, is_deadline_own: false };
        let mut polling = CancelOnPanic { stack, call };
        // This policy may be nested in another, which must see its call as running even while we
        // wait for a limiter.
        let polled = progress::poll_apart(|| polling.stack.poll(cx, &mut polling.call));
        mem::forget(polling);

        match &polled {
            Poll::Pending => {
                *phase = Phase::Running;
                return polled;
            }
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => {
                if *is_reported {
                    report_failure(policy, stages, error);
                }
                span.set_failed();
            }
        }
        drop(entered);
        *span = Span::none();
        polled
    }

    /// Leaves all stages, in the call's span.
    #[cold]
    fn cancel(&mut self, function: &mut dyn Function<E>) {
        let Self { policy, cost, context, changed, stack, span, .. } = self;
        let _entered = span.enter();
        let stages = changed.as_deref().unwrap_or(&policy.first);
        // If the function's future panics when it is dropped, the guard still leaves the stages.
        let call = Call { policy, stages, context, cost: *cost, function, is_deadline_own: false };
        let mut dropping = CancelOnPanic { stack, call };
        dropping.stack.cancel(&mut dropping.call);
        mem::forget(dropping);
    }
}

/// Returns the permits of a call that panics, and lets the breaker count it, even if its future is
/// kept.
struct CancelOnPanic<'a, 'p, E> {
    stack: &'p mut Stack<'a, E>,
    call: Call<'a, 'p, E>,
}

impl<E> Drop for CancelOnPanic<'_, '_, E> {
    fn drop(&mut self) {
        self.stack.unwind(&mut self.call);
    }
}

/// Begins a call, and returns whether it has notified the listeners.
#[inline]
fn begin<E>(policy: &Shared<E>, stages: &Stages, context: &CallContext<'_>) -> bool {
    if let (Some(handover), Some(timeout)) = (context.handover, &policy.idle_timeout) {
        handover.limit_idle(timeout);
    }

    let is_reported = stages.retry.is_none() && policy.listeners.is_enabled();
    if is_reported {
        deliver(&policy.listeners, &PolicyEvent::Attempt(Attempt::FIRST));
    }
    is_reported
}

/// Reports the failure of a policy without a retry, as a retry with a single attempt would.
#[cold]
fn report_failure<E>(policy: &Shared<E>, stages: &Stages, error: &PolicyError<E>) {
    let breaker = policy.breaker.as_ref().filter(|_| stages.has_breaker);
    let is_permanent = |error| match (&policy.classify, breaker) {
        (Some(classify), _) => classify.classify(error) == Verdict::Stop,
        (None, Some(breaker)) => !(breaker.is_failure)(error),
        (None, None) => false,
    };

    let reason = match error {
        PolicyError::Failed(error) if is_permanent(error) => GaveUp::Stopped,
        PolicyError::Elapsed(elapsed) if elapsed.is_inherited() => GaveUp::Stopped,
        PolicyError::Open(_) => GaveUp::Open,
        _ => GaveUp::Attempts,
    };
    deliver(&policy.listeners, &PolicyEvent::GaveUp { attempt: Attempt::FIRST, reason });
}

pin_project! {
    /// The future of the user's function, inside all stages.
    pub(in crate::policy) struct Called<C> {
        #[pin]
        future: C,
    }
}

impl<C> Called<C> {
    #[inline]
    pub(in crate::policy) const fn new(future: C) -> Self {
        Self { future }
    }
}

impl<C: Future<Output = Result<T, E>>, T, E> Future for Called<C> {
    type Output = Result<T, PolicyError<E>>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Stages that measure time need to know that the call is running, not waiting for a limiter.
        progress::report_call();
        self.project().future.poll(cx).map_err(PolicyError::Failed)
    }
}
