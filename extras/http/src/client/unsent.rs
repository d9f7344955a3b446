//! Requests that provably weren't processed, and so can be resent whatever their method.

use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::http::{Delivery, Undelivered};
use mtaio::{DynRuntime, Runtime};
use parking_lot::Mutex;

/// How often an attempt resends a request that its connection declined. A busy client can run into several `GOAWAY`s
/// in a row.
const MAX_DECLINED: u32 = 5;

/// How often an attempt reconnects, if the request has neither a retry nor another endpoint.
const MAX_RECONNECTS: u32 = 2;

const MAX_DELAY: Duration = Duration::from_millis(200);

/// Whether `reason` is the fault of the host, so that another host may take the request.
pub(super) const fn blames_host(reason: Option<Undelivered>) -> bool {
    matches!(
        reason,
        Some(Undelivered::Unreachable | Undelivered::Untrusted | Undelivered::Declined)
    )
}

/// The resends to the same host within one attempt. The policy doesn't see them, so they use no retry budget, and
/// don't count against the host.
pub(super) struct Resends {
    declined: u32,
    reconnects_left: u32,
}

impl Resends {
    pub(super) const fn new(may_reconnect: bool) -> Self {
        Self { declined: 0, reconnects_left: if may_reconnect { MAX_RECONNECTS } else { 0 } }
    }

    /// Returns the delay before the next resend, or `None` if there is none.
    pub(super) fn next(&mut self, rt: &DynRuntime, reason: Undelivered) -> Option<Duration> {
        match reason {
            Undelivered::Declined if self.declined < MAX_DECLINED => {
                self.declined += 1;
                if self.declined == 1 {
                    return Some(Duration::ZERO);
                }
            }
            Undelivered::Unreachable if self.reconnects_left > 0 => self.reconnects_left -= 1,
            _ => return None,
        }
        Some(MAX_DELAY.mul_f64(rt.entropy() as f64 / u64::MAX as f64))
    }
}

/// Tracks whether a request can move to another endpoint without using a retry. It outlives an
/// attempt that times out.
#[derive(Clone, Default)]
pub(super) struct Tracker(Arc<Mutex<Status>>);

#[derive(Default)]
pub(super) enum Status {
    /// The request may have been processed, or no host could take it.
    #[default]
    Final,
    Unsent,
    /// The inner client has the request, and reports here if it is dropped before it was sent.
    InFlight(Delivery),
}

impl Tracker {
    pub(super) fn set(&self, status: Status) {
        *self.0.lock() = status;
    }

    pub(super) fn is_unsent(&self) -> bool {
        match &*self.0.lock() {
            Status::Final => false,
            Status::Unsent => true,
            Status::InFlight(delivery) => blames_host(delivery.undelivered()),
        }
    }
}
