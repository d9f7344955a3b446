//! What `mtaio-postgres` needs to push and finish jobs inside a user's transaction, past the queue's [`JobStore`].

use std::time::Duration;

use mtaio::ConfigError;

use crate::queue::push_all::Chunks;
use crate::store::{JobStore, QueueInfo, StoreError};
use crate::{Job, JobQueue, Push, PushAllError, PushError, PushSummary};

/// Returns the queue that a push is for.
pub fn queue_of<'a, T>(push: &Push<'a, T>) -> Result<&'a JobQueue<T>, ConfigError> {
    push.queue()
}

/// Returns a queue's store, if it is an `S`.
pub fn store_of<S: JobStore, T>(queue: &JobQueue<T>) -> Option<&S> {
    queue.shared.store.as_any()?.downcast_ref()
}

/// Returns a queue's settings, unless it is known to keep its jobs somewhere other than `store` does.
pub fn settings_in<'a, T>(
    queue: &'a JobQueue<T>,
    store: &impl JobStore,
) -> Result<&'a QueueInfo, ConfigError> {
    match queue.shared.store.storage_location() {
        Some(found) if store.storage_location().is_some_and(|expected| expected != found) => {
            let value = format!("{:?} in {found}", queue.name());
            Err(ConfigError::new("queue", value, "a queue in this store's schema"))
        }
        _ => Ok(&queue.shared.info),
    }
}

/// Returns the rest of the attempt's timeout, which a deadline inside the handler doesn't shorten.
pub fn time_left<T>(job: &Job<T>) -> Option<Duration> {
    job.time_left()
}

/// Encodes pushes in the chunks of [`JobQueue::push_all`].
pub fn chunks<'a, T: 'static>(
    queue: &'a JobQueue<T>,
    pushes: impl Iterator<Item = Push<'a, T>> + Send + 'a,
) -> Chunks<'a> {
    queue.encode_chunks(pushes, "the queue of the first push")
}

/// Counts and logs a rejected push, and returns its error.
pub fn push_failed<T>(queue: &JobQueue<T>, id: String, source: StoreError) -> PushError {
    queue.shared.push_failed(id, source)
}

/// Returns the error for a push that failed after `appended` others, with no job in doubt.
pub const fn push_all_failed(appended: usize, source: PushError) -> PushAllError {
    let confirmed = PushSummary { new: appended, duplicates: 0 };
    PushAllError { confirmed, in_doubt: Vec::new(), source }
}
