//! Warns when every call is cut short: it times out, or its caller drops it.
//!
//! A call that is cut short takes its connect or its connection with it. So if connecting takes
//! longer than callers wait, each call starts over, and none ever completes. Connecting in the
//! background would end that, but could take the only slot of a pool from a lease's renewal.

use std::mem;
use std::time::Duration;

use mtaio::__private::LogLimit;
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

use crate::log;
use crate::schema::Schema;

/// How long calls have to be cut short before the first warning.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// How much of the idle time between two calls counts towards [`WARN_AFTER`]. So an old cancelled
/// call causes no warning, but rare calls that all fail still do.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Tracks the calls of one store that were cut short.
#[derive(Default)]
pub(crate) struct Unfinished(Mutex<State>);

struct State {
    streak: Option<Streak>,
    warnings: LogLimit,
}

impl Default for State {
    fn default() -> Self {
        Self { streak: None, warnings: LogLimit::new(WARNING_INTERVAL) }
    }
}

/// The calls that were cut short since the last one that completed.
#[derive(Clone, Copy)]
struct Streak {
    /// The time from the end of the first to the end of the last, without long idle periods.
    length: Duration,
    last_end: Instant,
}

impl Unfinished {
    /// Tracks a call, which counts as cut short unless it is completed.
    pub(crate) fn start<'a>(&'a self, rt: &'a DynRuntime, schema: &'a Schema) -> PendingCall<'a> {
        PendingCall { unfinished: self, rt, schema, started: rt.now() }
    }

    /// Records a call that was cut short at `now`. Returns whether a warning is due.
    fn record(&self, waited: Duration, now: Instant) -> bool {
        let mut state = self.0.lock();
        let length = state.streak.map_or(Duration::ZERO, |streak| {
            let gap = now.saturating_duration_since(streak.last_end);
            streak.length.saturating_add(gap.min(waited.saturating_add(MAX_IDLE)))
        });
        state.streak = Some(Streak { length, last_end: now });

        length >= WARN_AFTER && state.warnings.admits(now)
    }
}

/// A call without a result yet.
pub(crate) struct PendingCall<'a> {
    unfinished: &'a Unfinished,
    rt: &'a DynRuntime,
    schema: &'a Schema,
    started: Instant,
}

impl PendingCall<'_> {
    /// Records that the driver has returned a result. An error counts too: it names its own cause.
    pub(crate) fn complete(self) {
        self.unfinished.0.lock().streak = None;
        mem::forget(self);
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let now = self.rt.now();
        let waited = now.saturating_duration_since(self.started);
        if self.unfinished.record(waited, now) {
            log::calls_never_complete(self.schema.name(), waited);
        }
    }
}
