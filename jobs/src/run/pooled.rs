//! The run of one queue as a member of a [pool](super::pool).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use mtaio_core::callback::Callback;
use mtaio_runtime::RuntimeExt;

use super::link::{Handed, Outcome};
use super::pool::Member;
use super::workers::run_attempt;
use super::{RunReport, Session, run_session};
use crate::job::BoxFuture;
use crate::queue::Shared;
use crate::{Job, JobQueue};

/// A queue and its handler. Their types are erased, so that the workers are compiled once, and not for each of an
/// application's dozens of kinds.
pub(crate) struct PooledRun {
    queue: Arc<Shared>,
    attempt: Box<dyn Fn(Handed) -> BoxFuture<'static, Outcome> + Send + Sync>,
}

impl PooledRun {
    pub(crate) fn new<T, F>(queue: JobQueue<T>, work: F) -> Self
    where
        T: Send + 'static,
        F: Callback<Job<T>, Output = Result<(), Box<dyn Error + Send + Sync>>>,
        F: Send + Sync + 'static,
        F::Future: Send,
    {
        Self {
            queue: Arc::clone(&queue.shared),
            attempt: Box::new(move |job| {
                let (queue, work) = (queue.clone(), work.clone());
                Box::pin(async move { run_attempt(&queue, job, work).await })
            }),
        }
    }

    /// Runs each job as a task, like a [spawned](super::Run::spawned) run, until the pool stops.
    pub(crate) fn run(
        self,
        member: Member,
        drain: Option<Duration>,
    ) -> BoxFuture<'static, RunReport> {
        Box::pin(async move {
            let (stop, until) = (member.pool.stop.clone(), member.pool.until);
            let (session, keeper) = Session::start(&self.queue, until, Some(member));
            run_session(&self.queue, session, keeper, &stop, drain, |session, job| {
                // The task only fails if the runtime shuts down.
                let released = Outcome::released(job.0.fence);
                let (session, attempt) = (Arc::clone(session), (self.attempt)(job));
                let task = self.queue.info.rt.spawn_named("job", async move {
                    // The keeper holds on to the job for as long as the session lasts.
                    let _session = session;
                    attempt.await
                });
                task.map(|outcome| outcome.unwrap_or(released))
            })
            .await
        })
    }
}
