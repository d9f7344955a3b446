//! Reads the jobs of a selection.

use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::{Selection, invalid};
use crate::queue::check_group;
use crate::queue::list::MAX_LIMIT;
use crate::store::{Detail, Filter, JobRecord, JobState, StoreError};

/// Stores round their times to milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// The store's clock may fall behind ours by one part in this many.
const MAX_DRIFT: u32 = 1_000;

/// One pass over the jobs of a selection. It leaves out jobs that were pushed, or have died, since it began.
pub(crate) struct Scan<'a> {
    selection: &'a Selection,
    began_at: Instant,
    cursor: Option<String>,
    is_over: bool,
    /// How many jobs were read, whether or not they match.
    pub(crate) scanned: usize,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(selection: &'a Selection) -> Result<Self, StoreError> {
        selection.check_filters()?;
        let began_at = selection.queue.info.rt.now();
        Ok(Self { selection, began_at, cursor: None, is_over: false, scanned: 0 })
    }

    pub(crate) const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the matches on the next page, of which there may be none, or `None` after the last page.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<JobRecord>>, StoreError> {
        if self.is_over {
            return Ok(None);
        }
        let Selection { queue, state, group, .. } = self.selection;
        let filter = match group.clone() {
            Some(name) => Filter::Group { name, state: Some(*state) },
            None => Filter::State(*state),
        };
        // The memory store replies without yielding, which would starve the workers on this thread.
        self.selection.queue.info.rt.yield_now().await;
        let min_age = self.min_age();
        let mut page = queue.store.list(&queue.info, filter, self.cursor.take(), MAX_LIMIT).await?;
        self.scanned += page.jobs.len();
        self.is_over = page.next.is_none();
        self.cursor = page.next;
        page.jobs.retain(|job| self.matches(job, min_age));
        Ok(Some(page.jobs))
    }

    /// Looks up jobs that this scan has found, and returns the ids of those that still match.
    pub(super) async fn confirm(&self, ids: Vec<String>) -> Result<Vec<String>, StoreError> {
        self.selection.queue.info.rt.yield_now().await;
        let (queue, min_age) = (&self.selection.queue, self.min_age());
        let jobs = queue.store.find(&queue.info, ids, Detail::Summary).await?.into_iter().flatten();
        Ok(jobs.filter(|job| self.matches(job, min_age)).map(|job| job.id).collect())
    }

    /// The least age that a call made now can report for an event from before the scan. Comparing ages rather than times
    /// makes the offset of the store's clock irrelevant.
    fn min_age(&self) -> Duration {
        let elapsed = self.selection.queue.info.rt.now().saturating_duration_since(self.began_at);
        let elapsed = elapsed.saturating_add(self.selection.backdating);
        elapsed.saturating_sub(ROUNDING + elapsed / MAX_DRIFT)
    }

    fn matches(&self, job: &JobRecord, min_age: Duration) -> bool {
        job.state == self.selection.state
            && [job.age, job.dead_for].into_iter().flatten().all(|age| age >= min_age)
            && self.selection.criteria.matches(job)
    }
}

impl Selection {
    pub(super) fn check_filters(&self) -> Result<(), StoreError> {
        let Self { state, group, criteria, .. } = self;
        if let Some(name) = group {
            check_group(name)?;
        }
        if criteria.delay_reason.is_some() && *state != JobState::Delayed {
            return Err(invalid("state", state, "Delayed, since a `delay_reason` is set"));
        }
        Ok(())
    }
}
