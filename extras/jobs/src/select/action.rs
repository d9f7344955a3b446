//! Applies an action to the jobs of a selection.

use std::collections::BTreeSet;
use std::time::Duration;

use mtaio_runtime::Runtime;

use super::scan::Scan;
use super::{Selection, invalid};
use crate::store::{Command, Condition, JobState, StoreError};

/// How many jobs one call changes. The queue's workers wait for each call.
const MAX_BATCH: usize = 250;

/// The interval between the batches of an action that is spread over time, unless they would be too large or empty.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Retry,
    Cancel,
    Remove,
    RunNow,
}

/// How far an action has come.
#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "only the admin service reads all of it")]
pub(crate) struct Progress {
    /// How many jobs matched at the start.
    pub(crate) total: usize,
    /// How many of those were changed, or no longer matched.
    pub(crate) done: usize,
    pub(crate) changed: usize,
}

/// An action whose jobs are known, and not yet changed.
pub(crate) struct Prepared<'a> {
    selection: &'a Selection,
    action: Action,
    scan: Scan<'a>,
    pub(crate) ids: Vec<String>,
}

impl Prepared<'_> {
    /// Calls `report` before the first batch, and after each one.
    pub(crate) async fn apply(self, mut report: impl FnMut(Progress)) -> Result<usize, StoreError> {
        let Self { selection, action, scan, ids } = self;
        let mut progress = Progress { total: ids.len(), done: 0, changed: 0 };
        report(progress);

        let rt = &selection.queue.info.rt;
        let began_at = rt.now();
        let per_job = selection.spread / u32::try_from(ids.len().max(1)).unwrap_or(u32::MAX);
        for batch in ids.chunks(batch_size(per_job)) {
            let done = u32::try_from(progress.done).unwrap_or(u32::MAX);
            rt.sleep_until(began_at.saturating_add(per_job.saturating_mul(done))).await;
            let matching = scan.confirm(batch.to_vec()).await?;
            progress.changed += selection.change(action, matching).await?;
            progress.done += batch.len();
            report(progress);
        }
        Ok(progress.changed)
    }
}

impl Selection {
    pub(super) async fn apply(&self, action: Action) -> Result<usize, StoreError> {
        self.prepare(action).await?.apply(|_| {}).await
    }

    pub(crate) async fn prepare(&self, action: Action) -> Result<Prepared<'_>, StoreError> {
        self.check(action)?;
        let mut scan = Scan::new(self)?;
        let ids = read_ids(&mut scan).await?;
        Ok(Prepared { selection: self, action, scan, ids })
    }

    /// Checks that the action applies to the selected jobs.
    pub(crate) fn check(&self, action: Action) -> Result<(), StoreError> {
        let state = self.state;
        match action {
            Action::Retry if state != JobState::Dead => Err(invalid("state", state, "Dead")),
            Action::RunNow if state != JobState::Delayed => Err(invalid("state", state, "Delayed")),
            Action::RunNow if self.criteria.delay_reason.is_none() => {
                Err(invalid("delay_reason", None::<()>, "a reason, such as `awaiting_retry()`"))
            }
            _ if state.is_final() && state != JobState::Dead => {
                Err(invalid("state", state, "Waiting, Delayed, Running or Dead"))
            }
            _ => Ok(()),
        }?;
        self.check_filters()
    }

    async fn change(&self, action: Action, ids: Vec<String>) -> Result<usize, StoreError> {
        let queue = &*self.queue;
        let condition = Condition { state: self.state, delay_reason: self.criteria.delay_reason };
        match action {
            _ if ids.is_empty() => Ok(0),
            Action::Retry => queue.store.retry(&queue.info, ids).await,
            Action::Cancel => queue.cancel_if(ids, Some(condition)).await,
            Action::Remove if self.state == JobState::Dead => queue.remove_dead(ids).await,
            Action::Remove => {
                let removed = queue.control(Command::RemoveIf(ids.clone(), condition)).await?;
                queue.wake_waiters(ids.iter().map(String::as_str));
                Ok(removed)
            }
            Action::RunNow => queue.control(Command::RunNow(ids, condition.delay_reason)).await,
        }
    }
}

/// Reads all ids before any job is changed, since a job that was changed can come back further down the list.
async fn read_ids(scan: &mut Scan<'_>) -> Result<Vec<String>, StoreError> {
    let mut ids = Vec::new();
    while let Some(jobs) = scan.next_page().await? {
        ids.extend(jobs.into_iter().map(|job| job.id));
    }
    // A job that moves while the pages are read may be listed twice.
    let mut seen = BTreeSet::new();
    let is_first: Vec<bool> = ids.iter().map(|id| seen.insert(id)).collect();
    Ok(ids.into_iter().zip(is_first).filter_map(|(id, is_first)| is_first.then_some(id)).collect())
}

fn batch_size(per_job: Duration) -> usize {
    let jobs = BATCH_INTERVAL.as_nanos().checked_div(per_job.as_nanos());
    jobs.map_or(MAX_BATCH, |jobs| jobs.clamp(1, MAX_BATCH as u128) as usize)
}
