//! Lets a client tell endpoints that an attempt is stuck in its connect.
//!
//! An attempt that its caller abandons usually says nothing about the endpoint. But if callers
//! always give up before the connect timeout, a host that is switched off would never be ejected.

use std::cell::Cell;

thread_local! {
    /// A counter rather than a flag, so that nested observers all see a report.
    static REPORTS: Cell<u32> = const { Cell::new(0) };
}

/// Reports that the attempt being polled has waited too long for a connection. If it is dropped
/// before its next poll, that counts as a failure of its endpoint.
#[cfg(feature = "http")]
pub fn report_stalled_connect() {
    REPORTS.update(|reports| reports.wrapping_add(1));
}

/// Runs `poll`, and also returns whether it has reported a stalled connect.
#[cfg(feature = "policy")]
pub(crate) fn observe<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    let before = REPORTS.get();
    let polled = poll();
    (polled, REPORTS.get() != before)
}
