//! Decides when a handler has to be dropped before it has returned.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use event_listener::EventListener;
use mtaio_runtime::{Ambient, DynRuntime, Instant, Runtime};

use super::running::Running;

/// Why a handler is dropped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop {
    /// The lease has expired or was revoked.
    Lost,
    /// The job was cancelled, and its grace period is over.
    Cancelled,
    /// The job sleeps until this time, and none of its steps is in progress.
    Asleep(Instant),
    /// The attempt has reached its deadline.
    TimedOut,
}

/// Runs a handler under its deadline until it returns or has to stop.
pub(super) async fn supervise<F: Future>(running: &Running, handler: F) -> Result<F::Output, Stop> {
    let deadline = running.state().deadline.unwrap_or(Instant::MAX);
    let ambient = Ambient::current().with_named_deadline(deadline, Some("job timeout"));
    let mut handler = pin!(ambient.attach(handler));
    let mut watch = Watch { running, changed: None, timer: None };
    poll_fn(|cx| {
        // Check the lease first, so that the handler doesn't resume if it expired while the process was stalled.
        if running.has_lost_its_lease() {
            return Poll::Ready(Err(Stop::Lost));
        }
        match handler.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => watch.poll(cx).map(Err),
        }
    })
    .await
}

/// Waits until the attempt has to stop.
pub(crate) async fn stopped(running: &Running) -> Stop {
    let mut watch = Watch { running, changed: None, timer: None };
    poll_fn(|cx| watch.poll(cx)).await
}

struct Watch<'a> {
    running: &'a Running,
    changed: Option<EventListener>,
    timer: Option<(Instant, <DynRuntime as Runtime>::Sleep)>,
}

impl Watch<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Stop> {
        let running = self.running;
        loop {
            let changed = self.changed.get_or_insert_with(|| running.changed.listen());
            let now = running.now();
            let (stop_at, stop) = next_stop(running, now);
            if stop_at <= now {
                return Poll::Ready(stop);
            }
            if Pin::new(changed).poll(cx).is_ready() {
                self.changed = None;
                continue;
            }
            // Renewals postpone the time. The timer is then replaced when it fires, rather than on each poll.
            self.timer.take_if(|(at, _)| *at > stop_at);
            let rt = &running.context.info.rt;
            let (_, timer) = self.timer.get_or_insert_with(|| (stop_at, rt.sleep_until(stop_at)));
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
    }
}

/// Returns the next reason to stop, and its time. Among reasons that already apply, the first one in [`Stop`] wins.
fn next_stop(running: &Running, now: Instant) -> (Instant, Stop) {
    let state = running.state();
    let lost = (if state.is_revoked { now } else { running.expiry(&state) }, Stop::Lost);
    let sleep_at = state.steps.awake_until().unwrap_or(now);
    let stops = [
        Some(lost),
        running.end_of_grace(&state).map(|at| (at, Stop::Cancelled)),
        state.steps.wake_time().map(|wake_at| (sleep_at, Stop::Asleep(wake_at))),
        state.deadline.map(|at| (at, Stop::TimedOut)),
    ];
    stops.into_iter().flatten().min_by_key(|(at, _)| now.max(*at)).unwrap_or(lost)
}
