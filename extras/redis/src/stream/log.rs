//! The `tracing` events of streams. They are no-ops without the `tracing` feature.

use mtaio::cache::NodeError;
#[cfg(feature = "tracing")]
use tracing::{info, warn};

pub(super) fn unavailable(stream: &str, error: &NodeError) {
    let error: &(dyn std::error::Error + 'static) = error;
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::redis", stream, error, "a stream's server is unreachable or rejects calls");
}

pub(super) fn group_created(stream: &str, group: &str, is_again: bool) {
    #[cfg(feature = "tracing")]
    if is_again {
        let text = "a missing consumer group was recreated: entries may be redelivered or skipped";
        warn!(target: "mtaio::redis", stream, group, "{text}");
    } else {
        info!(target: "mtaio::redis", stream, group, "a consumer group was created");
    }
}

pub(super) fn trimmed(stream: &str, group: &str, entries: u64) {
    let text = "a stream was trimmed before its entries were finished: raise its maximum length";
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::redis", stream, group, entries, "{text}");
}

pub(super) fn given_up(stream: &str, group: &str, entry: &str, attempt: u32, error: &str) {
    #[cfg(feature = "tracing")]
    warn!(target: "mtaio::redis", stream, group, entry, attempt, error = mtaio::__private::for_log(error), "an entry became a dead letter");
}
