//! The rule for a timeout that fires after the process has stalled.

use std::time::Duration;

/// A timeout that is noticed this late shows that the process was stalled.
const MIN_LATENESS: Duration = Duration::from_millis(50);

const GRACE: Duration = Duration::from_millis(20);

/// Returns how much longer a timeout on a socket waits if it is noticed `lateness` after its
/// deadline. Grant this only once per timeout.
///
/// When a stalled process resumes, its timers can fire before its sockets are read, although the
/// data arrived in time. Plain timers don't get this grace, because it would delay every late
/// sleep, and make caches keep outdated values.
pub fn grace_after_stall(lateness: Duration) -> Option<Duration> {
    (lateness >= MIN_LATENESS).then_some(GRACE)
}
