use std::any::{Any, TypeId};
use std::fmt;
use std::sync::Arc;

use mtaio::__private::ByValue;
use mtaio::ConfigError;
use mtaio::callback::TwoArgCallback;
use mtaio_runtime::{DynRuntime, Runtime};

use super::metrics::KindMetrics;
use super::{JobKind, Jobs, Kind};
use crate::attempt::AttemptHook;
use crate::handler_result::{HandlerResult, Token};
use crate::queue::Common;
use crate::queue::cancel_handler::CancelHandler;
use crate::queue::dead_hook::DeadHook;
use crate::queue::settings::Settings;
use crate::run::PooledRun;
use crate::store::JobStore;
use crate::{FailedJob, Job, JobQueue, JobQueueBuilder};

/// Registers the kinds of a [`Jobs`]. The order of registration affects only the admin page.
#[must_use = "a builder does nothing until `build`"]
pub struct JobsBuilder<C> {
    rt: DynRuntime,
    store: Arc<dyn JobStore>,
    defaults: JobQueueBuilder<()>,
    pub(super) common: Common,
    pub(super) around_attempt: Vec<AttemptHook>,
    kinds: Vec<BuildKind<C>>,
    hooks: Vec<Hook>,
    undos: Vec<Undo>,
    overrides: Vec<Override>,
}

type BuildKind<C> = Box<dyn FnOnce(&mut Setup) -> Result<Kind<C>, ConfigError> + Send>;

/// The name of a kind, and its [`BindHook`].
type Hook = (&'static str, Box<dyn Any + Send>);

/// Gives an `on_dead` hook its context.
type BindHook<K, C> = Box<dyn Fn(C) -> DeadHook<K> + Send + Sync>;

/// The name and the type of a kind, and its [`BindUndo`].
type Undo = (&'static str, TypeId, Box<dyn Any + Send>);

/// Gives an `on_cancel` handler its context.
type BindUndo<C> = Box<dyn Fn(C, Arc<KindMetrics>) -> CancelHandler + Send + Sync>;

/// The name of a kind, and a [`Configure`] for it.
type Override = (&'static str, Box<dyn Any + Send>);

type Configure<K> = Box<dyn Fn(JobQueueBuilder<K>) -> JobQueueBuilder<K> + Send>;

/// What the kinds are built from.
struct Setup {
    rt: DynRuntime,
    store: Arc<dyn JobStore>,
    defaults: Settings,
    common: Common,
    /// The hooks that no kind has claimed yet.
    hooks: Vec<Hook>,
    undos: Vec<Undo>,
    overrides: Vec<Override>,
}

impl<C: Clone + Send + Sync + 'static> Jobs<C> {
    /// Returns a builder for jobs in this store.
    ///
    /// Name the type of the context, as in `Jobs::<Arc<App>>::builder`. If a handler takes another
    /// type, the compiler then reports the error where that handler is registered.
    pub fn builder(rt: &impl Runtime, store: impl JobStore) -> JobsBuilder<C> {
        JobsBuilder {
            rt: DynRuntime::new(rt),
            store: Arc::new(store),
            defaults: JobQueueBuilder::new(String::new()),
            common: Common::default(),
            around_attempt: Vec::new(),
            kinds: Vec::new(),
            hooks: Vec::new(),
            undos: Vec::new(),
            overrides: Vec::new(),
        }
    }
}

impl<C: Clone + Send + Sync + 'static> JobsBuilder<C> {
    /// Adds a kind and its handler, such as `async fn send(job: Job<Mail>, app: Arc<App>) -> anyhow::Result<()>`.
    ///
    /// The handler's result means the same as in [`JobQueue::run`](crate::JobQueue::run). A closure has to name the type
    /// of its job.
    ///
    /// **A handler is stopped by dropping it.** Work that the handler has passed to `unblock`, a
    /// thread or a detached task continues after a timeout or a cancellation, and can overlap the
    /// next job with the same key. To stop such work, keep a guard in the handler that sets a flag
    /// when it is dropped, and make the work check that flag. Or run the work in a child process
    /// that is killed on drop.
    ///
    /// `handler` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    #[doc(alias = "AddWorker")]
    pub fn register<K, F, R>(mut self, handler: F) -> Self
    where
        K: JobKind,
        F: TwoArgCallback<Job<K>, C, R, Future: Send + 'static> + Send + Sync + 'static,
        R: HandlerResult + 'static,
    {
        self.kinds.push(Box::new(|setup| setup.with_handler(handler)));
        self
    }

    /// Adds a kind that this program pushes, schedules or shows, but doesn't run.
    pub fn declare<K: JobKind>(mut self) -> Self {
        self.kinds.push(Box::new(|setup| Ok(setup.kind::<K, C>()?.0)));
        self
    }

    /// Changes the settings that each kind starts with, before its own
    /// [`configure`](JobKind::configure). Default: the defaults of [`JobQueueBuilder`].
    ///
    /// Each kind gets its own limits: `max_running(4)` allows four jobs of every kind.
    ///
    /// The defaults can include any setting except the codec and the hooks.
    pub fn defaults(
        mut self,
        configure: impl FnOnce(JobQueueBuilder<()>) -> JobQueueBuilder<()>,
    ) -> Self {
        self.defaults = configure(self.defaults);
        self
    }

    /// Changes the settings of one kind, after its own [`configure`](JobKind::configure). Use it for values that are only
    /// known at run time, such as a rate from a settings file. Several calls apply in order.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{JobKind, JobQueueBuilder, Jobs, MemoryStore};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct Export;
    ///
    /// impl JobKind for Export {
    ///     const NAME: &str = "export";
    ///
    ///     fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
    ///         queue.max_jobs(100)
    ///     }
    /// }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let limit = 1; // From your settings.
    /// let jobs = Jobs::<()>::builder(&rt, MemoryStore::new())
    ///     .declare::<Export>()
    ///     .configure::<Export>(move |queue| queue.max_jobs(limit))
    ///     .build()?;
    ///
    /// jobs.push(&Export).await?;
    /// assert!(jobs.push(&Export).await.is_err_and(|error| error.is_full()));
    /// # let not_added = Jobs::<()>::builder(&rt, MemoryStore::new()).configure::<Export>(|queue| queue);
    /// # assert_eq!(not_added.build().unwrap_err().field(), "configure");
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    pub fn configure<K: JobKind>(
        mut self,
        configure: impl Fn(JobQueueBuilder<K>) -> JobQueueBuilder<K> + Send + 'static,
    ) -> Self {
        let configure: Configure<K> = Box::new(configure);
        self.overrides.push((K::NAME, Box::new(configure)));
        self
    }

    /// Calls `hook` with the context when a job of a [registered](Self::register) kind is about to become a dead job. See
    /// [`JobQueueBuilder::on_dead`] for the guarantees. A kind can have one hook.
    ///
    /// `hook` is cloned for each job, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    pub fn on_dead<K, F, R>(mut self, hook: F) -> Self
    where
        K: JobKind,
        F: TwoArgCallback<FailedJob<K>, C, R, Future: Send + 'static> + Send + Sync + 'static,
        R: HandlerResult + 'static,
    {
        let bind: BindHook<K, C> = Box::new(move |context| {
            let hook = hook.clone();
            DeadHook::new(ByValue::new(move |job| hook.call(job, context)))
        });
        self.hooks.push((K::NAME, Box::new(bind)));
        self
    }

    /// Runs `undo` with the context, instead of the [registered](Self::register) handler, for a
    /// cancelled job that has steps. See [`JobQueueBuilder::on_cancel`] for the guarantees. A kind
    /// can have one such handler.
    ///
    /// Only [`Jobs::workers`] have the context. A run or a pipeline on the kind's
    /// [queue](Jobs::queue) fails the attempt instead, because it has no context. If you use the
    /// queue that way, set the handler in [`configure`](Self::configure).
    ///
    /// An instance without `undo` leaves the job to the others. See [Deploying changes: Steps].
    ///
    /// `undo` is cloned for each attempt, so keep any state that it changes
    /// [in a mutex](mtaio::callback::Callback#keeping-state).
    ///
    /// [Deploying changes: Steps]: ../mtaio/guide/deploying/index.html#steps
    pub fn on_cancel<K, F, R>(mut self, undo: F) -> Self
    where
        K: JobKind,
        F: TwoArgCallback<Job<K>, C, R, Future: Send + 'static> + Send + Sync + 'static,
        R: HandlerResult + 'static,
    {
        let bind: BindUndo<C> = Box::new(move |context, metrics| {
            let undo = undo.clone();
            CancelHandler::new(ByValue::new(move |job: Job<K>| async move {
                let _timer = metrics.start(&job);
                undo.call(job, context).await
            }))
        });
        self.undos.push((K::NAME, TypeId::of::<K>(), Box::new(bind)));
        self
    }

    /// Builds a queue for each kind.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if there is no kind, two kinds have the same name, a hook's kind has no
    /// handler, a kind is configured but not added, or a setting is invalid. The error names the
    /// kind.
    pub fn build(self) -> Result<Jobs<C>, ConfigError> {
        let Self {
            rt,
            store,
            defaults,
            common,
            around_attempt,
            kinds: builders,
            hooks,
            undos,
            overrides,
        } = self;
        let defaults = Settings { is_kind: true, ..defaults.into_defaults()? };
        let mut setup = Setup { rt, store, defaults, common, hooks, undos, overrides };
        let mut kinds: Vec<Kind<C>> = Vec::new();
        for build in builders {
            let kind = build(&mut setup)?;
            if kinds.iter().any(|other| other.name == kind.name) {
                let value = format!("{:?} twice", kind.name);
                return Err(ConfigError::new("kind", value, "distinct names"));
            }
            kinds.push(kind);
        }
        if let Some((name, _)) = setup.hooks.first() {
            return Err(invalid_hook("on_dead", name));
        }
        if let Some((name, ..)) = setup.undos.first() {
            return Err(invalid_hook("on_cancel", name));
        }
        let is_added = |name: &str| kinds.iter().any(|kind| kind.name == name);
        if let Some((name, _)) = setup.overrides.iter().find(|(name, _)| !is_added(name)) {
            let expected = "a kind that was passed to `register` or `declare`";
            return Err(ConfigError::new("configure", format!("{name:?}"), expected));
        }
        if kinds.is_empty() {
            return Err(ConfigError::new("kind", "none", "at least one kind"));
        }
        Ok(Jobs { rt: setup.rt, kinds: kinds.into(), around_attempt: around_attempt.into() })
    }
}

// The generic methods are compiled for each kind, along with every closure and combinator in them.
impl Setup {
    /// Builds a kind without a handler, and also returns its queue.
    fn kind<K: JobKind, C>(&self) -> Result<(Kind<C>, JobQueue<K>), ConfigError> {
        let builder = JobQueueBuilder::with_settings(K::NAME, self.defaults.clone());
        let mut builder = self.configure(builder).codec(K::codec());
        builder.settings.has_on_cancel |= self.find_undo(TypeId::of::<K>()).is_some();
        let queue = match builder.build_shared(&self.rt, Arc::clone(&self.store), &self.common) {
            Ok(queue) => JobQueue { prepare: K::prepare, ..queue },
            Err(error) => return Err(invalid_setting(K::NAME, &error)),
        };

        let kind = Kind {
            name: K::NAME,
            priority: K::PRIORITY,
            queue: Box::new(queue.clone()),
            shared: Arc::clone(&queue.shared),
            metrics: Arc::new(KindMetrics::new(&self.rt)?),
            run: None,
        };
        Ok((kind, queue))
    }

    fn with_handler<K, C, F, R>(&mut self, handler: F) -> Result<Kind<C>, ConfigError>
    where
        K: JobKind,
        C: Clone + Send + Sync + 'static,
        F: TwoArgCallback<Job<K>, C, R, Future: Send + 'static> + Send + Sync + 'static,
        R: HandlerResult + 'static,
    {
        let (mut kind, queue) = self.kind::<K, C>()?;
        let hook = self.claim_hook::<K, C>();
        if hook.is_some() && queue.on_dead.is_some() {
            return Err(invalid_hook("on_dead", K::NAME));
        }
        let undo = self.claim_undo::<C>(TypeId::of::<K>());
        if undo.is_some() && queue.on_cancel.is_some() {
            return Err(invalid_hook("on_cancel", K::NAME));
        }

        let metrics = Arc::clone(&kind.metrics);
        kind.run = Some(Box::new(move |context: C| {
            let (mut queue, handler, metrics) = (queue.clone(), handler.clone(), metrics.clone());
            if let Some(bind) = &hook {
                queue.on_dead = Some(bind(context.clone()));
            }
            if let Some(bind) = &undo {
                queue.on_cancel = Some(bind(context.clone(), Arc::clone(&metrics)));
            }
            let work = move |job: Job<K>| async move {
                let _timer = metrics.start(&job);
                handler.call(job, context).await.into_boxed(Token)
            };
            PooledRun::new(queue, ByValue::new(work))
        }));
        Ok(kind)
    }

    /// Applies the kind's own settings, and then the application's.
    fn configure<K: JobKind>(&self, builder: JobQueueBuilder<K>) -> JobQueueBuilder<K> {
        let mut builder = K::configure(builder);
        for (_, any) in &self.overrides {
            if let Some(configure) = any.downcast_ref::<Configure<K>>() {
                builder = configure(builder);
            }
        }
        builder
    }

    fn claim_hook<K: JobKind, C: 'static>(&mut self) -> Option<BindHook<K, C>> {
        match self.remove_hook(TypeId::of::<BindHook<K, C>>())?.downcast() {
            Ok(hook) => Some(*hook),
            Err(_) => None,
        }
    }

    fn find_undo(&self, kind: TypeId) -> Option<usize> {
        self.undos.iter().position(|(_, of_kind, _)| *of_kind == kind)
    }

    fn claim_undo<C: 'static>(&mut self, kind: TypeId) -> Option<BindUndo<C>> {
        let (.., bind) = self.undos.remove(self.find_undo(kind)?);
        bind.downcast().ok().map(|bind| *bind)
    }

    fn remove_hook(&mut self, of_type: TypeId) -> Option<Box<dyn Any + Send>> {
        let index = self.hooks.iter().position(|(_, hook)| (**hook).type_id() == of_type)?;
        Some(self.hooks.remove(index).1)
    }
}

fn invalid_setting(kind: &str, error: &ConfigError) -> ConfigError {
    let value = format!("{} for the kind {kind:?}", error.value());
    ConfigError::new(error.field(), value, error.allowed())
}

fn invalid_hook(field: &'static str, kind: &str) -> ConfigError {
    let expected = "one hook per kind, and only for kinds that were passed to `register`";
    ConfigError::new(field, format!("a hook for the kind {kind:?}"), expected)
}

impl<C> fmt::Debug for JobsBuilder<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobsBuilder").field("kinds", &self.kinds.len()).finish_non_exhaustive()
    }
}
