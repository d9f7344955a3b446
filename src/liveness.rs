//! Detects whether a runtime has shut down.

use std::future::poll_fn;
use std::task::Poll;

use futures_util::FutureExt;
use mtaio_runtime::{JoinError, Runtime, RuntimeExt};

/// Returns whether `rt` has shut down. If so, its timers stay pending forever, and it drops new tasks immediately.
///
/// [`Runtime`] has no method for this. But every adapter returns [`JoinError::RuntimeGone`] immediately for a task
/// spawned after shutdown, so this spawns an empty one. That costs more than checking a flag, so call it once per wait,
/// not on every poll.
pub(crate) fn has_ended<R: Runtime>(rt: &R) -> bool {
    // Unlike `async {}`, this future has no size, so boxing it in debug builds allocates nothing.
    let probe = rt.spawn_named("liveness probe", poll_fn(|_| Poll::Ready(())));
    // On a live runtime, the task is either still pending or has completed.
    matches!(probe.now_or_never(), Some(Err(JoinError::RuntimeGone)))
}
