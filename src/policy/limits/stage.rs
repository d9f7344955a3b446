//! The limiter stages that a policy stores, and their places among its other stages.

use std::sync::Arc;
use std::time::Duration;

use super::erased::{AnyLimiter, DynMetered};
use super::limit::{Judge, Limit};
use crate::config::{ConfigError, check};
use crate::limit::{Limiter, Metered, Outcome, check_pause};
use crate::policy::order::Kind;
use crate::policy::retry::Verdict;

/// One limiter of a policy, and what the policy does with it.
pub(in crate::policy) struct LimitStage<E> {
    /// The builder method that added the stage, for error messages.
    pub(in crate::policy) name: &'static str,
    /// Identifies a limiter that must not appear twice.
    identity: Option<u64>,
    pub(super) role: Role<E>,
}

type Decide<E, T> = Box<dyn Fn(&E) -> T + Send + Sync>;

pub(super) enum Role<E> {
    /// Each call acquires `weight`, and the limiter learns from how it ends.
    Admit { limiter: AnyLimiter, weight: u32, judge: Decide<E, Outcome> },
    /// Each call reserves its estimated cost.
    Cost(Box<dyn DynMetered>),
    /// An error that requests a delay pauses the limiter, for at most `max`.
    Pause { limiter: Box<dyn DynMetered>, max: Duration, classify: Decide<E, Verdict> },
}

impl<E> LimitStage<E> {
    pub(in crate::policy) fn admit<P, K>(name: &'static str, limit: Limit<P, K>) -> Self
    where
        P: Limiter + Clone,
        K: Judge<E> + Send + Sync + 'static,
    {
        let Limit { limiter, weight, judge } = limit;
        // A rate limiter may appear twice: it holds no permit, so a call can't deadlock on itself.
        let identity = limiter.rank().filter(|rank| *rank != u64::MAX);
        let judge = Box::new(move |error: &E| judge.judge(error));
        Self {
            name,
            identity,
            role: Role::Admit { limiter: AnyLimiter::new(limiter), weight, judge },
        }
    }

    pub(in crate::policy) fn cost<P: Metered + Clone>(limiter: &P) -> Self {
        Self { name: "cost_limit", identity: None, role: Role::Cost(Box::new(limiter.clone())) }
    }

    pub(in crate::policy) fn pause<P: Metered + Clone>(
        limiter: &P,
        max: Duration,
        classify: Decide<E, Verdict>,
    ) -> Self {
        let role = Role::Pause { limiter: Box::new(limiter.clone()), max, classify };
        Self { name: "pause_on_retry_after", identity: None, role }
    }

    pub(in crate::policy) const fn is_pause(&self) -> bool {
        matches!(self.role, Role::Pause { .. })
    }

    /// Pauses the limiter if that is this stage's role, and `error` requests a delay.
    pub(super) fn pause_if_requested(&self, error: &E) {
        if let Role::Pause { limiter, max, classify } = &self.role
            && let Verdict::After(delay) = classify(error)
        {
            limiter.pause(delay.min(*max));
        }
    }

    fn is_recovering(&self) -> bool {
        match &self.role {
            Role::Admit { limiter, .. } => limiter.as_dyn().must_be_kept(),
            Role::Cost(limiter) | Role::Pause { limiter, .. } => limiter.must_be_kept(),
        }
    }
}

/// The limiters that are just outside one of the other stages.
pub(in crate::policy) struct Place<E> {
    /// The number of limiters in the places further out.
    pub(super) start: usize,
    pub(super) stages: Box<[LimitStage<E>]>,
}

/// All limiters of a policy.
pub(in crate::policy) struct Limits<E> {
    /// One for each [`Kind`].
    places: [Place<E>; 5],
    /// Each open stream that has a permit holds a weak reference to this.
    pub(super) streams: Arc<()>,
}

impl<E> Limits<E> {
    /// `places` has the limiters that are just outside each [`Kind`] of stage.
    pub(in crate::policy) fn new(places: [Vec<LimitStage<E>>; 5]) -> Self {
        let mut end = 0;
        let places = places.map(|stages| {
            end += stages.len();
            Place { start: end - stages.len(), stages: stages.into() }
        });
        Self { places, streams: Arc::default() }
    }

    /// Returns the place just outside `stage`, unless it has no limiters.
    #[inline(always)]
    pub(in crate::policy) fn occupied(&self, stage: Kind) -> Option<&Place<E>> {
        Some(self.outside(stage)).filter(|place| !place.stages.is_empty())
    }

    #[inline]
    pub(in crate::policy) const fn outside(&self, stage: Kind) -> &Place<E> {
        &self.places[stage as usize]
    }

    /// Rejects invalid weights and pauses, and a limiter that is used twice.
    pub(in crate::policy) fn check(&self, has_retry: bool) -> Result<(), ConfigError> {
        let outside_retry = self.outside(Kind::Hedge).start;
        for (position, stage) in self.stages().enumerate() {
            match stage.role {
                Role::Admit { weight, .. } => check(weight > 0, "weight", 0, "1 or more")?,
                Role::Cost(_) => {}
                Role::Pause { max, .. } => {
                    check_pause(stage.name, max)?;
                    let expected = "inside `retry`, where it sees each attempt";
                    let sees_attempts = !has_retry || position >= outside_retry;
                    check(sees_attempts, stage.name, "outside `retry`", expected)?;
                }
            }

            let mut outer = self.stages().take(position);
            let is_new = stage.identity.is_none() || outer.all(|it| it.identity != stage.identity);
            check(is_new, stage.name, "the same as one outside of it", "each limiter once")?;
        }
        Ok(())
    }

    /// Pauses the limiters for which a stream's `error` requests that.
    pub(in crate::policy) fn pause_if_requested(&self, error: &E) {
        self.stages().for_each(|stage| stage.pause_if_requested(error));
    }

    /// Whether a stream holds a permit, which the limiter of a new policy wouldn't count.
    pub(in crate::policy) fn has_streams(&self) -> bool {
        Arc::weak_count(&self.streams) > 0
    }

    /// Whether dropping the limiters would reset a limit.
    pub(in crate::policy) fn is_recovering(&self) -> bool {
        // Ask them all, since each one counts its handles.
        self.stages().fold(false, |any, stage| stage.is_recovering() | any)
    }

    fn stages(&self) -> impl Iterator<Item = &LimitStage<E>> {
        self.places.iter().flat_map(|place| &place.stages)
    }
}
