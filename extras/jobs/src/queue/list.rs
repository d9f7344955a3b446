//! Listing jobs, one page at a time.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use mtaio::ConfigError;

use super::criteria::Criteria;
use super::{Shared, check_group};
use crate::store::{Filter, JobState, RecordPage, StoreError};
use crate::{JobQueue, JobStatus};

/// The maximum number of jobs or groups that one call returns.
pub(crate) const MAX_LIMIT: usize = 1_000;

/// A store may return short pages. A page is filled with at most this many calls.
const MAX_CALLS: usize = 8;

/// A request for a page of jobs, which can be configured before it is awaited. See [`JobQueue::list`].
///
/// # Cancel safety
///
/// Dropping the future loses nothing.
#[must_use = "nothing is read until it is awaited"]
pub struct List {
    queue: Arc<Shared>,
    filter: Filter,
    criteria: Criteria,
    after: Option<String>,
    limit: usize,
}

/// A page of a [list](JobQueue::list).
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct JobPage {
    /// The jobs. A page may be short or empty even if more pages follow.
    pub jobs: Vec<JobStatus>,
    /// The position to pass to [`List::after`] for the next page, or `None` at the end of the list. It is safe in a URL.
    pub next: Option<String>,
}

impl<T> JobQueue<T> {
    /// Lists the jobs in one state. A page costs the same however many jobs the queue has.
    ///
    /// A job that stays in the state while you read the pages is never skipped. One that is running or has just become due may
    /// be listed twice.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{JobQueue, JobState};
    ///
    /// async fn print_dead(mails: &JobQueue<String>) -> anyhow::Result<()> {
    ///     let mut after = None;
    ///     loop {
    ///         let page = mails.list(JobState::Dead).after(after).await?;
    ///         page.jobs.iter().for_each(|job| println!("{}: {:?}", job.id, job.last_error));
    ///         after = page.next;
    ///         if after.is_none() {
    ///             return Ok(());
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or if an option is invalid.
    pub fn list(&self, state: JobState) -> List {
        List::new(&self.shared, Filter::State(state))
    }
}

impl List {
    pub(crate) fn new(queue: &Arc<Shared>, filter: Filter) -> Self {
        Self {
            queue: Arc::clone(queue),
            filter,
            criteria: Criteria::default(),
            after: None,
            limit: 100,
        }
    }

    #[cfg(feature = "admin")]
    pub(crate) fn matching(self, criteria: Criteria) -> Self {
        Self { criteria, ..self }
    }

    /// Lists only the jobs of this group. Jobs that have succeeded or were cancelled no longer belong to a group.
    pub fn group(mut self, name: impl ToString) -> Self {
        let state = match self.filter {
            Filter::State(state) => Some(state),
            Filter::Group { state, .. } => state,
        };
        self.filter = Filter::Group { name: name.to_string(), state };
        self
    }

    /// Continues after the [previous page](JobPage::next) of the same list. Default: from the start.
    pub fn after(mut self, position: impl Into<Option<String>>) -> Self {
        self.after = position.into();
        self
    }

    /// Sets the maximum number of jobs on the page: 1 to 1,000. Default: 100.
    ///
    /// A limit that is out of range makes the call fail with `StoreError::Refused`.
    pub const fn limit(mut self, jobs: usize) -> Self {
        self.limit = jobs;
        self
    }

    async fn read(self) -> Result<JobPage, StoreError> {
        let Self { filter, after, limit, .. } = &self;
        let limit = *limit;
        check_limit(limit)?;
        if let Filter::Group { name, .. } = filter {
            check_group(name)?;
        }
        let mut page = JobPage { jobs: Vec::new(), next: after.clone() };
        for _ in 0..MAX_CALLS {
            let room = limit - page.jobs.len();
            let part = self.read_part(page.next, room).await?;
            page.jobs.extend(part.jobs.into_iter().map(JobStatus::new));
            page.next = part.next;
            if page.next.is_none() || page.jobs.len() >= limit {
                break;
            }
        }
        Ok(page)
    }

    /// Reads up to `room` jobs that match.
    async fn read_part(
        &self,
        after: Option<String>,
        room: usize,
    ) -> Result<RecordPage, StoreError> {
        let Self { queue, filter, criteria, .. } = self;
        let mut limit = if *criteria == Criteria::default() { room } else { MAX_LIMIT };
        loop {
            let mut part =
                queue.store.list(&queue.info, filter.clone(), after.clone(), limit).await?;
            let mut matches = part.jobs.iter().enumerate().filter(|(_, job)| criteria.matches(job));
            match matches.nth(room) {
                // There is only a cursor for the end of a page, so read a shorter one.
                Some((first_extra, _)) if first_extra < limit => limit = first_extra,
                _ => {
                    part.jobs.retain(|job| criteria.matches(job));
                    return Ok(part);
                }
            }
        }
    }
}

pub(crate) fn check_limit(limit: usize) -> Result<(), StoreError> {
    if (1..=MAX_LIMIT).contains(&limit) {
        return Ok(());
    }
    Err(StoreError::refused(ConfigError::new("limit", limit.to_string(), "1 to 1000").to_string()))
}

impl IntoFuture for List {
    type Output = Result<JobPage, StoreError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.read())
    }
}

impl fmt::Debug for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { filter, limit, .. } = self;
        f.debug_struct("List").field("filter", filter).field("limit", limit).finish_non_exhaustive()
    }
}
