//! The stages of a policy, and their hot reload.

use std::error::Error;
use std::mem;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime};

use super::breaker::BreakerStage;
use super::hedge::Hedge;
use super::holds::IdleTimeout;
use super::limits::Limits;
use super::listener::Listeners;
use super::order::{Kind, Times};
use super::retry::{DynClassify, Retry, RetryBudget, UnlessPermanent, throttled_for};
use super::settings::PolicySettings;
use crate::config::{ConfigError, check};
use crate::limit::{LearnedRate, Rate};
use crate::sync::lock;
use crate::time::OrphanWarning;

/// The state that all clones of a policy share.
pub(super) struct Shared<E> {
    pub(super) rt: DynRuntime,
    pub(super) listeners: Listeners,
    /// Shared by the policy's timeouts. It also holds the name that all stages log.
    pub(super) warning: OrphanWarning,
    /// The classifier of the retry, or of the settings.
    pub(super) classify: Option<Arc<DynClassify<E>>>,
    /// Lets an adaptive rate read errors without a classifier.
    pub(super) inspect: Option<Inspect<E>>,
    pub(super) limits: Limits<E>,
    /// A policy from settings keeps its breaker while they disable it, so that its counts survive.
    pub(super) breaker: Option<BreakerStage<E>>,
    pub(super) idle_timeout: Option<IdleTimeout>,
    /// Until the first `apply`, calls borrow these stages, so that threads contend for neither a
    /// lock nor a reference count.
    pub(super) first: Stages,
    /// `Some` if the policy was built from settings.
    pub(super) reload: Option<Reload>,
}

/// Views the error of a call as a `dyn Error`.
pub(super) type Inspect<E> = fn(&E) -> &(dyn Error + 'static);

// A panic in a call or a listener leaves no stage in an inconsistent state.
impl<E> UnwindSafe for Shared<E> {}
impl<E> RefUnwindSafe for Shared<E> {}

/// The stages that settings can change. A call keeps those that it started with.
#[derive(Clone, Debug, Default)]
pub(super) struct Stages {
    pub(super) deadline: Option<Duration>,
    pub(super) retry: Option<Retry<(), Listeners>>,
    pub(super) hedge: Option<Hedge>,
    pub(super) has_breaker: bool,
    pub(super) adaptive_rate: Option<LearnedRate>,
    pub(super) timeout: Option<Duration>,
    /// The deadline, if an attempt can run for half of it. Only such an attempt counts as a failure
    /// for missing the deadline, so otherwise a breaker needn't read the clock.
    pub(super) reachable_deadline: Option<Duration>,
}

impl Stages {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let max_time = self.retry.as_ref().and_then(Retry::max_time);
        let hedge = self.hedge.as_ref().map(Hedge::delay);
        Times { deadline: self.deadline, max_time, hedge, timeout: self.timeout }.check()
    }

    /// Derives the fields that follow from the others.
    pub(super) fn finish(self) -> Self {
        let is_reachable = |limit: &Duration| self.timeout.is_none_or(|it| it >= *limit / 2);
        Self { reachable_deadline: self.deadline.filter(is_reachable), ..self }
    }

    /// Whether the adaptive rate is holding calls back, which a new policy wouldn't do.
    pub(super) fn is_recovering(&self) -> bool {
        self.adaptive_rate.as_ref().is_some_and(LearnedRate::is_recovering)
    }

    /// Returns the adaptive rate, once it limits calls.
    pub(super) fn learned_rate(&self) -> Option<Rate> {
        self.adaptive_rate.as_ref()?.rate()
    }

    /// Returns the budget of the retry, or else of the hedge.
    #[cfg(feature = "monitor")]
    pub(super) fn budget(&self) -> Option<&RetryBudget> {
        let of_retry = self.retry.as_ref().and_then(|retry| retry.budget.as_ref());
        of_retry.or_else(|| self.hedge.as_ref()?.budget.as_ref())
    }
}

/// Turns settings into stages.
pub(super) struct Reload {
    /// The stages that were added beside the settings, which must leave them off.
    fixed: Stages,
    budget: RetryBudget,
    /// Created when the settings first enable it, and kept while they disable it.
    adaptive_rate: OnceLock<LearnedRate>,
    has_changed: AtomicBool,
    current: Mutex<Current>,
}

struct Current {
    settings: PolicySettings,
    /// `None` until the first `apply`.
    stages: Option<Arc<Stages>>,
}

impl Reload {
    pub(super) const fn new(settings: PolicySettings, fixed: Stages, budget: RetryBudget) -> Self {
        let current = Mutex::new(Current { settings, stages: None });
        Self {
            fixed,
            budget,
            adaptive_rate: OnceLock::new(),
            has_changed: AtomicBool::new(false),
            current,
        }
    }

    pub(super) fn settings(&self) -> PolicySettings {
        lock(&self.current).settings.clone()
    }

    /// Whether the policy's breaker comes from its settings, so that no other policy uses it.
    pub(super) const fn owns_breaker(&self) -> bool {
        !self.fixed.has_breaker
    }

    /// Returns the stages of valid `settings`, together with the fixed ones.
    pub(super) fn stages(
        &self,
        rt: &DynRuntime,
        settings: &PolicySettings,
        listeners: &Listeners,
    ) -> Stages {
        let adaptive_rate = || self.adaptive_rate.get_or_init(|| LearnedRate::new(rt)).clone();
        let (retry, hedge) = settings.repeats(settings.budget.map(|_| &self.budget));
        Stages {
            deadline: settings.deadline.or(self.fixed.deadline),
            retry: retry.map(|retry| retry.with(|(), ()| ((), listeners.clone()))),
            hedge,
            has_breaker: settings.breaker.is_some() || self.fixed.has_breaker,
            adaptive_rate: self
                .fixed
                .adaptive_rate
                .clone()
                .or_else(|| settings.adaptive_rate.then(adaptive_rate)),
            timeout: settings.timeout.or(self.fixed.timeout),
            reachable_deadline: None,
        }
        .finish()
    }

    /// Rejects `settings` if they enable a stage that the policy already has.
    pub(super) fn check_beside(&self, settings: &PolicySettings) -> Result<(), ConfigError> {
        let Stages { deadline, has_breaker, timeout, .. } = self.fixed;
        let conflicts = [
            (Kind::Deadline, deadline.is_some() && settings.deadline.is_some()),
            (Kind::Breaker, has_breaker && settings.breaker.is_some()),
            (Kind::Timeout, timeout.is_some() && settings.timeout.is_some()),
        ];
        conflicts.into_iter().try_for_each(|(kind, is_twice)| {
            let expected = "one: turn it off in the settings, or nest two policies";
            check(!is_twice, kind.name(), "both in `settings` and beside them", expected)
        })
    }
}

impl<E> Shared<E> {
    /// Returns the stages that have replaced the first, if any have.
    #[inline]
    pub(super) fn changed(&self) -> Option<Arc<Stages>> {
        let reload = self.reload.as_ref().filter(|it| it.has_changed.load(Ordering::Acquire))?;
        lock(&reload.current).stages.clone()
    }

    /// Calls `read` with the stages that a new call would get.
    pub(super) fn with_stages<T>(&self, read: impl FnOnce(&Stages) -> T) -> T {
        read(self.changed().as_deref().unwrap_or(&self.first))
    }

    /// Returns the breaker, unless the settings disable it.
    pub(super) fn enabled_breaker(&self) -> Option<&BreakerStage<E>> {
        self.breaker.as_ref().filter(|_| self.with_stages(|stages| stages.has_breaker))
    }

    /// Returns the requested delay, which may be zero, if `error` means that the call was throttled.
    pub(super) fn throttled_for(&self, error: &E) -> Option<Duration> {
        let classified = self.classify.as_ref().and_then(|classify| classify.throttled_for(error));
        classified.or_else(|| throttled_for(self.inspect?(error)))
    }

    /// Returns whether `error` is a failure of the service, rather than its response to the call.
    pub(super) fn is_outage(&self, error: &E) -> bool {
        match &self.classify {
            Some(classify) => classify.is_outage(error),
            None => self.inspect.is_none_or(|view| UnlessPermanent::blames_service(view(error))),
        }
    }

    /// Returns the stages that `settings` would give this policy.
    pub(super) fn prepare(
        &self,
        settings: &PolicySettings,
    ) -> Result<(&Reload, Stages), ConfigError> {
        settings.validate()?;
        let Some(reload) = &self.reload else {
            let expected = "one that was built with `settings`";
            return Err(ConfigError::new("settings", "a policy with other stages", expected));
        };
        reload.check_beside(settings)?;

        let stages = reload.stages(&self.rt, settings, &self.listeners);
        stages.check()?;
        self.limits.check(stages.retry.is_some())?;
        Ok((reload, stages))
    }

    pub(super) fn apply(&self, settings: &PolicySettings) -> Result<(), ConfigError> {
        let (reload, stages) = self.prepare(settings)?;
        let new = Current { settings: settings.clone(), stages: Some(Arc::new(stages)) };
        let now = self.rt.now();

        // Hold one lock throughout, so that concurrent updates don't interleave.
        let mut current = lock(&reload.current);
        // Set this first, so that a call that starts after the breaker has changed gets the new stages.
        reload.has_changed.store(true, Ordering::Release);
        if let Some((stage, breaker)) = self.breaker.as_ref().zip(settings.breaker) {
            stage.breaker.0.change(&breaker, now);
        }
        settings.budget.map_or(Ok(()), |budget| reload.budget.apply(&budget))?;
        let old = mem::replace(&mut *current, new);

        // The old stages hold listeners, whose destructors are user code.
        drop(current);
        drop(old);
        Ok(())
    }
}
