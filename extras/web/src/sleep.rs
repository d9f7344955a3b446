use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::{Instant, Sleep};

use crate::runtime::now;
use crate::timers::Waiting;

/// The timer of [`Web`](crate::Web), built on `setTimeout`.
///
/// Browsers throttle timers in background tabs to about once a second, or even once a minute.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct WebSleep {
    deadline: Instant,
    /// `Some` once it has been polled before its deadline.
    waiting: Option<Waiting>,
}

impl WebSleep {
    pub(crate) const fn new(deadline: Instant) -> Self {
        Self { deadline, waiting: None }
    }
}

impl Sleep for WebSleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
    }
}

impl Future for WebSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.deadline;
        if now() >= deadline {
            self.waiting = None;
            return Poll::Ready(());
        }
        let is_waiting =
            self.waiting.as_ref().is_some_and(|waiting| waiting.is_renewed(deadline, cx.waker()));
        if !is_waiting {
            self.waiting = Some(Waiting::until(deadline, cx.waker()));
        }
        Poll::Pending
    }
}
