//! Warns about the failures that a layer absorbs, whose cause no client or handler sees.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::__private::LogLimit;
use mtaio::cache::NodeError;
use mtaio::{DynRuntime, Runtime, with_causes};
use parking_lot::Mutex;

use crate::log;

/// The minimum time between two warnings of a layer.
const INTERVAL: Duration = Duration::from_mins(1);

/// The warnings of a layer and its clones. They quote no user, key or body.
pub(super) struct Warnings {
    rt: DynRuntime,
    limit: Mutex<LogLimit>,
    has_missed_a_user: AtomicBool,
}

/// The purpose of a call to the node.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Claim,
    Renew,
    Store,
    Release,
}

impl Warnings {
    pub(super) fn new(rt: DynRuntime) -> Self {
        Self {
            rt,
            limit: Mutex::new(LogLimit::new(INTERVAL)),
            has_missed_a_user: AtomicBool::new(false),
        }
    }

    /// Warns only once, since any guest can cause it.
    pub(super) fn no_user(&self) {
        if !self.has_missed_a_user.swap(true, Ordering::Relaxed) {
            log::idempotency_user_missing();
        }
    }

    pub(super) fn call_failed(&self, call: Call, key: &[u8], error: &NodeError) {
        if self.is_due() {
            // A node's error may quote the key, which contains the user.
            let error = with_causes(error).replace(&*String::from_utf8_lossy(key), "<key>");
            log::idempotency_call_failed(call.name(), &error);
        }
    }

    pub(super) fn record_undecodable(&self) {
        if self.is_due() {
            log::idempotency_record_undecodable();
        }
    }

    pub(super) fn response_too_large(&self, max_body: usize) {
        if self.is_due() {
            log::response_too_large(max_body);
        }
    }

    /// Returns whether a warning may be logged now. If so, the next interval begins.
    fn is_due(&self) -> bool {
        let now = self.rt.now();
        self.limit.lock().admits(now)
    }
}

impl Call {
    const fn name(self) -> &'static str {
        match self {
            Self::Claim => "claim",
            Self::Renew => "renew",
            Self::Store => "store",
            Self::Release => "release",
        }
    }
}
