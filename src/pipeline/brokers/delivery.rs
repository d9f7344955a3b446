//! The state of one fetched message.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use crate::sync::{Signal, lock};

/// A message from its fetch until its last reply.
pub(super) struct Delivery<M> {
    /// Its key among the client's deliveries.
    pub(super) number: u64,
    pub(super) message: Arc<M>,
    pub(super) status: Status,
    /// Taken for each reply, so that an outcome can't overtake a renewal. On NATS and SQS, a late
    /// renewal would replace the delay of a retry.
    pub(super) turn: async_lock::Semaphore,
}

/// A delivery moves through these phases in order, and ends in one of the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The only phase in which the lease is renewed.
    Working,
    /// The outcome is known, but the broker hasn't confirmed it.
    Replying {
        is_done: bool,
    },
    Replied,
    Lost,
}

#[derive(Clone, Copy)]
pub(super) struct Lease {
    length: Duration,
    renew_at: Instant,
    expiry: Instant,
}

impl Lease {
    /// A lease that the broker started at some time between `earliest` and `latest`.
    ///
    /// A long poll may take longer than a lease, so the expiry has to count from its end. In case
    /// the message arrived earlier, the first renewal counts from its start.
    pub(super) fn new(length: Duration, earliest: Instant, latest: Instant) -> Self {
        let renew_at = earliest.saturating_add(length / 4);
        Self { length, renew_at, expiry: latest.saturating_add(length) }
    }
}

/// A delivery's phase and lease. An expired lease stays expired, because the clock is read under
/// the same lock that a renewal takes.
pub(super) struct Status {
    state: Mutex<State>,
    loss: Signal,
}

struct State {
    phase: Phase,
    lease: Option<Lease>,
}

impl Status {
    pub(super) const fn new(lease: Option<Lease>) -> Self {
        Self { state: Mutex::new(State { phase: Phase::Working, lease }), loss: Signal::new() }
    }

    pub(super) fn phase(&self) -> Phase {
        lock(&self.state).phase
    }

    /// Moves on to `phase`. Returns `false` if the delivery had already ended.
    pub(super) fn advance(&self, phase: Phase) -> bool {
        let mut state = lock(&self.state);
        let is_open = !matches!(state.phase, Phase::Replied | Phase::Lost);
        if is_open {
            state.phase = phase;
        }
        is_open
    }

    pub(super) fn needs_renewal(&self, rt: &DynRuntime) -> bool {
        let state = lock(&self.state);
        let is_due = |lease: Lease| (lease.renew_at..lease.expiry).contains(&rt.now());
        state.phase == Phase::Working && state.lease.is_some_and(is_due)
    }

    /// Restarts the lease from the time when its renewal was `sent`, unless it has expired since.
    pub(super) fn renewed(&self, rt: &DynRuntime, sent: Instant) {
        let mut state = lock(&self.state);
        if let Some(lease) = state.lease.as_mut().filter(|lease| rt.now() < lease.expiry) {
            *lease = Lease::new(lease.length, sent, sent);
        }
    }

    pub(super) fn is_lost(&self, rt: &DynRuntime) -> bool {
        let state = lock(&self.state);
        match state.phase {
            Phase::Lost => true,
            Phase::Replied => false,
            Phase::Working | Phase::Replying { .. } => {
                state.lease.is_some_and(|lease| rt.now() >= lease.expiry)
            }
        }
    }

    /// Completes the [`lost`](Self::lost) futures.
    pub(super) fn announce_loss(&self) {
        self.loss.notify();
    }

    /// Checks the clock on every poll, so that work never resumes on an expired lease. It needs no
    /// timer, since the renewal task announces expired leases.
    pub(super) fn lost(&self, rt: &DynRuntime) -> impl Future<Output = ()> {
        let mut announced = self.loss.changed_since(0);
        poll_fn(
            move |cx| {
                if self.is_lost(rt) { Poll::Ready(()) } else { Pin::new(&mut announced).poll(cx) }
            },
        )
    }
}
