//! Picks the lowest settings when instances disagree about a limit, as in a rolling deployment.

use std::mem;
use std::time::Duration;

use mtaio::cache::NodeError;
use mtaio_runtime::Instant;
use parking_lot::Mutex;

use crate::protocol::script::Script;

pub(super) const LOWEST_SETTINGS: Script =
    Script::new(include_str!("lowest_settings.lua"), "22cf022ded3809dd97d1828e92b462620b77880c");

/// The settings that all instances have to agree on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Terms {
    /// Tokens per second, or the permits of a concurrency limit.
    pub(super) rate: f64,
    /// The bucket size, or the permits of a concurrency limit.
    pub(super) burst: u32,
}

/// The settings of this instance, and the lowest ones of all instances that use the limit.
pub(super) struct Agreement {
    key: String,
    state: Mutex<State>,
}

struct State {
    own: Terms,
    lowest: Terms,
    /// When the next query is due.
    due: Instant,
    refusal: Refusal,
}

/// Whether the server has rejected a query.
enum Refusal {
    None,
    /// The next call of the limit will show whether the server rejects only queries.
    Suspected(NodeError),
    Reported,
}

/// A pending query for the lowest settings.
pub(super) struct Query<'a> {
    key: &'a str,
    own: Terms,
    texts: [String; 3],
}

/// The time between queries.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// How long an instance's settings stay in effect after it last reported them. Covers `REFRESH_INTERVAL` plus a slow
/// reply.
const TTL: Duration = Duration::from_secs(10);

impl Agreement {
    pub(super) const fn new(key: String, own: Terms) -> Self {
        let state = State { own, lowest: own, due: Instant::ZERO, refusal: Refusal::None };
        Self { key, state: Mutex::new(state) }
    }

    pub(super) fn own(&self) -> Terms {
        self.state.lock().own
    }

    pub(super) fn set(&self, own: Terms) {
        let mut state = self.state.lock();
        state.own = own;
        state.due = Instant::ZERO;
    }

    /// Returns the lowest settings, or the query to send if a refresh is due.
    pub(super) fn query(&self, now: Instant) -> Result<Terms, Query<'_>> {
        let mut state = self.state.lock();
        if now < state.due {
            return Ok(state.lowest);
        }
        // One caller refreshes. The others use the cached value, capped by their own settings.
        state.due = now.saturating_add(REFRESH_INTERVAL);
        state.lowest = state.lowest.min(state.own);
        let own = state.own;
        drop(state);
        let texts = [own.rate.to_string(), own.burst.to_string(), TTL.as_millis().to_string()];
        Err(Query { key: &self.key, own, texts })
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Records that the server has rejected a query.
    pub(super) fn refused(&self, error: NodeError) {
        let mut state = self.state.lock();
        if matches!(state.refusal, Refusal::None) {
            state.refusal = Refusal::Suspected(error);
        }
    }

    /// Records the outcome of one of the limit's own calls. Returns the error of a rejected query
    /// once, and only if the limit works, since an outage has its own warning.
    pub(super) fn refusal_to_report(&self, has_call_succeeded: bool) -> Option<NodeError> {
        let mut state = self.state.lock();
        match mem::replace(&mut state.refusal, Refusal::Reported) {
            Refusal::Suspected(error) if has_call_succeeded => return Some(error),
            Refusal::Suspected(_) | Refusal::None => state.refusal = Refusal::None,
            Refusal::Reported => {}
        }
        None
    }

    /// Applies the reply: the rate's mantissa and binary exponent, and the burst.
    pub(super) fn apply(&self, query: &Query<'_>, reply: [i64; 3]) -> Terms {
        let [whole, exponent, burst] = reply;
        let rate = whole as f64 * 2_f64.powi(i32::try_from(exponent).unwrap_or_default());
        let burst = u32::try_from(burst).unwrap_or(u32::MAX);
        let lowest = Terms { rate, burst }.min(query.own);
        let mut state = self.state.lock();
        if matches!(state.refusal, Refusal::Suspected(_)) {
            state.refusal = Refusal::None;
        }
        // Ignore the reply if `set` was called in the meantime.
        if state.own == query.own {
            state.lowest = lowest;
        }
        lowest
    }
}

impl Terms {
    fn min(self, other: Self) -> Self {
        Self { rate: self.rate.min(other.rate), burst: self.burst.min(other.burst) }
    }
}

impl Query<'_> {
    pub(super) const fn key(&self) -> &str {
        self.key
    }

    pub(super) fn arguments(&self) -> [&str; 3] {
        self.texts.each_ref().map(String::as_str)
    }
}
