//! The slots of a half-open breaker.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::long_probes::OpenStreams;
use super::window::Tally;

/// The calls that a half-open breaker admits.
///
/// If hung probes occupy every slot, a new round makes the slots available again. A probe from an earlier round still
/// counts when it finishes, but doesn't free a slot.
pub(super) struct Probes {
    since: Instant,
    pub(super) round: u64,
    /// Probes from this round that are still running.
    running: u32,
    pub(super) ended: Tally,
}

impl Probes {
    pub(super) fn new(now: Instant, round: u64) -> Self {
        Self { since: now, round, running: 0, ended: Tally::default() }
    }

    /// Whether every slot is taken by a probe that may keep it. A long probe has shown that it
    /// doesn't hang, so `streams` keep their slots until they pass, whatever their round.
    pub(super) fn are_all_held(
        &self,
        now: Instant,
        slots: u32,
        patience: Duration,
        streams: Option<OpenStreams>,
    ) -> bool {
        match streams {
            Some(open) => self.fills(self.running.max(open.count), slots) && now < open.pass_at,
            None => self.fills(self.running, slots) && now < self.since + patience,
        }
    }

    fn fills(&self, running: u32, slots: u32) -> bool {
        // If new settings allow fewer probes than have already finished, admit one more to decide the state.
        running > 0 && u64::from(running) + self.ended.calls >= slots.into()
    }

    /// Takes a slot, in a new round if none is free. The slots must not all be held.
    pub(super) fn admit(&mut self, now: Instant, slots: u32) {
        if self.fills(self.running, slots) {
            *self = Self { ended: self.ended, ..Self::new(now, self.round + 1) };
        }
        self.running += 1;
    }

    /// Frees a probe's slot and records its outcome, unless it was dropped. Returns the updated tally.
    pub(super) fn settle(&mut self, round: u64, call: Option<Tally>) -> Tally {
        if round == self.round {
            self.running -= 1;
        }
        self.ended.add(call.unwrap_or_default());
        self.ended
    }
}
