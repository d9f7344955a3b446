//! Enforces the timeouts of a connection, with one timer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio::__private::grace_after_stall;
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
    /// The end of the last [`grace_after_stall`]. It replaces any earlier deadline for the client.
    spared_until: Instant,
}

impl Watchdog {
    pub(super) fn new(registration: Registration, timeouts: Timeouts) -> Self {
        let rt = &registration.activity.rt;
        let armed_for = rt.now() + timeouts.header;
        let timer = rt.sleep_until(armed_for);
        Self { timer, armed_for, spared_until: Instant::ZERO, registration, timeouts }
    }

    /// Call this after each poll of the connection. It is ready when the connection must be dropped, and calls
    /// `close` when it should shut down gracefully.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>, close: impl FnOnce()) -> Poll<()> {
        let status = self.registration.activity.observe(cx.waker());
        let (after, action) = self.next_action(status);
        ready!(match action {
            _ if after.is_zero() => Poll::Ready(()),
            Action::Recheck => self.poll_deadline(cx, self.now() + after),
            _ if status.mode == Mode::Open => self.poll_client_deadline(cx, status.since + after),
            // A new mode can bring a deadline that is long past, which is no sign of a stall.
            _ => self.poll_deadline(cx, status.since + after),
        });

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

    /// Like [`poll_deadline`](Self::poll_deadline), but after a stall, it waits once more for what
    /// the client has done in the meantime.
    fn poll_client_deadline(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if self.spared_until <= deadline {
            ready!(self.poll_deadline(cx, deadline));

            let now = self.now();
            let Some(grace) = grace_after_stall(now - deadline) else { return Poll::Ready(()) };
            self.spared_until = now + grace;
        }
        self.poll_deadline(cx, self.spared_until)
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
