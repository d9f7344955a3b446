use std::collections::BTreeMap;
use std::sync::Mutex;

use super::error::Failure;
use super::event::AnyEvent;
use super::listener::ListenerId;
use super::report::Report;
use crate::contain::{contain, discard};
use crate::log;
use crate::sync::lock;

type Before = Box<dyn Fn(&AnyEvent) + Send + Sync>;
type After = Box<dyn Fn(&AnyEvent, &Report) + Send + Sync>;
type OnError = Box<dyn Fn(&AnyEvent, &Failure) + Send + Sync>;

/// Callbacks around each emit. Their panics are ignored.
#[derive(Default)]
pub(super) struct Hooks {
    pub(super) before: Option<Before>,
    pub(super) after: Option<After>,
    pub(super) on_error: Option<OnError>,
    /// Failures by listener, for the log. `None` stands for all listeners beyond [`MAX_LISTENERS`].
    failures: Mutex<BTreeMap<Option<ListenerId>, u64>>,
}

/// The maximum number of listeners whose failures are counted separately.
const MAX_LISTENERS: usize = 100;

impl Hooks {
    pub(super) fn before(&self, event: &AnyEvent) {
        call(&self.before, |hook| hook(event));
    }

    pub(super) fn after(&self, event: &AnyEvent, report: &Report) {
        call(&self.after, |hook| hook(event, report));
    }

    pub(super) fn on_error(&self, event: &AnyEvent, failure: &Failure) {
        call(&self.on_error, |hook| hook(event, failure));
        if log::IS_ON && self.on_error.is_none() {
            // An emitter has no clock, so the log is thinned out by count.
            let count = self.count_failure(failure.listener);
            if count.is_power_of_two() {
                log::handler_failed(event.name(), failure, count);
            }
        }
    }

    fn count_failure(&self, listener: ListenerId) -> u64 {
        let mut failures = lock(&self.failures);
        let is_tracked = failures.len() < MAX_LISTENERS || failures.contains_key(&Some(listener));
        let count = failures.entry(is_tracked.then_some(listener)).or_default();
        *count += 1;
        *count
    }
}

fn call<F>(hook: &Option<F>, call: impl FnOnce(&F)) {
    if let Some(hook) = hook {
        contain(|| call(hook)).unwrap_or_else(discard);
    }
}
