//! Warns of jobs that no kind runs, as after a kind was renamed or removed.

use std::future::pending;
use std::time::Duration;

use mtaio_runtime::RuntimeExt;

use super::Jobs;
use crate::log;
use crate::queue::Shared;
use crate::queue::internal::InternalQueue;
use crate::store::{QueueInfo, StoreError};

/// How long a job must have been ready. During a deploy, another release may run the kinds that this one doesn't know.
const MIN_WAIT: Duration = Duration::from_secs(60);

const INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The maximum number of queues that one check looks at.
const MAX_QUEUES: usize = 1_000;

impl<C> Jobs<C> {
    /// Never returns.
    pub(super) async fn keep_reporting_orphans(&self) {
        // Other stores may apply the default limits of a call to the queue that it counts.
        let kind = self.kinds.first().filter(|kind| kind.shared.features.lifecycle);
        let Some(kind) = kind.filter(|_| cfg!(feature = "tracing")) else { return pending().await };
        self.rt.sleep(MIN_WAIT * 2).await;
        loop {
            // The keepers report failures of the store.
            let _ = self.report_orphans(&kind.shared).await;
            self.rt.sleep(INTERVAL).await;
        }
    }

    async fn report_orphans(&self, Shared { store, info, .. }: &Shared) -> Result<(), StoreError> {
        for name in store.queue_names(info, MAX_QUEUES).await? {
            if InternalQueue::matches(&name) || self.kinds.iter().any(|kind| kind.name == name) {
                continue;
            }
            let counts = store.counts(&QueueInfo::new(&*name, self.rt.clone())).await?;
            if counts.running == 0 && !counts.is_paused && counts.delay >= Some(MIN_WAIT) {
                log::orphaned(&name, counts.jobs());
            }
        }
        Ok(())
    }
}
