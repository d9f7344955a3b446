//! Decides when a node replaces its connection. It has no lock, clock or I/O.
//!
//! | reason | evidence | the new connection must |
//! | --- | --- | --- |
//! | `Unusable` | several calls got no reply, or one reached a replica | open |
//! | `PartlySilent` | several calls got no reply, while another shard replied | reach all shards |
//! | `PrimaryLost` | a check of the cluster's [primaries](crate::primaries) | reach all shards |
//!
//! Three timers limit how often that happens:
//!
//! - Calls must go unanswered for a whole call timeout, so that a burst of dropped calls is not
//!   enough.
//! - After an attempt to reconnect, the next one waits for [`RETRY_INTERVAL`].
//! - [`Primaries`] spaces the checks.

#[cfg(test)]
mod tests;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::Instant;

use crate::primaries::{Change, Listing, Primaries};

/// What a node knows about its current connection.
pub(crate) struct Rules {
    generation: Generation,
    state: State,
    health: Health,
    /// `None` unless the connection is to a cluster.
    primaries: Option<Primaries>,
    /// Why the last attempt failed, unless the connection has replied since.
    failure: Option<Arc<str>>,
}

/// Identifies one connection. Calls and checks can end after theirs has been replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation(u64);

#[derive(Clone, Copy)]
enum State {
    /// No attempt has been needed yet.
    Connected,
    /// An attempt is running. Calls use the old connection meanwhile.
    Reconnecting(Reason),
    /// An attempt has ended, and the next one may start at this time.
    Idle { next_attempt_at: Instant },
}

/// Why a connection is being replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    Unusable,
    PartlySilent,
    PrimaryLost,
}

/// The calls that have ended since the last attempt.
#[derive(Default)]
struct Health {
    /// When a call last got a reply, from any shard.
    last_reply: Option<Instant>,
    /// The calls without a reply that have ended since then.
    silence: Option<Silence>,
}

struct Silence {
    calls: u32,
    /// When the first of them began.
    since: Instant,
}

/// What one call has revealed about its connection.
pub(crate) struct Call {
    pub(crate) generation: Generation,
    pub(crate) began: Instant,
    pub(crate) timeout: Duration,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Reply,
    Silence,
    /// The server is a replica, or has lost its primary.
    Replica,
}

/// The background tasks that the caller must start. The rules count them as started.
#[derive(Default)]
#[must_use]
pub(crate) struct Tasks {
    pub(crate) check: bool,
    pub(crate) reconnect: bool,
}

/// How an attempt to reconnect has ended.
pub(crate) enum Ending {
    Replaced,
    Failed(Arc<str>),
    /// `connect` has panicked, or the runtime has dropped the task.
    Abandoned,
}

/// A connection is dead after this many consecutive calls without a reply.
const MAX_UNANSWERED: u32 = 3;
/// The delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Rules {
    pub(crate) fn new(is_cluster: bool) -> Self {
        Self {
            generation: Generation(0),
            state: State::Connected,
            health: Health::default(),
            primaries: is_cluster.then_some(Primaries::UNKNOWN),
            failure: None,
        }
    }

    pub(crate) const fn generation(&self) -> Generation {
        self.generation
    }

    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.failure.clone()
    }

    /// Records a call that has ended, or was dropped.
    pub(crate) fn record_call(&mut self, call: &Call, now: Instant) -> Tasks {
        if call.generation != self.generation {
            return Tasks::default();
        }

        let are_unknown = self.primaries.as_ref().is_some_and(Primaries::are_unknown);
        let needs_check = call.outcome == Outcome::Silence || are_unknown;
        let reason = match call.outcome {
            Outcome::Reply => {
                self.health = Health { last_reply: Some(now), silence: None };
                self.failure = None;
                None
            }
            Outcome::Silence => self.record_silence(call, now),
            Outcome::Replica => Some(Reason::Unusable),
        };

        Tasks {
            check: needs_check && self.claim_check(now),
            reconnect: reason.is_some_and(|reason| self.claim_attempt(reason, now)),
        }
    }

    fn record_silence(&mut self, call: &Call, now: Instant) -> Option<Reason> {
        let Health { last_reply, silence } = &mut self.health;
        let silence = silence.get_or_insert(Silence { calls: 0, since: call.began });
        silence.calls = silence.calls.saturating_add(1);
        if silence.calls < MAX_UNANSWERED || now - silence.since < call.timeout {
            return None;
        }

        let has_replied = last_reply.is_some_and(|reply| reply > silence.since);
        let is_cluster = self.primaries.is_some();
        Some(if is_cluster && has_replied { Reason::PartlySilent } else { Reason::Unusable })
    }

    /// Returns whether a check of the primaries may start, and if so, counts it as started.
    pub(crate) fn claim_check(&mut self, now: Instant) -> bool {
        self.primaries.as_mut().is_some_and(|primaries| primaries.claim_check(now))
    }

    /// Records what a check has listed. The first check of a connection only learns the primaries.
    pub(crate) fn record_listing(&mut self, generation: Generation, listed: Listing) -> Change {
        match &mut self.primaries {
            Some(primaries) if generation == self.generation => primaries.update(listed),
            _ => Change::None,
        }
    }

    /// Records that a check has found a primary gone, and returns whether an attempt must start.
    pub(crate) fn record_lost_primary(&mut self, generation: Generation, now: Instant) -> bool {
        generation == self.generation && self.claim_attempt(Reason::PrimaryLost, now)
    }

    fn claim_attempt(&mut self, reason: Reason, now: Instant) -> bool {
        let may_start = match self.state {
            State::Connected => true,
            State::Reconnecting(_) => false,
            State::Idle { next_attempt_at } => now >= next_attempt_at,
        };
        if may_start {
            self.state = State::Reconnecting(reason);
        }
        may_start
    }

    /// How many shards the running attempt's connection must reach, unless any connection will do.
    pub(crate) fn shards_to_reach(&self) -> Option<usize> {
        match self.state {
            State::Reconnecting(Reason::PartlySilent | Reason::PrimaryLost) => {
                self.primaries.as_ref().map(Primaries::shards)
            }
            _ => None,
        }
    }

    pub(crate) fn end_attempt(&mut self, ending: Ending, now: Instant) {
        let idle = State::Idle { next_attempt_at: now + RETRY_INTERVAL };
        let attempt = mem::replace(&mut self.state, idle);
        self.health = Health::default();
        self.failure = None;

        match ending {
            Ending::Replaced => {
                self.generation.0 += 1;
                if let Some(primaries) = &mut self.primaries {
                    *primaries = Primaries::UNKNOWN;
                }
            }
            Ending::Failed(failure) => {
                self.failure = Some(failure);
                if let (State::Reconnecting(Reason::PrimaryLost), Some(primaries)) =
                    (attempt, &mut self.primaries)
                {
                    primaries.pause_checks(now);
                }
            }
            Ending::Abandoned => {}
        }
    }
}
