//! This crate's `tracing` events. They are no-ops without the `tracing` feature.

#![cfg_attr(not(feature = "tracing"), allow(unused_variables, clippy::missing_const_for_fn))]

use std::error::Error;
use std::time::Duration;

#[cfg(feature = "tracing")]
use tracing::{info, warn};

pub(crate) fn pool_cannot_listen(schema: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::postgres",
        schema,
        "this pool can't receive notifications, so idle workers only poll: use `listen_with`"
    );
}

pub(crate) fn wakeups_unavailable(schema: &str, error: &(dyn Error + 'static)) {
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::postgres", schema, error, "wakeups are unavailable, so idle workers only poll");
}

pub(crate) fn wakeups_recovered(schema: &str) {
    #[cfg(feature = "tracing")]
    info!(target: "mtaio::postgres", schema, "wakeups have recovered");
}

pub(crate) fn transactions_do_not_notify(schema: &str) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::postgres",
        schema,
        "pushes in transactions wake no workers, because `max_prepared_transactions` is not 0"
    );
}

pub(crate) fn calls_never_complete(schema: &str, waited: Duration) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::postgres",
        schema,
        ?waited,
        "calls keep timing out or being cancelled: unless the server is down or stalled, or connections have run out, connecting may take longer than callers wait. Raise `timeout` or `node_timeout`, or set sqlx's `min_connections(1)` or more, with `test_before_acquire(false)`"
    );
}

pub(crate) fn pool_is_jammed(schema: &str, pool_size: usize) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::postgres",
        schema,
        pool_size,
        "most calls fail while the pool has a queue, so calls are held back and the newest go first: the server is down or slow, or the pool is too small"
    );
}
