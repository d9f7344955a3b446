//! The timeout between the items of a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use crate::policy::listener::{Listeners, PolicyEvent, notify};
use crate::time::{Elapsed, OrphanWarning, Timer, WaitLimit};

#[derive(Clone)]
pub(in crate::policy) struct IdleTimeout {
    pub(in crate::policy) rt: DynRuntime,
    pub(in crate::policy) limit: Duration,
    /// Where its policy reports timeouts, if it is a stage of one.
    pub(in crate::policy) policy: Option<(Listeners, OrphanWarning)>,
}

/// Times the waits of one stream.
pub(super) struct IdleTimer {
    timeout: IdleTimeout,
    timer: Timer<<DynRuntime as Runtime>::Sleep>,
    wait: Option<Wait>,
    relay: Arc<Relay>,
    /// The waker of `relay`.
    waker: Waker,
}

/// The wait for one item.
#[derive(Clone, Copy)]
struct Wait {
    began: Instant,
    polled_at: Instant,
}

/// Passes the source's wake-ups on to the consumer, and remembers them.
#[derive(Default)]
struct Relay {
    consumer: AtomicWaker,
    is_woken: AtomicBool,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.consumer.wake();
    }
}

impl IdleTimer {
    pub(super) fn new(timeout: IdleTimeout) -> Self {
        let relay = Arc::<Relay>::default();
        let waker = Waker::from(Arc::clone(&relay));
        Self { timeout, timer: Timer::new(), wait: None, relay, waker }
    }

    pub(super) const fn limit(&self) -> Duration {
        self.timeout.limit
    }

    /// Polls the source with `poll`, and fails if it has been pending for too long.
    pub(super) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T, Elapsed>> {
        self.relay.consumer.register(cx.waker());
        let was_woken = self.relay.is_woken.swap(false, Ordering::Relaxed);
        match poll(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(item) => {
                self.wait = None;
                Poll::Ready(Ok(item))
            }
            Poll::Pending => self.poll_elapsed(cx, was_woken).map(Err),
        }
    }

    /// Begins a wait if there is none, and polls for its timeout.
    fn poll_elapsed(&mut self, cx: &mut Context<'_>, was_woken: bool) -> Poll<Elapsed> {
        let IdleTimeout { rt, limit, policy } = &self.timeout;
        let now = rt.now();
        // A source makes no progress unless it is polled. If it asked for that in vain, the consumer is to blame.
        let was_neglected = |wait: &Wait| was_woken && now - wait.polled_at > *limit;
        let began = self.wait.filter(|wait| !was_neglected(wait)).map_or(now, |wait| wait.began);
        self.wait = Some(Wait { began, polled_at: now });
        // The consumer's deadline is left out, since it says nothing about the source.
        let wait = WaitLimit::own(began, *limit);
        let due = wait.at.unwrap_or(Instant::MAX);
        if Pin::new(&mut self.timer).poll_until(cx, rt, due).is_pending() {
            if let Some((_, warning)) = policy {
                warning.check(&self.timer);
            }
            return Poll::Pending;
        }

        let event = || PolicyEvent::TimedOut { limit: *limit };
        match policy {
            Some((listeners, warning)) => notify(Some(&warning.policy), listeners, event),
            None => notify(None, &(), event),
        }
        Poll::Ready(wait.elapsed(rt.now()).of_idle_stream())
    }
}
