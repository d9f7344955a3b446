//! How the stages of a policy pass their permits and guards to a stream.

use std::future::Future;
use std::mem;
use std::sync::{Arc, Mutex};

use super::holds::{Ending, Hold, Holds};
use super::idle::{IdleTimeout, IdleTimer};
use crate::macros::debug_shows;
use crate::policy::context::{CallContext, FailureText};
use crate::policy::error::PolicyError;
use crate::policy::plan::Plan;
use crate::policy::policy::Policy;
use crate::policy::retry::Verdict;
use crate::policy::stage::{Attempt, Next, Stage, Stageable};
use crate::sync::lock;

/// Collects the holds of one call's successful attempt. Stages ask [`Next`] for it, and only a call that streams has
/// one.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct Handover(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    holds: Holds,
    claims: usize,
}

impl Handover {
    /// Takes the holds, after the policy has returned.
    pub fn take(&self) -> Holds {
        mem::take(&mut lock(&self.0).holds)
    }

    pub(in crate::policy) fn hold(&self, hold: impl Hold + 'static) {
        lock(&self.0).holds.held.push(Box::new(hold));
    }

    pub(super) fn limit_idle(&self, timeout: &IdleTimeout) {
        lock(&self.0).holds.limit_idle(IdleTimer::new(timeout.clone()));
    }

    pub(super) fn claim(&self) -> Claim {
        lock(&self.0).claims += 1;
        Claim(self.clone())
    }
}

/// Marks a stream that has reached its first item, but that the policy hasn't returned yet.
///
/// A custom stage may discard such a stream. Its holds must then be released, or a retry would wait for its own permit.
pub(super) struct Claim(Handover);

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = lock(&self.0.0);
        state.claims -= 1;
        if state.claims == 0 {
            let held = mem::take(&mut state.holds.held);
            drop(state);
            held.into_iter().for_each(|hold| hold.end(Ending::Success));
        }
    }
}

impl<S> Policy<S> {
    /// Returns this policy for one call whose successful attempt leaves its holds in `handover`, if there is one.
    #[doc(hidden)]
    pub fn handing_over<'a>(
        &'a self,
        handover: Option<&'a Handover>,
    ) -> Policy<HandingOver<'a, &'a S>> {
        Policy { stage: HandingOver { inner: &self.stage, handover, failure_text: None } }
    }
}

impl<'a, S> Policy<HandingOver<'a, S>> {
    /// Lets the call describe its failures to the policy's retry.
    #[doc(hidden)]
    pub const fn with_failure_text(mut self, text: Option<&'a FailureText>) -> Self {
        self.stage.failure_text = text;
        self
    }
}

/// Adds a [`Handover`] and a [`FailureText`] to the stages of a policy, or to the call inside them.
#[derive(Clone)]
#[doc(hidden)]
pub struct HandingOver<'a, I> {
    inner: I,
    handover: Option<&'a Handover>,
    failure_text: Option<&'a FailureText>,
}

impl<S: Stageable> Stageable for HandingOver<'_, &S> {
    type Calls = S::Calls;

    fn describe(&self, plan: &mut Plan) {
        self.inner.describe(plan);
    }
}

impl<T, E, S: Stage<T, E>> Stage<T, E> for HandingOver<'_, &S> {
    fn call<N: Next<T, E>>(
        &self,
        attempt: Attempt,
        next: N,
    ) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        let Self { inner, handover, failure_text } = *self;
        inner.call(attempt, HandingOver { inner: next, handover, failure_text })
    }

    fn diagnose(&self, error: &E) -> Option<(Verdict, bool)> {
        self.inner.diagnose(error)
    }

    fn call_context(&self) -> CallContext {
        self.inner.call_context()
    }

    fn handover(&self) -> Option<&Handover> {
        self.handover
    }
}

impl<T, E, N: Next<T, E>> Next<T, E> for HandingOver<'_, N> {
    fn call(self, attempt: Attempt) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        self.inner.call(attempt)
    }

    fn call_context(&self) -> CallContext {
        CallContext { failure_text: self.failure_text.cloned(), ..self.inner.call_context() }
    }

    fn handover(&self) -> Option<&Handover> {
        self.handover
    }
}

debug_shows! {
    [] Handover[] {}
    [I: std::fmt::Debug] HandingOver['_, I] { inner: inner }
}
