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
const MIN_WAIT: Duration = Duration::from_mins(1);

const INTERVAL: Duration = Duration::from_hours(1);

/// The maximum number of queues that one check looks at, without the internal queues of schedules.
const MAX_QUEUES: usize = 1_000;

/// The maximum number of names that one call reads. A schedule's internal queues stay after it is
/// removed, so they can far outnumber the others.
const MAX_NAMES: usize = 64_000;

impl<C> Jobs<C> {
    /// Never returns.
    pub(super) async fn keep_reporting_orphans(&self) {
        let kind = self.kinds.first().filter(|_| cfg!(feature = "tracing"));
        let Some(kind) = kind else { return pending().await };
        self.rt.sleep(MIN_WAIT * 2).await;
        loop {
            // The keepers report failures of the store.
            let _ = self.report_orphans(&kind.shared).await;
            self.rt.sleep(INTERVAL).await;
        }
    }

    async fn report_orphans(&self, queue: &Shared) -> Result<(), StoreError> {
        for name in user_queues(queue).await? {
            if self.kinds.iter().any(|kind| kind.name == name) {
                continue;
            }
            let counts = queue.store.counts(&QueueInfo::new(&*name, self.rt.clone())).await?;
            if counts.running == 0 && !counts.is_paused && counts.delay >= Some(MIN_WAIT) {
                log::orphaned(&name, counts.jobs());
            }
        }
        Ok(())
    }
}

/// Returns the names of up to [`MAX_QUEUES`] queues that aren't internal.
///
/// Stores can't filter or page their names, so this asks for more until it has enough.
async fn user_queues(Shared { store, info, .. }: &Shared) -> Result<Vec<String>, StoreError> {
    let mut limit = MAX_QUEUES;
    loop {
        let mut names = store.queue_names(info, limit).await?;
        let is_last_call = names.len() < limit || limit >= MAX_NAMES;

        names.retain(|name| !InternalQueue::matches(name));
        if is_last_call || names.len() >= MAX_QUEUES {
            names.truncate(MAX_QUEUES);
            return Ok(names);
        }
        limit *= 4;
    }
}
