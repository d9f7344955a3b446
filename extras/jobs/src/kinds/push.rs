use super::{JobKind, Jobs};
use crate::sync::BoxFuture;
use crate::{Push, PushAllError, PushSummary};

impl<C> Jobs<C> {
    /// Pushes a job to the queue of its kind, with the options that the kind [prepares](JobKind::prepare). It is stored once
    /// the returned [`Push`] has been awaited successfully.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{JobKind, Jobs, MemoryStore, Push};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Invoice(u32);
    ///
    /// impl JobKind for Invoice {
    ///     const NAME: &str = "invoice";
    ///
    ///     fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
    ///         push.id(format!("order-{}", self.0))
    ///     }
    /// }
    ///
    /// let jobs = Jobs::<()>::builder(&rt, MemoryStore::new()).declare::<Invoice>().build()?;
    /// assert_eq!(jobs.push(&Invoice(17)).await?.id, "order-17");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`JobQueue::push`](crate::JobQueue::push), and [`PushError::Invalid`](crate::PushError::Invalid) if the kind is not registered.
    #[doc(alias("enqueue", "insert"))]
    pub fn push<'a, K: JobKind>(&'a self, job: &'a K) -> Push<'a, K> {
        job.prepare(Push::new(self.find(), job))
    }

    /// Stores many [pushes](Self::push) of one kind in order. See
    /// [`JobQueue::push_all`](crate::JobQueue::push_all).
    ///
    /// # Errors
    ///
    /// [`PushAllError`] at the first push that fails, or if the kind is not registered.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the first jobs may have been stored.
    #[must_use = "nothing is stored until it is awaited"]
    #[doc(alias("bulk", "InsertMany", "addBulk"))]
    pub fn push_all<'a, K, I>(
        &'a self,
        pushes: I,
    ) -> BoxFuture<'a, Result<PushSummary, PushAllError>>
    where
        K: JobKind,
        I: IntoIterator<Item = Push<'a, K>>,
        I::IntoIter: Send + 'a,
    {
        match self.queue() {
            Ok(queue) => queue.push_all(pushes),
            Err(error) => {
                Box::pin(async { Err(crate::__private::push_all_failed(0, error.into())) })
            }
        }
    }
}
