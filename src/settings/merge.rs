//! Applies the differences between two versions of a file to the settings that a component has.

use std::collections::BTreeMap;

use super::{CacheSettings, ServiceSettings, WindowSettings};
use crate::cache::LayeredSettings;
use crate::limit::{
    AdaptiveConcurrencySettings, AdaptiveRateSettings, ConcurrencySettings, RateSettings,
    ResourceSettings,
};
use crate::policy::{
    BreakerSettings, BudgetSettings, HedgeSettings, PolicySettings, RetrySettings,
};

/// Settings that can be changed field by field.
pub(super) trait Merge: Clone + PartialEq {
    /// Takes over the fields of `new` that differ from `old`, and keeps the others.
    fn merge(&mut self, old: &Self, new: &Self);
}

/// The versions of a file that components may have their settings from, in a fixed amount of memory.
#[derive(Clone)]
pub(super) struct Versions {
    first: ServiceSettings,
    /// Differs from `first` in every field in which a later version did.
    others: ServiceSettings,
}

impl Versions {
    pub(super) fn new(first: &ServiceSettings) -> Self {
        Self { first: first.clone(), others: first.clone() }
    }

    pub(super) fn add(&mut self, version: &ServiceSettings) {
        // This only adds and removes names.
        self.first.merge(version, version);
        self.others.merge(&self.first, version);
    }

    /// Returns settings that differ from `new` in every field in which any of the versions does.
    pub(super) fn before(&self, new: &ServiceSettings) -> ServiceSettings {
        let mut old = new.clone();
        old.merge(new, &self.first);
        old.merge(new, &self.others);
        old
    }
}

/// A stage that has been switched off stays off if only its fields change.
impl<T: Merge> Merge for Option<T> {
    fn merge(&mut self, old: &Self, new: &Self) {
        match (self, old, new) {
            (Some(own), Some(old), Some(new)) => own.merge(old, new),
            (None, Some(_), Some(_)) => {}
            (own, ..) => replace_if_changed(own, old, new),
        }
    }
}

/// The result has the names of `new`.
impl<T: Merge> Merge for BTreeMap<String, T> {
    fn merge(&mut self, old: &Self, new: &Self) {
        // Editing a copy saves compiling a B-tree's insertion and removal for each type of section.
        let mut merged = new.clone();
        for (name, own) in &mut merged {
            let new = &new[name];
            own.clone_from(self.get(name).unwrap_or(new));
            own.merge(old.get(name).unwrap_or(new), new);
        }
        *self = merged;
    }
}

fn replace_if_changed<T: Clone + PartialEq>(own: &mut T, old: &T, new: &T) {
    if old != new {
        own.clone_from(new);
    }
}

/// Implements [`Merge`], given a type's values and its nested sections. It doesn't compile if a
/// field is missing.
macro_rules! merge {
    ($($name:ty { $($value:ident),* } $(nests { $($section:ident),+ })?;)+) => {$(
        impl Merge for $name {
            fn merge(&mut self, old: &Self, new: &Self) {
                let Self { $($value,)* $($($section,)+)? } = self;
                $(replace_if_changed($value, &old.$value, &new.$value);)*
                $($(Merge::merge($section, &old.$section, &new.$section);)+)?
            }
        }
    )+};
}

merge! {
    ServiceSettings { distributed_caches } nests {
        policies, rate_limits, window_limits, concurrency_limits, resource_limits,
        adaptive_rate_limits, adaptive_concurrency_limits, caches, layered_caches
    };
    PolicySettings { deadline, adaptive_rate, timeout } nests { retry, budget, hedge, breaker };
    RetrySettings {
        max_attempts, first_delay, factor, max_delay, jitter, max_retry_after, spread_retry_after,
        idempotent
    };
    BudgetSettings { ratio, min_per_second, max_saved };
    HedgeSettings { after, at_most };
    BreakerSettings {
        window, time_window, failure_rate, slow_after, slow_rate, min_calls, open_for, probes
    };
    RateSettings { rate, burst };
    WindowSettings { limit, window, sliding, offset };
    ConcurrencySettings { limit, max_waiting, longest_wait };
    ResourceSettings {} nests { concurrency, rate };
    AdaptiveRateSettings { initial, min, max, burst, rule, most_resources };
    AdaptiveConcurrencySettings { min, max, start, tolerance, max_waiting, longest_wait };
    CacheSettings {
        capacity, default_ttl, time_to_idle, ttl_jitter, refresh_ahead, stale_while_revalidate,
        stale_on_error, soft_timeout
    };
    LayeredSettings {
        local_capacity, local_ttl, absent_ttl, stale_on_error, keep_near_while_unreachable
    };
}
