//! The `tracing` events of this crate. They are no-ops without the `tracing` feature.

use std::time::Duration;

#[cfg(feature = "tracing")]
pub(crate) fn invalid_upstream_port(endpoint: &str) {
    tracing::warn!(
        target: "mtaio::http",
        endpoint,
        "an upstream can't work because its port is invalid: correct the port, or move the URL's credentials into a header"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn invalid_upstream_port(_: &str) {}

#[cfg(feature = "tracing")]
pub(crate) fn handler_may_be_hung(running_for: Duration) {
    tracing::warn!(
        target: "mtaio::http",
        ?running_for,
        "a handler has held its idempotency key for ten leases and may be hung: give it a timeout"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn handler_may_be_hung(_: Duration) {}

#[cfg(feature = "tracing")]
pub(crate) fn idempotency_call_failed(call: &str, error: &str) {
    tracing::warn!(target: "mtaio::http", call, error = mtaio::__private::for_log(error), "a call to the node for idempotency keys failed");
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn idempotency_call_failed(_: &str, _: &str) {}

#[cfg(feature = "tracing")]
pub(crate) fn idempotency_record_undecodable() {
    tracing::warn!(
        target: "mtaio::http",
        "an idempotency record can't be decoded, so its request is rejected: check what else writes `idempotency:` keys"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn idempotency_record_undecodable() {}

#[cfg(feature = "tracing")]
pub(crate) fn response_too_large(max_body: usize) {
    tracing::warn!(
        target: "mtaio::http",
        max_body,
        "a response is too large to store, so retries get 409: raise `max_body`"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn response_too_large(_: usize) {}

#[cfg(feature = "tracing")]
pub(crate) fn idempotency_user_missing() {
    tracing::warn!(
        target: "mtaio::http",
        "a request with an idempotency key has no user, so it gets 401: put `IdempotencyLayer` inside the authentication layer"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn idempotency_user_missing() {}

#[cfg(feature = "tracing")]
pub(crate) fn idempotency_keys_may_be_evicted() {
    tracing::warn!(
        target: "mtaio::http",
        "the server may evict idempotency keys when its memory is full, so a request can run twice: set `maxmemory-policy` to `noeviction`"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn idempotency_keys_may_be_evicted() {}

#[cfg(feature = "tracing")]
pub(crate) fn idempotency_eviction_unknown() {
    tracing::warn!(
        target: "mtaio::http",
        "can't check whether the server evicts idempotency keys: allow `INFO` and `EVALSHA` for this user, and set `maxmemory-policy` to `noeviction`"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn idempotency_eviction_unknown() {}

#[cfg(feature = "tracing")]
pub(crate) fn drain_delay_shortened(delay: Duration, allowed: Duration) {
    tracing::warn!(
        target: "mtaio::http",
        ?delay,
        ?allowed,
        "the shutdown leaves too little time for a server's delay, so late requests may be refused: raise the shutdown's budget"
    );
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn drain_delay_shortened(_: Duration, _: Duration) {}
