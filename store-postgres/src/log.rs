//! This crate's `tracing` events. They are no-ops without the `tracing` feature.

#![cfg_attr(not(feature = "tracing"), allow(unused_variables, clippy::missing_const_for_fn))]

use std::error::Error;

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

pub(crate) fn schema_is_outdated(schema: &str, version: u32, latest: u32) {
    #[cfg(feature = "tracing")]
    warn!(
        target: "mtaio::postgres",
        schema,
        version,
        latest,
        "the schema works but is outdated, and this role can't migrate it"
    );
}
