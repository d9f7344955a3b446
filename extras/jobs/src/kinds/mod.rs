//! An application's jobs: each kind has its own queue, and all share a pool of workers.

// rustdoc lists methods in the order of these modules, and this file's own last.
mod builder;
mod push;
mod workers;

mod hooks;
mod kind;
mod metrics;
mod orphans;

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use mtaio::ConfigError;
use mtaio_runtime::DynRuntime;

pub use self::builder::JobsBuilder;
pub use self::kind::JobKind;
use self::metrics::KindMetrics;
pub use self::workers::Workers;
use crate::attempt::AttemptHook;
use crate::queue::Shared;
use crate::queue::push::unregistered;
use crate::run::PooledRun;
use crate::{JobQueue, Priority};

/// All [kinds of job](JobKind) of an application. Clones refer to the same queues.
///
/// Handlers get a context of type `C`, usually an `Arc` of the application's state. The context is
/// only passed to [`workers`](Self::workers), so the context can contain the `Jobs`.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
/// use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore};
/// use serde::{Deserialize, Serialize};
///
/// struct App { jobs: Jobs<Arc<App>> }
///
/// #[derive(Serialize, Deserialize)]
/// struct Welcome { user: u64 }
///
/// impl JobKind for Welcome {
///     const NAME: &str = "welcome";
/// }
///
/// async fn welcome(job: Job<Welcome>, _: Arc<App>) -> anyhow::Result<()> {
///     println!("welcome, user {}", job.user);
///     Ok(())
/// }
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let jobs = Jobs::<Arc<App>>::builder(&rt, MemoryStore::new()).register(welcome).build()?;
/// let app = Arc::new(App { jobs });
///
/// app.jobs.push(&Welcome { user: 7 }).await?;
/// let summary = app.jobs.workers(16, app.clone()).until_idle().await.into_result()?;
/// assert_eq!(summary.succeeded, 1);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[doc(alias = "registry")]
pub struct Jobs<C = ()> {
    rt: DynRuntime,
    /// In the order of registration.
    pub(crate) kinds: Arc<[Kind<C>]>,
    around_attempt: Arc<[AttemptHook]>,
}

/// A kind of job, without its type.
pub(crate) struct Kind<C> {
    pub(crate) name: &'static str,
    priority: Priority,
    /// The `JobQueue`.
    queue: Box<dyn Any + Send + Sync>,
    pub(crate) shared: Arc<Shared>,
    metrics: Arc<KindMetrics>,
    /// `None` if the kind is only declared.
    pub(crate) run: Option<Runner<C>>,
}

/// Gives a kind's handler its context.
type Runner<C> = Box<dyn Fn(C) -> PooledRun + Send + Sync>;

impl<C> Jobs<C> {
    /// Returns the queue of a kind, to look up, cancel, retry or pause its jobs.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the kind is not registered.
    pub fn queue<K: JobKind>(&self) -> Result<&JobQueue<K>, ConfigError> {
        self.find().ok_or_else(unregistered::<K>)
    }

    fn find<K: JobKind>(&self) -> Option<&JobQueue<K>> {
        self.kinds.iter().find_map(|kind| kind.queue.downcast_ref())
    }

    /// Returns a schedule that pushes a job whenever a cron expression matches. Pass it to [`Workers::schedule`], or
    /// [start](crate::ScheduleBuilder::start) it yourself. See [`JobQueue::schedule`].
    ///
    /// The schedule has the name of the kind, so a second schedule for the same kind needs a
    /// [name](crate::ScheduleBuilder::name). Its jobs are [prepared](JobKind::prepare), but each
    /// run keeps its own id, and replaces no other job. If `prepare` sets a key, only runs with the
    /// same key execute one at a time.
    ///
    /// If you move a schedule here from a lone `JobQueue`, keep its name. Otherwise, a run can
    /// happen twice or never.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the kind is not registered, or the expression is invalid.
    #[cfg(feature = "schedule")]
    #[doc(alias("cron", "PeriodicJob"))]
    pub fn schedule<K: JobKind>(
        &self,
        expression: &str,
        make: impl FnMut(std::time::SystemTime) -> K + Send + 'static,
    ) -> Result<crate::ScheduleBuilder<K, ()>, ConfigError> {
        let schedule = self.queue()?.schedule(expression, K::NAME, make);
        schedule.check_expression()?;
        Ok(schedule)
    }

    /// Returns a builder for an admin service that shows all kinds.
    #[cfg(feature = "admin")]
    pub fn admin(&self) -> crate::admin::AdminBuilder {
        crate::admin::Admin::builder()
            .queues(self.kinds.iter().map(|kind| Arc::clone(&kind.shared)))
    }
}

impl<C> Clone for Jobs<C> {
    fn clone(&self) -> Self {
        Self {
            rt: self.rt.clone(),
            kinds: Arc::clone(&self.kinds),
            around_attempt: Arc::clone(&self.around_attempt),
        }
    }
}

impl<C> fmt::Debug for Jobs<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<_> = self.kinds.iter().map(|kind| kind.name).collect();
        f.debug_struct("Jobs").field("kinds", &kinds).finish()
    }
}
