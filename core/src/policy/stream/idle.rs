//! The timeout between the items of a stream.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use crate::format::debug_shows;
use crate::policy::builder::Builder;
use crate::policy::error::PolicyError;
use crate::policy::listener::{Listener, PolicyEvent, notify};
use crate::policy::plan::Plan;
use crate::policy::stage::{Around, Attempt, Next, Once, Stage, Stageable};
use crate::time::{Elapsed, Timer, WaitLimit};

impl<S, R: Runtime, L: Listener + Clone + 'static> Builder<S, R, L> {
    /// Limits how long a stream from [`run_stream`](crate::policy::Policy::run_stream) waits for each item after its
    /// first. When the time is up, the stream yields [`PolicyError::Elapsed`] and ends. Default: no limit.
    ///
    /// The time starts when the consumer asks for an item, so a slow consumer never causes a timeout. The stage can go
    /// anywhere in the policy, and has no effect on calls that don't stream.
    #[doc(alias = "read timeout")]
    pub fn idle_timeout(self, limit: Duration) -> Builder<Around<S, IdleTimeoutStage>, R, L> {
        let (rt, listener) = (DynRuntime::new(&self.rt), Arc::new(self.listener.clone()));
        self.stage(IdleTimeoutStage(IdleTimeout { rt, limit, listener: Some(listener) }))
    }
}

/// The stage added by [`Builder::idle_timeout`].
#[derive(Clone)]
pub struct IdleTimeoutStage(IdleTimeout);

impl Stageable for IdleTimeoutStage {
    type Calls = Once;

    fn describe(&self, plan: &mut Plan) {
        plan.add_stage("idle_timeout").time = Some(self.0.limit);
    }
}

impl<T, E> Stage<T, E> for IdleTimeoutStage {
    #[inline]
    fn call<N: Next<T, E>>(
        &self,
        attempt: Attempt,
        next: N,
    ) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        if let Some(handover) = next.handover() {
            handover.limit_idle(&self.0);
        }
        next.call(attempt)
    }
}

#[derive(Clone)]
pub(super) struct IdleTimeout {
    rt: DynRuntime,
    limit: Duration,
    listener: Option<Arc<dyn Listener>>,
}

impl IdleTimeout {
    /// Creates a timeout without a listener.
    pub(super) fn unheard(rt: &DynRuntime, limit: Duration) -> Self {
        Self { rt: rt.clone(), limit, listener: None }
    }
}

/// Times the waits of one stream.
pub(super) struct IdleTimer {
    timeout: IdleTimeout,
    timer: Timer<<DynRuntime as Runtime>::Sleep>,
    /// When the current wait began.
    began: Option<Instant>,
}

impl IdleTimer {
    pub(super) const fn new(timeout: IdleTimeout) -> Self {
        Self { timeout, timer: Timer::new(), began: None }
    }

    pub(super) const fn limit(&self) -> Duration {
        self.timeout.limit
    }

    /// Ends the current wait.
    pub(super) const fn stop(&mut self) {
        self.began = None;
    }

    /// Begins a wait if there is none, and polls for its timeout.
    pub(super) fn poll_elapsed(&mut self, cx: &mut Context<'_>) -> Poll<Elapsed> {
        let IdleTimeout { rt, limit, listener } = &self.timeout;
        // The consumer's deadline is left out, since it says nothing about the source.
        let wait = WaitLimit::own(*self.began.get_or_insert_with(|| rt.now()), *limit);
        ready!(Pin::new(&mut self.timer).poll_until(cx, rt, wait.at.unwrap_or(Instant::MAX)));
        notify(listener.as_deref().unwrap_or(&()), || PolicyEvent::TimedOut { limit: *limit });
        Poll::Ready(wait.elapsed(rt.now()))
    }
}

debug_shows! { [] IdleTimeoutStage[] { limit: 0.limit } }
