//! Pushing many jobs in chunks.

use std::fmt;
use std::sync::Arc;

use mtaio::{ConfigError, Retryable, with_causes};
use thiserror::Error;

use super::Shared;
use crate::store::{NewJob, StoreError};
use crate::sync::BoxFuture;
use crate::{JobQueue, Push, PushError};

/// A chunk ends when it reaches either of these.
const CHUNK_JOBS: usize = 1_000;
const CHUNK_BYTES: usize = 1 << 20;

/// The result of [`JobQueue::push_all`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PushSummary {
    /// Jobs that were stored.
    pub new: usize,
    /// Jobs that were skipped because their id was taken.
    pub duplicates: usize,
}

impl PushSummary {
    /// Returns the number of pushes that succeeded, including duplicates.
    pub const fn total(&self) -> usize {
        self.new + self.duplicates
    }
}

/// The error from [`JobQueue::push_all`]. To resume, skip the first `confirmed.total()` jobs.
///
/// When you retry, reuse the ids that are `in_doubt`.
#[derive(Debug, Error)]
#[non_exhaustive]
pub struct PushAllError {
    /// The first pushes, which succeeded.
    pub confirmed: PushSummary,
    /// The ids of the next jobs, which may or may not have been stored. Use the same ids when you push them again. No later
    /// job was stored.
    pub in_doubt: Vec<String>,
    /// The error of the first push that is not confirmed.
    pub source: PushError,
}

impl fmt::Display for PushAllError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        write!(f, "can't push all jobs: the first {} are confirmed", self.confirmed.total())
    }
}

impl Retryable for PushAllError {
    fn is_retryable(&self) -> bool {
        self.source.is_retryable()
    }
}

impl<T: 'static> JobQueue<T> {
    /// Stores many [pushes](Self::push) in order, which is much faster than awaiting one after another.
    ///
    /// The jobs are sent in chunks of up to 1,000 jobs or about 1 MiB. The iterator is only advanced when the previous chunk
    /// is stored, so only one chunk is encoded at a time. The call is not atomic. A push borrows its value: if you generate
    /// the values, collect them first, in batches if there are many.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::JobQueue;
    ///
    /// async fn invite(mails: &JobQueue<String>, tenant: u64, to: &[String]) -> anyhow::Result<()> {
    ///     mails.push_all(to.iter().map(|to| mails.push(to).group(tenant))).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`PushAllError`] at the first push that fails. It says which jobs were stored.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the first jobs may have been stored.
    #[must_use = "nothing is stored until it is awaited"]
    #[doc(alias = "bulk")]
    pub fn push_all<'a, I>(&'a self, pushes: I) -> BoxFuture<'a, Result<PushSummary, PushAllError>>
    where
        I: IntoIterator<Item = Push<'a, T>>,
        I::IntoIter: Send + 'a,
    {
        let chunks = self.encode_chunks(pushes.into_iter(), "the queue of `push_all`");
        Box::pin(push_all(&self.shared, chunks))
    }

    /// Encodes pushes lazily. A push for another queue is an error, which names the `expected` one.
    pub(crate) fn encode_chunks<'a>(
        &'a self,
        pushes: impl Iterator<Item = Push<'a, T>> + Send + 'a,
        expected: &'static str,
    ) -> Chunks<'a> {
        let shared = &self.shared;
        let mut jobs = pushes.fuse().map(move |push| {
            let queue = push.queue()?;
            if !Arc::ptr_eq(&queue.shared, shared) {
                let other = format!("{:?}", queue.name());
                return Err(ConfigError::new("queue", other, expected).into());
            }
            push.into_new_job().map(|(_, job)| job)
        });
        let mut invalid = None;
        Box::new(std::iter::from_fn(move || {
            let (mut chunk, mut bytes) = (Vec::new(), 0);
            while invalid.is_none() && chunk.len() < CHUNK_JOBS && bytes < CHUNK_BYTES {
                match jobs.next() {
                    Some(Ok(job)) => {
                        bytes += job.payload.len() + job.attributes.len();
                        chunk.push(job);
                    }
                    Some(Err(error)) => invalid = Some(error),
                    None => break,
                }
            }
            if chunk.is_empty() { invalid.take().map(Err) } else { Some(Ok(chunk)) }
        }))
    }
}

/// Chunks of jobs, none of them empty. An invalid push ends its chunk, and is the next item.
///
/// The iterator's type is erased because the compiler can't prove that a future is `Send` if it holds a closure whose
/// argument is a reference.
pub(crate) type Chunks<'a> = Box<dyn Iterator<Item = Result<Vec<NewJob>, PushError>> + Send + 'a>;

async fn push_all(queue: &Shared, chunks: Chunks<'_>) -> Result<PushSummary, PushAllError> {
    let mut confirmed = PushSummary::default();
    for chunk in chunks {
        let chunk =
            chunk.map_err(|source| PushAllError { confirmed, in_doubt: Vec::new(), source })?;
        confirmed = push_chunk(queue, chunk, confirmed).await?;
    }
    Ok(confirmed)
}

/// Stores a chunk, and adds its jobs to `confirmed`.
async fn push_chunk(
    queue: &Shared,
    chunk: Vec<NewJob>,
    mut confirmed: PushSummary,
) -> Result<PushSummary, PushAllError> {
    let ids: Vec<_> = chunk.iter().map(|job| job.id.clone()).collect();
    let failed = |confirmed, id: &String, in_doubt: &[String], error| PushAllError {
        confirmed,
        in_doubt: in_doubt.to_vec(),
        source: queue.push_failed(id.clone(), error),
    };
    let results = queue.store.push_all(&queue.info, chunk).await;
    let mut results = results.map_err(|error| failed(confirmed, &ids[0], &ids, error))?.into_iter();
    for (index, id) in ids.iter().enumerate() {
        match results.next() {
            Some(Ok(pushed)) => {
                queue.record_counts(pushed.counts);
                confirmed.new += usize::from(pushed.is_new);
                confirmed.duplicates += usize::from(!pushed.is_new);
            }
            Some(Err(error @ StoreError::Unavailable { .. })) => {
                return Err(failed(confirmed, id, &ids[index..=index], error));
            }
            Some(Err(error)) => return Err(failed(confirmed, id, &[], error)),
            None => {
                let error = StoreError::unavailable("the store returned too few results");
                return Err(failed(confirmed, id, &ids[index..], error));
            }
        }
    }
    Ok(confirmed)
}
