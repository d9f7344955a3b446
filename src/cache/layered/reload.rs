//! Changing the settings of a cache that is in use.

use std::hash::Hash;

use super::builder::LayeredSettings;
use super::layered_cache::LayeredCache;
use crate::cache::local::settings::{CacheSettings, MAX_CAPACITY};
use crate::config::{ConfigError, check};

impl<K: Hash + Eq, V> LayeredCache<K, V> {
    /// Changes the local capacity while the cache is in use. Entries that still fit are kept.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the capacity is zero, or if any other setting differs, since those can't change while the
    /// cache is in use. In that case, nothing changes.
    #[doc(alias = "reload")]
    pub fn apply(&self, settings: &LayeredSettings) -> Result<(), ConfigError> {
        self.check(settings)?;
        let local = &self.0.local;
        let capacity = settings.local_capacity;
        let present = local.lock(0).expiry.settings.clone();
        local.apply(&CacheSettings { capacity: capacity.min(MAX_CAPACITY), ..present })
    }

    #[cfg(feature = "settings")]
    pub(crate) fn settings(&self) -> LayeredSettings {
        LayeredSettings { local_capacity: self.0.local.settings().capacity, ..self.0.settings }
    }

    pub(crate) fn check(&self, settings: &LayeredSettings) -> Result<(), ConfigError> {
        let times = |of: LayeredSettings| {
            [
                ("local_ttl", Some(of.near_ttl())),
                ("absent_ttl", of.absent_ttl),
                ("stale_on_error", of.stale_on_error),
                ("keep_near_while_unreachable", of.keep_near_while_unreachable),
            ]
        };
        let new = times(settings.validated()?);
        let old = times(self.0.settings);
        let allowed = "the current value: it can't change while the cache is in use";
        for ((field, new), (_, old)) in new.into_iter().zip(old) {
            check(new == old, field, format!("{new:?}"), allowed)?;
        }
        Ok(())
    }
}
