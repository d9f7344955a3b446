//! Enforces the timeouts of a connection, with one timer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime, Sleep};

use super::activity::{GRACE, Mode, Phase, Protocol, Status};
use super::connections::Registration;

#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub(super) header: Duration,
    pub(super) idle: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Check the state again. An HTTP/2 request ends in a task of its own, which need not wake the connection.
    Recheck,
    /// Tell hyper to close the connection gracefully.
    Close,
    Drop,
}

pub(super) struct Watchdog {
    pub(super) registration: Registration,
    timeouts: Timeouts,
    /// The timer is reset only to an earlier deadline, or after it has fired. A stream of requests, each of which
    /// postpones the deadline, therefore costs no timer operations.
    timer: <DynRuntime as Runtime>::Sleep,
    armed_for: Instant,
}

impl Watchdog {
    pub(super) fn new(registration: Registration, timeouts: Timeouts) -> Self {
        let rt = &registration.activity.rt;
        let armed_for = rt.now() + timeouts.header;
        Self { timer: rt.sleep_until(armed_for), armed_for, registration, timeouts }
    }

    /// Call this after each poll of the connection. It is ready when the connection must be dropped, and calls
    /// `close` when it should shut down gracefully.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>, close: impl FnOnce()) -> Poll<()> {
        let status = self.registration.activity.observe(cx.waker());
        let (after, action) = self.next_action(status);
        if !after.is_zero() {
            let start = if action == Action::Recheck { self.now() } else { status.since };
            ready!(self.poll_deadline(cx, start + after));
        }
        match action {
            Action::Drop => return Poll::Ready(()),
            Action::Close => {
                close();
                self.registration.activity.set_mode(Mode::Closing);
            }
            Action::Recheck => cx.waker().wake_by_ref(),
        }
        Poll::Pending
    }

    /// Returns what to do if the connection stays in this state, and after how long.
    fn next_action(&self, status: Status) -> (Duration, Action) {
        let Timeouts { header, idle } = self.timeouts;
        let in_transit = status.delivered_by.saturating_duration_since(status.since);
        match (status.mode, status.phase) {
            (Mode::Aborted, _) => (Duration::ZERO, Action::Drop),
            // HTTP/2 closes without a race: `GOAWAY` tells the client which requests were accepted.
            (Mode::Draining, _) if status.protocol == Protocol::Http2 => {
                (Duration::ZERO, Action::Close)
            }
            (_, Phase::Sending) => (idle, Action::Drop),
            (Mode::Open, Phase::Handling) => (idle, Action::Recheck),
            (_, Phase::Handling) => (GRACE, Action::Recheck),
            (Mode::Open, Phase::Headers) => (header, Action::Close),
            (Mode::Open, Phase::Idle) => (idle, Action::Close),
            (Mode::Draining, Phase::Headers | Phase::Idle) => (GRACE, Action::Close),
            (Mode::Closing, Phase::Headers | Phase::Idle) => (in_transit + GRACE, Action::Drop),
            (Mode::Evicted, Phase::Headers | Phase::Idle) => (in_transit, Action::Drop),
        }
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if deadline < self.armed_for {
            self.arm(deadline);
        }
        loop {
            ready!(self.timer.as_mut().poll(cx));
            if deadline <= self.armed_for {
                // A timer that has fired must be reset before its next poll.
                self.arm(deadline + self.timeouts.idle);
                return Poll::Ready(());
            }
            self.arm(deadline);
        }
    }

    fn arm(&mut self, deadline: Instant) {
        Pin::new(&mut self.timer).reset(deadline);
        self.armed_for = deadline;
    }

    fn now(&self) -> Instant {
        self.registration.activity.rt.now()
    }
}
