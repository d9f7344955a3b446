//! Collects the stages of a policy, checks their order, and assembles them.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::DynRuntime;

use super::breaker::{BreakerStage, CircuitBreaker, IsFailure, Owner};
use super::holds::IdleTimeout;
use super::limits::{LimitStage, Limits};
use super::listener::Listeners;
use super::order::{Kind, check_order, misplaced, repeated};
use super::retry::{DynClassify, RetryBudgetBuilder};
use super::settings::PolicySettings;
use super::stages::{Inspect, Reload, Shared, Stages};
use crate::config::{ConfigError, check_period};
use crate::limit::LearnedRate;
use crate::time::OrphanWarning;

/// The stages that a builder has been given so far.
pub(super) struct Draft<E> {
    rt: DynRuntime,
    pub(super) listeners: Listeners,
    pub(super) classify: Option<Arc<DynClassify<E>>>,
    inspect: Option<Inspect<E>>,
    pub(super) breaker: Option<(CircuitBreaker, IsFailure<E>)>,
    /// The stages that were added one by one.
    pub(super) stages: Stages,
    settings: Option<PolicySettings>,
    idle_timeout: Option<Duration>,
    /// The limiters that are just outside each kind of stage.
    places: [Vec<LimitStage<E>>; 5],
    /// The limiters since the last other stage. The next one decides their place.
    unplaced: Vec<LimitStage<E>>,
    /// The kinds that have been added, the outermost first. Settings count as a retry and a hedge.
    order: Vec<Kind>,
    /// The first mistake in the order.
    mistake: Option<ConfigError>,
}

impl<E: 'static> Draft<E> {
    pub(super) fn new(rt: DynRuntime) -> Self {
        Self {
            rt,
            listeners: Listeners::default(),
            classify: None,
            inspect: None,
            breaker: None,
            stages: Stages::default(),
            settings: None,
            idle_timeout: None,
            places: Kind::ALL.map(|_| Vec::new()),
            unplaced: Vec::new(),
            order: Vec::new(),
            mistake: None,
        }
    }

    /// Adds a stage of `kind` inside the current ones, and returns where to store it.
    pub(super) fn enter(&mut self, kind: Kind) -> &mut Stages {
        let order = match kind {
            Kind::Deadline | Kind::Retry | Kind::Hedge if self.settings.is_some() => {
                Err(misplaced(kind.name(), "inside", "settings"))
            }
            _ => self.order.iter().try_for_each(|outer| check_order(*outer, kind)),
        };
        self.record(order);

        self.order.push(kind);
        self.place_outside(kind);
        &mut self.stages
    }

    pub(super) fn add_settings(
        &mut self,
        settings: &PolicySettings,
        classify: Arc<DynClassify<E>>,
    ) {
        let order = match self.order.last() {
            _ if self.settings.is_some() => Err(repeated("settings")),
            None | Some(Kind::Deadline) => Ok(()),
            Some(outer) => Err(misplaced(outer.name(), "outside", "settings")),
        };
        self.record(order);

        self.place_outside(if self.order.is_empty() { Kind::Deadline } else { Kind::Retry });
        self.order.extend([Kind::Retry, Kind::Hedge]);
        self.settings = Some(settings.clone());
        self.classify = Some(classify);
    }

    pub(super) fn add_limit(&mut self, stage: LimitStage<E>) {
        // A pause acts only on the call's own errors, so its side of the timeout makes no difference.
        if self.order.contains(&Kind::Timeout) && !stage.is_pause() {
            self.record(Err(misplaced("timeout", "outside", stage.name)));
        }
        self.unplaced.push(stage);
    }

    pub(super) fn add_adaptive_rate(&mut self, inspect: Inspect<E>) {
        if self.inspect.replace(inspect).is_some() {
            self.record(Err(repeated("adaptive_rate")));
        }
        self.stages.adaptive_rate = Some(LearnedRate::new(&self.rt));
    }

    pub(super) fn add_idle_timeout(&mut self, limit: Duration) {
        let is_first = self.idle_timeout.replace(limit).is_none();
        self.record(if is_first {
            check_period("idle_timeout", limit)
        } else {
            Err(repeated("idle_timeout"))
        });
    }

    pub(super) fn build(mut self) -> Result<Shared<E>, ConfigError> {
        self.mistake.take().map_or(Ok(()), Err)?;

        let shared = self.assemble();
        if let Some(reload) = &shared.reload {
            reload.check_beside(&reload.settings())?;
        }
        shared.first.check()?;
        shared.limits.check(shared.first.retry.is_some())?;
        Ok(shared)
    }

    /// Puts the stages together, without checking them.
    pub(super) fn assemble(mut self) -> Shared<E> {
        self.place_outside(Kind::Timeout);
        let warning = OrphanWarning::default();
        let breaker = self.breaker_stage(&warning);
        let Self {
            rt,
            listeners,
            classify,
            inspect,
            mut stages,
            settings,
            idle_timeout,
            places,
            ..
        } = self;

        stages.retry = stages.retry.map(|retry| retry.with(|(), own| ((), own.before(&listeners))));
        let reload = settings.map(|settings| {
            let budget = RetryBudgetBuilder(settings.budget.unwrap_or_default()).build_valid();
            Reload::new(settings, mem::take(&mut stages), budget)
        });
        let first = reload
            .as_ref()
            .map_or(stages.finish(), |it| it.stages(&rt, &it.settings(), &listeners));

        let idle_timeout = idle_timeout.map(|limit| {
            let policy = Some((listeners.clone(), warning.clone()));
            IdleTimeout { rt: rt.clone(), limit, policy }
        });
        let limits = Limits::new(places);
        Shared {
            rt,
            listeners,
            warning,
            classify,
            inspect,
            limits,
            breaker,
            idle_timeout,
            first,
            reload,
        }
    }

    /// Returns the breaker that was added, or else the one that the settings can enable.
    fn breaker_stage(&mut self, warning: &OrphanWarning) -> Option<BreakerStage<E>> {
        let listeners = self.listeners.clone();
        if let Some((breaker, is_failure)) = self.breaker.take() {
            return Some(BreakerStage { breaker, is_failure, listeners: Some(listeners) });
        }

        let settings = self.settings.as_ref()?.breaker.unwrap_or_default();
        let classify = self.classify.clone()?;
        let breaker = CircuitBreaker::from_valid(&self.rt, settings, listeners);
        breaker.0.set_owner(Owner::Policy(warning.policy.clone()));
        let is_failure = Box::new(move |error: &E| classify.is_outage(error));
        Some(BreakerStage { breaker, is_failure, listeners: None })
    }

    fn place_outside(&mut self, kind: Kind) {
        self.places[kind as usize].append(&mut self.unplaced);
    }

    fn record(&mut self, check: Result<(), ConfigError>) {
        self.mistake = self.mistake.take().or(check.err());
    }
}
