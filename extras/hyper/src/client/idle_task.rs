//! A task that is spawned before its work is known.
//!
//! A request's destructor can't spawn one: it may run outside the runtime, where `StrictTokio` and
//! any runtime that calls `tokio::spawn` panic.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use mtaio::CancellationToken;
use mtaio_runtime::{Ambient, DynNetwork, RuntimeExt, Task};
use parking_lot::Mutex;

type Work = BoxFuture<'static, ()>;

/// Dropping it ends the task.
pub(super) struct IdleTask {
    task: Task<()>,
    work: Arc<Mutex<Option<Work>>>,
    /// Cancelled once `work` is set.
    has_work: CancellationToken,
}

impl IdleTask {
    pub(super) fn spawn(rt: &DynNetwork) -> Self {
        let work = Arc::new(Mutex::new(None::<Work>));
        let has_work = CancellationToken::new();

        let slot = Arc::clone(&work);
        let started = has_work.cancelled();
        let idle = async move {
            started.await;
            let work = slot.lock().take();
            if let Some(work) = work {
                work.await;
            }
        };
        let task = Ambient::empty().enter(|| rt.spawn_named("http-client-connect", idle));
        Self { task, work, has_work }
    }

    pub(super) fn run(self, work: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        *self.work.lock() = Some(Box::pin(work));
        self.has_work.cancel();
        self.task
    }
}
