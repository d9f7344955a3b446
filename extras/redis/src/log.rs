//! This crate's `tracing` events, other than stream events. They are no-ops without the `tracing` feature.

use std::time::Duration;

use mtaio::cache::NodeError;
#[cfg(feature = "tracing")]
use tracing::{debug, info, warn};

pub(crate) fn primary_changed(service: &str, primary: &str) {
    #[cfg(feature = "tracing")]
    info!(target: "mtaio::redis", service, primary, "connected to a new primary that Sentinel named");
}

pub(crate) fn keys_may_be_evicted(key: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        key,
        "the server may evict this key when its memory is full: set `maxmemory-policy` to `noeviction`"
    );
}

pub(crate) fn eviction_unknown(key: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        key,
        "can't check whether the server evicts keys: allow `INFO` for this user, and set `maxmemory-policy` to `noeviction`"
    );
}

#[cfg(any(feature = "jobs", feature = "streams"))]
pub(crate) fn server_not_durable(key: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        key,
        "the server has no append-only file and no replica, so a crash loses the writes since its last snapshot: set `appendonly` to `yes`"
    );
}

#[cfg(feature = "jobs")]
pub(crate) fn wakeups_unavailable(channel: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        channel,
        "wakeups are unavailable, so idle workers only poll: allow `PUBLISH` and `SUBSCRIBE` on this channel"
    );
}

pub(crate) fn lease_unavailable(lease: &str, error: &NodeError) {
    let error: &(dyn std::error::Error + 'static) = error;
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::redis", lease, error, "a lease's server is unreachable or rejects calls");
}

pub(crate) fn lease_lost(lease: &str) {
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::redis", lease, "a lease was lost, and its work was cancelled");
}

pub(crate) fn limit_unavailable(limiter: &str, error: &NodeError) {
    let error: &(dyn std::error::Error + 'static) = error;
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        limiter,
        error,
        "a shared limiter's server is unreachable or rejects calls, so its fallback applies"
    );
}

pub(crate) fn limit_settings_refused(limiter: &str, key: &str, error: &NodeError) {
    let error: &(dyn std::error::Error + 'static) = error;
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::redis",
        limiter,
        key,
        error,
        "a shared limiter can't see other instances' settings, so it uses its own: let it write this key"
    );
}

pub(crate) fn limit_recovered(limiter: &str) {
    #[cfg(feature = "tracing")]
    info!(target: "mtaio::redis", limiter, "a shared limiter's server has recovered");
}

pub(crate) fn limit_paused(limiter: &str, paused_for: Duration) {
    #[cfg(feature = "tracing")]
    debug!(target: "mtaio::redis", limiter, ?paused_for, "a shared limiter was paused");
}
