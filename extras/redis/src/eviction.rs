//! Warns about servers that evict keys or don't persist them, which silently loses limits, leases,
//! jobs and streams.

use mtaio::__private::{EvictionReport, EvictionRisk as Risk, EvictionWatch};
pub(crate) use mtaio::__private::{EvictionStatus as Status, report_eviction as report};
use mtaio::cache::NodeError;
use mtaio_runtime::{DynRuntime, Runtime};

use crate::log;
use crate::protocol::commands::Frame;
use crate::protocol::reply;
use crate::protocol::script::{Script, ScriptNode};

/// Reads `INFO`, because managed servers reject `CONFIG GET`.
pub const MAY_EVICT: Script =
    Script::new(include_str!("may_evict.lua"), "a88165e02fab3c28ae560d79187ce453a8ff1249");

// The first number of a reply to `MAY_EVICT`. Any other means that `INFO` was denied.
const NEVER: i64 = 0;
const ANY_KEY: i64 = 1;
const ONLY_EXPIRING: i64 = 3;
const HIDDEN: i64 = 4;

/// What is known about the eviction policy of a component's server.
#[derive(Debug)]
pub(crate) struct Eviction {
    watch: EvictionWatch,
    /// The key that warnings name.
    key: String,
    keys: Keys,
}

/// What a call to the server is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It renews a lease, which could expire during a slow check.
    Renewal,
    Other,
}

/// Whether a component's keys have a TTL, which exposes them to the `volatile-*` policies too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    Expiring,
    #[cfg_attr(not(any(feature = "jobs", feature = "streams")), expect(dead_code))]
    Persistent,
}

impl Eviction {
    pub(crate) fn new(key: &str, keys: Keys) -> Self {
        Self { watch: EvictionWatch::default(), key: key.to_owned(), keys }
    }

    /// Calls `query`, which runs [`MAY_EVICT`], if a check is due. Logs each new risk.
    ///
    /// Until a check has succeeded, any call but a renewal waits for one. Other checks run in
    /// a task.
    pub(crate) async fn check<F>(
        &self,
        rt: &DynRuntime,
        purpose: Purpose,
        query: impl FnOnce() -> F,
    ) where
        F: Future<Output = Result<Vec<i64>, NodeError>> + Send + 'static,
    {
        let keys = self.keys;
        if purpose != Purpose::Renewal && self.watch.status().is_none() {
            let Ok(reply) = query().await else { return };
            let report = read(&reply, keys);
            if self.watch.record(rt.now(), report) {
                warn(&self.key, report.risk);
            }
        } else if self.watch.claim_check(rt.now()) {
            let query = query();
            let query = async move { query.await.ok().map(|reply| read(&reply, keys)) };
            let key = self.key.clone();
            self.watch.spawn_check(rt, query, move |risk| warn(&key, risk));
        }
    }

    pub(crate) fn status(&self) -> Status {
        self.watch.status().unwrap_or_default()
    }
}

/// Asks the server of `key` whether it may evict keys that have a TTL.
pub async fn eviction_risk(node: &dyn ScriptNode, key: &[u8]) -> Result<EvictionReport, NodeError> {
    let reply = node.run_script(&MAY_EVICT, key, &[]).await?;
    Ok(read(&reply, Keys::Expiring))
}

/// Combines the replies of a cluster's primaries to [`MAY_EVICT`], for keys that have a TTL.
/// Returns `None` unless `replies` maps each address to a valid reply.
pub fn cluster_eviction_risk(replies: Frame) -> Option<EvictionReport> {
    let Frame::Map(replies) = replies else { return None };

    let mut total = EvictionReport::from(Risk::Impossible);
    for reply in replies.into_iter().skip(1).step_by(2) {
        let shard = read(&reply::integers(reply).ok()?, Keys::Expiring);
        total.risk = total.risk.max(shard.risk);
        total.evicts_soon |= shard.evicts_soon;
        total.evicted_keys = total.evicted_keys.saturating_add(shard.evicted_keys);
        // Totals are only comparable if they come from the same processes.
        total.process = total.process.wrapping_add(shard.process);
    }
    (total.risk != Risk::Impossible).then_some(total)
}

/// Interprets the reply to [`MAY_EVICT`].
pub(crate) fn read(reply: &[i64], keys: Keys) -> EvictionReport {
    let risk = match (reply, keys) {
        ([NEVER, ..], _) | ([ONLY_EXPIRING, ..], Keys::Persistent) => Risk::None,
        ([ANY_KEY | ONLY_EXPIRING, ..], _) => Risk::Evicts,
        ([HIDDEN, ..], _) => Risk::Hidden,
        _ => Risk::Denied,
    };
    let &[_policy, evicts_soon, evicted_keys, process, _is_fragile] = reply else {
        return risk.into();
    };

    EvictionReport {
        risk,
        evicts_soon: evicts_soon == 1,
        evicted_keys: evicted_keys.unsigned_abs(),
        process: process.unsigned_abs(),
    }
}

/// Whether the reply to [`MAY_EVICT`] shows neither an append-only file nor a replica.
#[cfg(any(feature = "jobs", feature = "streams"))]
pub(crate) const fn is_fragile(reply: &[i64]) -> bool {
    matches!(*reply, [_policy, _evicts_soon, _evicted_keys, _process, 1])
}

pub(crate) fn warn(key: &str, risk: Risk) {
    match risk {
        Risk::Evicts => log::keys_may_be_evicted(key),
        Risk::Hidden | Risk::Denied => log::eviction_unknown(key),
        Risk::None | Risk::Impossible => {}
    }
}
