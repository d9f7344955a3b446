//! Limits the statements that keep running on the server after their callers have stopped waiting.
//!
//! A call that times out or is dropped closes its connection, and the pool opens another. But a backend that waits for a
//! lock or a synchronous standby doesn't notice, so a pool of any size could take all of the server's connections. To the
//! client, such a call looks like one on a dead connection, which must be replaced. Only the server can tell them apart.

use parking_lot::Mutex;

use crate::driver::Param;

/// New calls wait while the server still runs this many abandoned ones.
const MAX_RUNNING: u64 = 4;

/// Counts the statements that have the tag `$1`. A backend that waits for its client doesn't count: its connection is
/// dead, and it can stay for hours without saying anything about the server's health.
pub(crate) const COUNT_RUNNING: &str = "select pg_catalog.int8send(count(*)) from pg_catalog.pg_stat_activity \
    where state = 'active' and wait_event_type is distinct from 'Client' \
    and pg_catalog.strpos(query, pg_catalog.convert_from($1, 'UTF8')) > 0";

/// The calls of one store.
pub(crate) struct Calls {
    /// A comment that identifies the store's statements in `pg_stat_activity`.
    tag: String,
    totals: Mutex<Totals>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    started: u64,
    completed: u64,
    abandoned: u64,
    /// The abandoned calls that are known to have ended on the server.
    gone: u64,
}

impl Calls {
    pub(crate) fn new(id: u64) -> Self {
        Self { tag: format!(" /* mtaio {id:016x} */"), totals: Mutex::default() }
    }

    pub(crate) fn tagged(&self, sql: &str) -> String {
        [sql, &self.tag].concat()
    }

    /// Returns the parameter of [`COUNT_RUNNING`].
    pub(crate) fn tag(&self) -> Param<'_> {
        Param::Bytes(Some(self.tag.as_bytes()))
    }

    /// Counts a call, which is abandoned unless it is completed.
    pub(crate) fn start(&self) -> Call<'_> {
        self.totals.lock().started += 1;
        Call { calls: self, is_complete: false }
    }

    /// Returns the totals so far, if so many abandoned calls may be running that the server has to be asked.
    pub(crate) fn needs_count(&self) -> Option<Totals> {
        let totals = *self.totals.lock();
        (totals.abandoned - totals.gone >= MAX_RUNNING).then_some(totals)
    }

    /// Records the result of a [`COUNT_RUNNING`] that was sent after `before`. Returns the number of abandoned calls that are
    /// still running, if there are too many.
    pub(crate) fn record_count(&self, before: Totals, running: u64) -> Option<u64> {
        let mut totals = self.totals.lock();
        // Any call that was in flight during the count may be part of it.
        let in_flight = totals.started - before.completed - before.abandoned;
        let stalled = running.saturating_sub(in_flight);
        totals.gone = before.abandoned.saturating_sub(stalled);
        (stalled >= MAX_RUNNING).then_some(stalled)
    }
}

/// A statement in flight.
pub(crate) struct Call<'a> {
    calls: &'a Calls,
    is_complete: bool,
}

impl Call<'_> {
    pub(crate) fn complete(mut self) {
        self.is_complete = true;
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut totals = self.calls.totals.lock();
        if self.is_complete {
            totals.completed += 1;
        } else {
            totals.abandoned += 1;
        }
    }
}
