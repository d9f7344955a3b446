//! Warns about servers that evict keys, which silently loses limits, leases, jobs and streams.

use std::sync::OnceLock;

use mtaio_core::cache::NodeError;
use mtaio_core::lease::EvictionRisk as Risk;
pub(crate) use mtaio_core::lease::report_eviction as report;

use crate::log;
use crate::protocol::script::Script;

/// Reads `INFO`, because managed servers reject `CONFIG GET`.
pub(crate) const MAY_EVICT: Script =
    Script::new(include_str!("may_evict.lua"), "eb22ef104a1857a32cd8ef83b92f8e9432e27c8c");

/// What is known about the eviction policy of a component's server.
#[derive(Debug, Default)]
pub(crate) struct Eviction(OnceLock<Risk>);

/// Whether a component's keys have a TTL, which exposes them to the `volatile-*` policies too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    Expiring,
    #[cfg_attr(not(any(feature = "jobs", feature = "streams")), expect(dead_code))]
    Persistent,
}

impl Eviction {
    /// Awaits `query`, which runs [`MAY_EVICT`] on `key`, unless an earlier query has succeeded. Logs a risk once.
    pub(crate) async fn check(
        &self,
        key: &str,
        keys: Keys,
        query: impl Future<Output = Result<Vec<i64>, NodeError>>,
    ) {
        if self.0.get().is_some() {
            return;
        }
        let Ok(reply) = query.await else { return };
        let risk = risk(&reply, keys);
        if self.0.set(risk).is_ok() {
            warn(key, risk);
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.get() == Some(&Risk::Evicts)
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.0.get() == Some(&Risk::Unknown)
    }
}

/// Interprets the reply to [`MAY_EVICT`].
pub(crate) fn risk(reply: &[i64], keys: Keys) -> Risk {
    match (reply, keys) {
        ([0], _) | ([3], Keys::Persistent) => Risk::None,
        ([1 | 3], _) => Risk::Evicts,
        _ => Risk::Unknown,
    }
}

pub(crate) fn warn(key: &str, risk: Risk) {
    match risk {
        Risk::Evicts => log::keys_may_be_evicted(key),
        Risk::Unknown => log::eviction_unknown(key),
        Risk::None => {}
    }
}
