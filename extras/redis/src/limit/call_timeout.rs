//! A timeout that doesn't blame the server for a call that wasn't polled.
//!
//! A call can take several polls, to connect or to load a script. If its caller stops polling in
//! between, a plain timeout would start an outage for all callers. So would a stall of the whole
//! process, because timers can fire before the sockets are read.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use mtaio::__private::grace_after_stall;
use mtaio::time::{Elapsed, timeout};
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

/// A poll is late if it comes this long after the call's wakeup.
const LATE_AFTER: Duration = Duration::from_millis(50);

/// Like [`timeout`], but starts over if `call` was polled late. A silent server causes no wakeups,
/// so it still times out. A timeout that is itself late first waits for [`grace_after_stall`].
pub(super) async fn call_timeout<F: Future>(
    rt: &DynRuntime,
    limit: Duration,
    mut call: Pin<&mut F>,
) -> Result<F::Output, Elapsed> {
    let wakeup =
        Arc::new(Wakeup { rt: rt.clone(), time: Mutex::default(), caller: AtomicWaker::new() });
    let waker = Waker::from(Arc::clone(&wakeup));

    loop {
        let mut was_late = false;
        let watched = poll_fn(|cx| {
            wakeup.caller.register(cx.waker());
            let woken = wakeup.time.lock().take();

            let polled = call.as_mut().poll(&mut Context::from_waker(&waker));
            was_late |= polled.is_pending() && woken.is_some_and(|at| rt.now() - at >= LATE_AFTER);
            polled
        });

        let elapsed = match timeout(rt, limit, watched).await {
            Ok(output) => return Ok(output),
            Err(_) if was_late => continue,
            Err(elapsed) => elapsed,
        };

        return match grace_after_stall(elapsed.waited().saturating_sub(limit)) {
            Some(grace) => timeout(rt, grace, call).await.map_err(|_| elapsed),
            None => Err(elapsed),
        };
    }
}

/// Records the first wakeup since the last poll.
struct Wakeup {
    rt: DynRuntime,
    time: Mutex<Option<Instant>>,
    caller: AtomicWaker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let now = self.rt.now();
        self.time.lock().get_or_insert(now);
        self.caller.wake();
    }
}
