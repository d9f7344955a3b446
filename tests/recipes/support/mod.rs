//! What the recipes' tests share.

pub(crate) mod callers;
pub(crate) mod net;
pub(crate) mod regions;
mod service;
pub(crate) mod streams;
pub(crate) mod sweeps;
pub(crate) mod tenants;

use std::time::Duration;

use tokio::time::timeout;

pub(crate) use self::service::{Capacity, Fault, Service};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_mins(1);

/// Turns a hang into a failure.
pub(crate) async fn finish<T>(future: impl Future<Output = T>) -> T {
    timeout(120 * MINUTE, future).await.expect("the program should not hang")
}

/// Replaces the crate of that name, whose `init` panics when a second test calls it.
pub(crate) mod tracing_subscriber {
    pub(crate) mod fmt {
        pub(crate) fn init() {}
    }
}
