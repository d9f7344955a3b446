//! Failover for a call that can tell at any time whether it has been sent.

use std::borrow::Cow;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::Endpoints;
use super::attempt::Attempts;
use super::route::Route;
use crate::policy::attempt::Attempt;
use crate::policy::context::CallContext;
use crate::policy::error::PolicyError;
use crate::policy::policy::Policy;

pub(super) struct Unsent {
    is_unsent: Box<dyn Fn() -> bool + Send + Sync>,
    has_retry: AtomicBool,
}

impl Unsent {
    pub(super) fn is_unsent(&self) -> bool {
        (self.is_unsent)()
    }

    pub(super) fn leave_to_retry(&self) {
        self.has_retry.store(true, Ordering::Relaxed);
    }

    /// Whether the policy's retry moves the call on. Otherwise the call moves within its only attempt.
    pub(super) fn has_retry(&self) -> bool {
        self.has_retry.load(Ordering::Relaxed)
    }
}

/// Returns the endpoints that a call could move on to now, best first.
type Untried<V> = Box<dyn Fn() -> Vec<(Arc<V>, Prefer)> + Send + Sync>;

/// Makes its endpoint the call's next choice.
type Prefer = Box<dyn FnOnce() + Send>;

fn untried<V: Send + Sync + 'static>(route: &Weak<Route<'static, V>>) -> Vec<(Arc<V>, Prefer)> {
    let with_prefer = |(value, id)| {
        let route = Weak::clone(route);
        let prefer = move || {
            if let Some(route) = route.upgrade() {
                route.prefer(id);
            }
        };
        (value, Box::new(prefer) as Prefer)
    };
    route.upgrade().iter().flat_map(|route| route.untried()).map(with_prefer).collect()
}

impl<V: Send + Sync + 'static> Endpoints<V> {
    /// Like [`run_once_with`](Self::run_once_with), but `is_unsent` needs no error, and the call
    /// may allow retries and hedges too. `mtaio-http` uses it.
    ///
    /// If the policy has a retry, the call also moves on when it times out unsent, and each endpoint gets the whole
    /// timeout. These moves count neither as attempts nor against the retry budget.
    #[doc(hidden)]
    #[expect(
        clippy::manual_async_fn,
        reason = "callers can't prove that an async function is `Send`"
    )]
    pub fn run_until_sent<F, C, T, E>(
        &self,
        policy: &Policy<E>,
        context: &CallContext<'_>,
        first: Attempt,
        is_unsent: Box<dyn Fn() -> bool + Send + Sync>,
        f: F,
    ) -> impl Future<Output = Result<T, PolicyError<E>>> + Send
    where
        E: Error + Send + 'static,
        F: FnOnce(Arc<V>, Untried<V>) -> C + Clone + Send,
        C: Future<Output = Result<T, E>> + Send,
    {
        async move {
            let handover = context.handover;
            let mut route = Route::new(Cow::Owned(Arc::clone(&self.0)), policy, handover, first);
            route.unsent = Some(Unsent { is_unsent, has_retry: AtomicBool::new(false) });
            let route = Arc::new(route);
            let is_unsent = |_: &E| route.unsent.as_ref().is_some_and(Unsent::is_unsent);
            let f = |value, _attempt| {
                // Weak, so that a request that outlives the call doesn't keep its attempts open.
                let route = Arc::downgrade(&route);
                f(value, Box::new(move || untried(&route)))
            };

            let context = CallContext { route: Some(&*route), ..*context };
            let attempts = Attempts {
                route: &route,
                policy,
                handover,
                is_unsent: &is_unsent,
                inspect: |error| error,
                f,
            };
            let result = policy.start(&context, first, |attempt| attempts.call(attempt)).await;
            route.finish(result.as_ref().err().and_then(PolicyError::elapsed));
            result
        }
    }
}
