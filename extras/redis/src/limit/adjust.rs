//! Sends settled costs and pauses to the server.
//!
//! Both are synchronous, since a reservation is settled when it is dropped. They are therefore added up locally, and a
//! background task sends them. Each bucket has at most one such task, which ends when nothing is left to send.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, TaskName};

use super::bucket::{AHEAD, Bucket};
use super::server::Resend;
use crate::eviction::Purpose;
use crate::protocol::script::Script;

const ADJUST_TOKENS: Script =
    Script::new(include_str!("adjust_tokens.lua"), "6a15325a061fb9a3b6f299ba3ad53614e8ea10fe");

const TASK: TaskName = TaskName::new("mtaio-redis adjustment");

/// The changes that the server has yet to receive.
#[derive(Default)]
pub(super) struct Unsent {
    /// The tokens to charge, or to refund if negative.
    change: i64,
    has_pause: bool,
    has_suspension: bool,
    is_sending: bool,
}

impl Bucket {
    /// Charges `change` tokens on the server, or refunds them if it is negative.
    pub(super) fn send_change(self: &Arc<Self>, change: i64) {
        if change != 0 {
            self.send_later(|unsent| unsent.change = unsent.change.saturating_add(change));
        }
    }

    /// Pauses this instance immediately, and the others through the server.
    pub(super) fn pause(self: &Arc<Self>, until: Instant) {
        self.extend_pause(until);
        self.send_later(|unsent| unsent.has_pause = true);
    }

    /// Like [`pause`](Self::pause), but the bucket keeps its tokens.
    pub(super) fn suspend(self: &Arc<Self>, until: Instant) {
        self.extend_pause(until);
        self.send_later(|unsent| unsent.has_suspension = true);
    }

    fn send_later(self: &Arc<Self>, add: impl FnOnce(&mut Unsent)) {
        let mut unsent = self.unsent.lock();
        add(&mut unsent);
        let is_sending = mem::replace(&mut unsent.is_sending, true);
        drop(unsent);
        if !is_sending {
            self.server.runtime().spawn_detached(TASK, Arc::clone(self).send_all());
        }
    }

    async fn send_all(self: Arc<Self>) {
        while let Some(unsent) = self.take_unsent() {
            // During an outage the fallback sets the limit, and the changes would be stale by the time it ends.
            if !self.server.is_down() {
                self.send(unsent).await;
            }
        }
    }

    fn take_unsent(&self) -> Option<Unsent> {
        let mut unsent = self.unsent.lock();
        let taken = mem::take(&mut *unsent);
        unsent.is_sending = taken.change != 0 || taken.has_pause || taken.has_suspension;
        unsent.is_sending.then_some(taken)
    }

    async fn send(&self, Unsent { change, has_pause, has_suspension, .. }: Unsent) {
        let Some(terms) = self.server.lowest_terms(Purpose::Other).await else { return };
        // The server grants tokens early, and granting one clears the mark that protects the pause from refunds.
        let pause =
            self.pause_left().filter(|_| has_pause).map_or(Duration::ZERO, |left| left + AHEAD);
        let suspension = self.pause_left().filter(|_| has_suspension).unwrap_or_default();
        let numbers = [
            (terms.rate / 1e6).to_string(),
            terms.burst.to_string(),
            change.to_string(),
            pause.as_micros().to_string(),
            suspension.as_micros().to_string(),
        ];
        // If a reply is lost, charging twice is safe, but refunding twice would exceed the limit. A pause blocks the
        // second refund.
        let resend = if change < 0 && pause.is_zero() { Resend::Never } else { Resend::Once };
        let arguments = numbers.each_ref().map(String::as_str);
        if let Some([micros]) = self.server.run_with(&ADJUST_TOKENS, &arguments, resend).await {
            self.set_next_token(terms, micros);
        }
    }
}
