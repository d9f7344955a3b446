//! Lets a shutdown wait for cleanup that continues in the background after a task was dropped, such as the release of a
//! lease. Otherwise the process could exit first.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem::{DropGuard, ManuallyDrop};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{DynRuntime, RuntimeExt};

use super::CancellationToken;
use crate::sync::{Shrink, lock};

/// How long a shutdown waits for cleanup after its tasks have ended.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The pending cleanups of one supervisor, or of one task of a scope. Each token is cancelled when its cleanup is done.
#[derive(Clone, Default)]
pub(crate) struct Cleanups(Arc<Mutex<Vec<CancellationToken>>>);

thread_local! {
    /// Set while a supervisor's or a scope's task is polled.
    /// It has no destructor, so that those of other thread-locals can use it.
    static CURRENT: ManuallyDrop<RefCell<Option<Cleanups>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

/// Makes the current task's supervisor or scope wait for `done` at the end of its shutdown. Does nothing in other tasks.
#[doc(hidden)]
pub fn delay_shutdown(done: &CancellationToken) {
    if let Some(cleanups) = CURRENT.with(|current| current.borrow().clone()) {
        let mut pending = lock(&cleanups.0);
        // Pruning only before the vector would grow keeps this O(1) amortized.
        if pending.len() == pending.capacity() {
            pending.retain(|done| !done.is_cancelled());
            pending.shrink_after_peak();
        }
        pending.push(done.clone());
    }
}

impl Cleanups {
    /// Runs `task`, and collects the cleanups that it registers.
    pub(crate) async fn collect_from(self, task: impl Future<Output = ()>) {
        let mut task = pin!(task);
        poll_fn(|cx| {
            let outer = CURRENT.with(|current| current.replace(Some(self.clone())));
            let _restore = DropGuard::new(outer, |outer| {
                CURRENT.with(|current| current.replace(outer));
            });
            task.as_mut().poll(cx)
        })
        .await;
    }

    pub(crate) async fn wait(&self, rt: &DynRuntime) {
        // The tokens stay in the list during the wait, so that a concurrent shutdown waits too.
        let mut pending = lock(&self.0).clone();
        pending.retain(|done| !done.is_cancelled());
        if pending.is_empty() {
            return;
        }
        let all = pin!(async {
            for done in pending {
                done.cancelled().await;
            }
        });
        select(all, pin!(rt.sleep(MAX_WAIT))).await;
        lock(&self.0).clear();
    }
}
