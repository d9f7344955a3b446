use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::queue::list::MAX_LIMIT;
use crate::store::{Detail, JobState};
use crate::{JobError, JobQueue, JobStatus};

/// A job in a queue. See [`pushed`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PushedJob<T> {
    /// The value.
    pub value: T,
    /// The id, key, group, due time, headers and so on.
    pub status: JobStatus,
}

/// Returns all jobs that are waiting, delayed, running or dead, oldest first. Jobs that were pushed in the same millisecond
/// may be in any order.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::{JobQueue, MemoryStore, testing};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let mails = JobQueue::<String>::builder("mails").build(&rt, MemoryStore::new())?;
/// mails.push(&"welcome".to_owned()).key("ada").await?;
///
/// let jobs = testing::pushed(&mails).await?;
/// assert_eq!((jobs[0].value.as_str(), jobs[0].status.key.as_deref()), ("welcome", Some("ada")));
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
///
/// # Errors
///
/// [`JobError`] if the store fails or a job is not a `T`.
///
/// # Cancel safety
///
/// Dropping the future loses nothing.
pub async fn pushed<T: 'static>(queue: &JobQueue<T>) -> Result<Vec<PushedJob<T>>, JobError> {
    let shared = &queue.shared;
    let mut jobs = Vec::new();
    for ids in ids(queue).await?.chunks(MAX_LIMIT) {
        let records = shared.store.find(&shared.info, ids.to_vec(), Detail::Full).await?;
        for status in records.into_iter().flatten().map(JobStatus::new) {
            // The job may have ended since it was listed.
            let Some(payload) = &status.payload else { continue };
            let value = queue.codec.decode(payload).map_err(|error| JobError::Decode {
                what: format!("the job {:?}", status.id),
                source: error.into_inner(),
            })?;
            jobs.push(PushedJob { value, status });
        }
    }
    jobs.sort_by_key(|job| Reverse(job.status.age));
    Ok(jobs)
}

async fn ids<T>(queue: &JobQueue<T>) -> Result<Vec<String>, JobError> {
    let (mut ids, mut seen) = (Vec::new(), BTreeSet::new());
    for state in [JobState::Dead, JobState::Running, JobState::Waiting, JobState::Delayed] {
        let mut after = None;
        loop {
            let page = queue.list(state).after(after).limit(MAX_LIMIT).await?;
            ids.extend(
                page.jobs.into_iter().map(|job| job.id).filter(|id| seen.insert(id.clone())),
            );
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(ids)
}
