//! Building a queue, pushing a job and running workers, which open the type's page in rustdoc.

use crate::{JobQueue, JobQueueBuilder, Push, Run};

impl<T: 'static> JobQueue<T> {
    /// Returns a builder for the queue with this name, which has 1 to 200 bytes.
    ///
    /// Values are stored as [`Json`](mtaio_core::cache::Json), unless you set another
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
    /// invoices.push(&18).delay(Duration::from_secs(3_600)).await?;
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
    pub const fn push<'a>(&'a self, job: &'a T) -> Push<'a, T> {
        Push::new(Some(self), job)
    }

    /// Runs up to `workers` jobs concurrently by calling `work` for each.
    ///
    /// `Ok` finishes the job. After an error or a panic it is retried, possibly by another process, unless it has used up
    /// its [attempts](crate::JobQueueBuilder::max_attempts) or the error is a [`GiveUp`](crate::GiveUp).
    ///
    /// `work` may borrow. All jobs run in the task that awaits the [`Run`], unless it is
    /// [`spawned`](Run::spawned).
    ///
    /// As with a [registered](crate::JobsBuilder::register) handler, stopping `work` doesn't stop
    /// what it has handed to another thread or task.
    ///
    /// `work` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio_core::callback::Callback#keeping-state).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::Job;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let store = mtaio_jobs::MemoryStore::new();
    /// # let invoices = mtaio_jobs::JobQueue::<u32>::builder("invoices").build(&rt, store)?;
    /// async fn send(invoice: Job<u32>) -> anyhow::Result<()> {
    ///     anyhow::ensure!(invoice.attempt() > 1, "the mail server is restarting");
    ///     Ok(())
    /// }
    ///
    /// invoices.push(&17).await?;
    ///
    /// // `until_empty` suits a script or a test. A service keeps waiting for new jobs, with
    /// // `.until(&stop).drain_within(Duration::from_secs(10))` instead.
    /// let summary = invoices.run(4, send).until_empty().await.into_result()?;
    /// assert_eq!((summary.failed, summary.succeeded), (1, 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn run<F>(&self, workers: usize, work: F) -> Run<'_, T, F> {
        Run::new(self, workers, work)
    }
}
