//! Watches the leases of a batch on behalf of its many outputs.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

/// How long a check of the leases is trusted. Their timers are no more precise than this.
const MAX_AGE: Duration = Duration::from_millis(1);

/// Awaits `lost`, which is expensive to poll, and skips the polls that can't bring news.
///
/// Wakeups alone aren't enough: after a stall, the work can be polled before a lease's timer fires.
/// So `lost` is also polled if time has passed.
pub(super) async fn watch(mut lost: BoxFuture<'_, ()>, rt: &DynRuntime) {
    let wakeup = Arc::new(Wakeup::default());
    let waker = Waker::from(Arc::clone(&wakeup));
    let mut trusted_until = Instant::ZERO;

    poll_fn(|cx| {
        wakeup.task.register(cx.waker());
        if !wakeup.is_woken.swap(false, Ordering::AcqRel) && rt.now() < trusted_until {
            return Poll::Pending;
        }

        let polled = lost.as_mut().poll(&mut Context::from_waker(&waker));
        // Counted from the end of the check, which can itself take that long for a large batch.
        trusted_until = rt.now().saturating_add(MAX_AGE);
        polled
    })
    .await;
}

#[derive(Default)]
struct Wakeup {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}
