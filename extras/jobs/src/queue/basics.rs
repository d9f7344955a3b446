//! Building a queue and pushing a job, which open the type's page in rustdoc.

use crate::{JobQueue, JobQueueBuilder, Push};

impl<T: 'static> JobQueue<T> {
    /// Returns a builder for the queue with this name, which has 1 to 200 bytes.
    ///
    /// Values are stored as [`Json`](mtaio::cache::Json), unless you set another
    /// [`codec`](JobQueueBuilder::codec).
    pub fn builder(name: impl Into<String>) -> JobQueueBuilder<T> {
        JobQueueBuilder::new(name.into())
    }

    /// Pushes a job. It is stored once the returned [`Push`] has been awaited successfully.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let store = mtaio_jobs::MemoryStore::new();
    /// # let invoices = mtaio_jobs::JobQueue::<u32>::builder("invoices").build(&rt, store)?;
    /// invoices.push(&17).await?;
    /// invoices.push(&18).delay(Duration::from_hours(1)).await?;
    ///
    /// let counts = invoices.counts().await?;
    /// assert_eq!((counts.waiting, counts.delayed), (1, 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`PushError`](crate::PushError) if the queue is full, the job is too large, or the store can't be reached.
    pub fn push<'a>(&'a self, job: &'a T) -> Push<'a, T> {
        (self.prepare)(job, Push::new(Some(self), job))
    }
}
