//! When one side of a connection gives up on a peer that it can't reach.
//!
//! The times are those of Linux, with the keepalive that the tokio and smol adapters enable.

use std::time::Duration;

use mtaio_runtime::Instant;

/// How long a connection is quiet before its first keepalive probe.
pub(super) const PROBE_DELAY: Duration = Duration::from_secs(30);

/// How long it takes until all keepalive probes have gone unanswered.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_mins(2);

/// How long unacknowledged data is retransmitted. There are no keepalive probes in the meantime.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_mins(15);

/// What one side does while nothing arrives from its peer's host.
#[derive(Clone, Copy)]
pub(super) enum Silence {
    /// The peer's host is reachable.
    None,
    Probing {
        until: Instant,
    },
    Retransmitting {
        until: Instant,
    },
}

impl Silence {
    /// Records that the peer can't be reached from `now` on.
    pub(super) fn begin(&mut self, now: Instant) {
        if matches!(self, Self::None) {
            *self = Self::Probing { until: now.saturating_add(KEEPALIVE_TIMEOUT) };
        }
    }

    /// Records that this side has sent data, or the end of its stream.
    pub(super) fn send(&mut self, now: Instant) {
        if matches!(*self, Self::Probing { until } if now < until) {
            *self = Self::Retransmitting { until: now.saturating_add(RETRANSMISSION_TIMEOUT) };
        }
    }

    /// Returns when this side times out, unless the silence ends first.
    pub(super) const fn timeout(self) -> Option<Instant> {
        match self {
            Self::None => None,
            Self::Probing { until } | Self::Retransmitting { until } => Some(until),
        }
    }

    pub(super) fn has_timed_out(self, now: Instant) -> bool {
        self.timeout().is_some_and(|at| at <= now)
    }
}
