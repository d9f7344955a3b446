//! Chooses how many messages to ask for after a fetch has failed, and when.

use std::sync::Mutex;

use crate::sync::lock;

/// One in this many retries asks for a single message, in case the broker has lowered its limit.
const ERRORS_PER_PROBE: u32 = 8;

/// How many retries may ask for more than is known to work. Only the second comes after a backoff,
/// so a broker that also throttles rejects the first at any size.
const GROWING_RETRIES: u32 = 2;

/// How many fetches [`Mode::Holding`] lasts.
const HOLDING_FETCHES: u32 = 16;

/// How many fetches [`Mode::Spaced`] lasts. It has to end, because in that mode a broker that only
/// throttles gets small fetches.
const SPACED_FETCHES: u32 = 128;

/// Brokers such as NATS and SQS reject a fetch above their limit, and that looks like an outage.
///
/// A size that has worked is rarely the cause of an error, so it is retried unchanged. Only retries
/// are smaller: each fetch starts at its full size.
///
/// A smaller retry normally follows immediately, since after a backoff its success would say
/// nothing about the size, and each backoff is followed by a full fetch.
pub(super) struct FetchSize(Mutex<State>);

#[derive(Clone, Copy)]
struct State {
    /// The largest size that the broker has accepted since a fetch last had to be made smaller.
    accepted: usize,
    mode: Mode,
}

/// How fetches are retried. The numbers count the fetches until it is `Growing` again.
#[derive(Clone, Copy)]
enum Mode {
    /// The broker's limit may lie well above what is known to work, so retries move towards it.
    Growing,
    /// A larger size has just failed, so retries ask for what is known to work.
    Holding(u32),
    /// Only a single-message probe succeeded, and probes always follow a backoff. The broker may
    /// reject whatever immediately follows a rejected call, so every retry waits.
    Spaced(u32),
}

/// One call of a fetch of up to `max` messages.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) size: usize,
    /// Whether a backoff comes before it.
    pub(super) waits: bool,
    max: usize,
    /// The failed calls before it, except for smaller ones that were followed by a full one.
    errors: u32,
}

impl Attempt {
    pub(super) const fn first(max: usize) -> Self {
        Self { size: max, waits: false, max, errors: 0 }
    }
}

impl FetchSize {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State { accepted: 1, mode: Mode::Growing }))
    }

    /// Returns the attempt that follows a failed one.
    pub(super) fn retry(&self, failed: Attempt) -> Attempt {
        let State { accepted, mode } = *lock(&self.0);
        let max = failed.max;
        let is_spaced = matches!(mode, Mode::Spaced(_));
        if failed.size < max && !is_spaced {
            return Attempt { size: max, waits: true, ..failed };
        }

        let errors = failed.errors.wrapping_add(1);
        let accepted = accepted.min(max);
        let larger = (max / 2).clamp(accepted, accepted.saturating_mul(2));
        let size = match (mode, errors) {
            (Mode::Growing, 1..=GROWING_RETRIES) | (Mode::Spaced(_), 1) => larger,
            _ if is_probe(errors) => 1,
            _ => accepted,
        };
        Attempt { size, waits: size == max || is_spaced || is_probe(errors), max, errors }
    }

    /// Records that an attempt succeeded.
    pub(super) fn succeeded(&self, attempt: Attempt) {
        let Attempt { size, max, errors, .. } = attempt;
        let is_smaller = size < max;

        let mut state = lock(&self.0);
        state.accepted = if is_smaller { size } else { state.accepted.max(size) };
        state.mode = match state.mode {
            _ if is_smaller && is_probe(errors) => Mode::Spaced(SPACED_FETCHES),
            Mode::Growing if is_smaller && errors > GROWING_RETRIES => {
                Mode::Holding(HOLDING_FETCHES)
            }
            Mode::Holding(left @ 2..) => Mode::Holding(left - 1),
            Mode::Spaced(left @ 2..) => Mode::Spaced(left - 1),
            _ => Mode::Growing,
        };
    }
}

const fn is_probe(errors: u32) -> bool {
    errors.is_multiple_of(ERRORS_PER_PROBE)
}
