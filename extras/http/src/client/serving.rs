//! Tells the failure of one route from the outage of its host.
//!
//! If the breaker ignored slow 5xx responses too, one health check would hide an overload for good.
//! Upstreams count every 5xx response, because an ejection locks out nobody.

use std::time::Duration;

use mtaio::Instant;
use parking_lot::Mutex;

use super::error::Failure;

/// How long after a success a host counts as serving.
const SERVING_FOR: Duration = Duration::from_secs(1);

/// A failure that takes this long has cost its caller and its host something.
const SLOW: Duration = Duration::from_millis(250);

/// When a host last sent a response that wasn't a failure.
#[derive(Default)]
pub(super) struct LastSuccess(Mutex<Option<Instant>>);

impl LastSuccess {
    /// Records the end of an attempt, and returns whether the breaker should ignore it.
    ///
    /// A prompt 5xx from a host that serves other requests is about this request, so it must not lock
    /// out the others. A slow one counts, because the host may be overloaded.
    pub(super) fn record(&self, failure: Option<Failure>, began: Instant, now: Instant) -> bool {
        match failure {
            None => {
                *self.0.lock() = Some(now);
                false
            }
            Some(Failure::Status { status, .. }) if status.is_server_error() => {
                let is_serving = self.0.lock().is_some_and(|at| now < at + SERVING_FOR);
                is_serving && now < began + SLOW
            }
            Some(_) => false,
        }
    }
}
