//! The run of one queue as a member of a [pool](super::pool).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use mtaio::callback::Callback;

use super::pool::Member;
use super::{RunReport, Session, run_session, spawn_attempt};
use crate::attempt::{AttemptHook, Begin, bind, run_attempt, with_hooks};
use crate::queue::Shared;
use crate::sync::BoxFuture;
use crate::{Job, JobQueue};

/// A queue and its handler. Their types are erased, so that the workers are compiled once, and not for each of an
/// application's dozens of kinds.
pub(crate) struct PooledRun {
    queue: Arc<Shared>,
    begin: Box<dyn Fn() -> Begin<'static> + Send + Sync>,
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
            begin: Box::new(move || bind(&queue, work.clone())),
        }
    }

    /// Runs each job as a task, like a [spawned](super::Run::spawned) run, until the pool stops.
    pub(crate) fn run(
        self,
        member: Member,
        hooks: Arc<[AttemptHook]>,
        drain: Option<Duration>,
    ) -> BoxFuture<'static, RunReport> {
        Box::pin(async move {
            let (stop, until) = (member.pool.stop.clone(), member.pool.until);
            let (session, keeper) = Session::start(&self.queue, until, Some(member));
            run_session(&self.queue, session, keeper, &stop, drain, |session, job| {
                let begin = with_hooks(&hooks, (self.begin)());
                spawn_attempt(
                    &self.queue,
                    session,
                    job.started.fence,
                    run_attempt(&self.queue, job, begin),
                )
            })
            .await
        })
    }
}
