use std::hash::Hash;

use super::merge::Merge;
use super::{CacheSettings, ServiceSettings};
use crate::cache::{LayeredCache, TtlCache};
use crate::config::ConfigError;
use crate::limit::{
    AdaptiveConcurrency, AdaptiveConcurrencySettings, AdaptiveRateLimiter, AdaptiveRateSettings,
    ConcurrencyLimiter, ConcurrencySettings, KeyedRateLimiter, RateLimiter, RateSettings,
    ResourceLimiter, ResourceSettings, WindowLimiter,
};
use crate::policy::Policy;
#[cfg(feature = "tower")]
use crate::policy::tower::PolicyLayer;

/// A component whose settings can change while it is in use: policies, limiters and caches.
///
/// Implement it for your own types that contain such components, and pass the arguments on to them.
pub trait Reload {
    /// Checks the fields of this `name` that differ between the `old` and the `new` settings, and
    /// returns a function that applies them. If `old` lacks the name, all fields are applied.
    ///
    /// If an edit can move a component to another name, as with a tenant's plan, pass default
    /// settings on as `old`. Otherwise, the component keeps the settings of its earlier name.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `new` has no settings of this name, or if the component rejects them.
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError>;

    /// Whether this is a cache whose capacity is a number of entries, rather than a size in bytes.
    #[doc(hidden)]
    fn counts_entries(&self) -> bool {
        false
    }
}

/// A validated change, which can no longer fail.
pub type Change<'a> = Box<dyn FnOnce() + 'a>;

/// Implements [`Reload`] for components with `settings` and `apply` methods, given each one's
/// section and validation function.
macro_rules! reload {
    ($([$($generics:tt)*] $part:ty: $section:ident, $check:expr $(, counts_entries $counts:expr)?;)+) => {$(
        impl<$($generics)*> Reload for $part {
            fn prepare<'a>(
                &'a self,
                old: &ServiceSettings,
                new: &'a ServiceSettings,
                name: &str,
            ) -> Result<Change<'a>, ConfigError> {
                let old = old.$section(name).ok();
                let new = new.$section(name)?;
                let settings = edited(self.settings(), old, new);
                $check(self, &settings)?;

                if old == Some(new) {
                    return Ok(Box::new(|| ()));
                }
                Ok(Box::new(move || drop(self.apply(&settings))))
            }

            $(fn counts_entries(&self) -> bool {
                $counts(self)
            })?
        }
    )+};
}

reload! {
    [E] Policy<E>: policy, Self::check;
    [] RateLimiter: rate_limit, |_, new: &RateSettings| new.validate();
    [K: Hash + Eq] KeyedRateLimiter<K>: rate_limit, |_, new: &RateSettings| new.validate();
    [] WindowLimiter: window_limit, Self::check;
    [] ConcurrencyLimiter: concurrency_limit, |_, new: &ConcurrencySettings| new.validate();
    [] ResourceLimiter: resource_limit, |_, new: &ResourceSettings| new.validate();
    [K: Hash + Eq] AdaptiveRateLimiter<K>: adaptive_rate_limit,
        |_, new: &AdaptiveRateSettings| new.validate();
    [] AdaptiveConcurrency: adaptive_concurrency_limit,
        |_, new: &AdaptiveConcurrencySettings| new.validate();
    [K: Hash + Eq, V, S] TtlCache<K, V, S>: cache,
        |_, new: &CacheSettings| new.validate(), counts_entries Self::counts_entries;
    [K: Hash + Eq, V] LayeredCache<K, V>: layered_cache, Self::check;
}

#[cfg(feature = "tower")]
impl<E, P, const ONCE: bool> Reload for PolicyLayer<E, P, ONCE> {
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError> {
        self.policy.prepare(old, new, name)
    }
}

/// Returns a component's `own` settings after the edit from `old` to `new`. A policy that wasn't
/// built from settings has none, and rejects the result.
fn edited<T: Merge>(own: impl Into<Option<T>>, old: Option<&T>, new: &T) -> T {
    let Some((mut own, old)) = own.into().zip(old) else { return new.clone() };
    own.merge(old, new);
    own
}
