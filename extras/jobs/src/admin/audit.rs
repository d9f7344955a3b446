//! The log of actions.

use crate::log;
use crate::queue::Shared;

/// Logs an action when it is dropped, so that one whose request was dropped is logged too.
pub(super) struct Audit {
    queue: String,
    action: &'static str,
    filter: String,
    /// How many jobs, groups or queues it is known to have changed.
    pub(super) changed: usize,
    pub(super) outcome: &'static str,
    pub(super) error: Option<String>,
}

impl Audit {
    pub(super) fn new(queue: &Shared, action: &'static str, filter: String) -> Self {
        let queue = queue.info.name().to_owned();
        Self { queue, action, filter, changed: 0, outcome: "interrupted", error: None }
    }

    /// Leaves a trace of an action that the process may not outlive.
    pub(super) fn log_start(&self) {
        log::admin_action_started(&self.queue, self.action, &self.filter);
    }

    pub(super) fn fail(&mut self, error: &str) {
        self.outcome = "failed";
        self.error = Some(error.to_owned());
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let Self { queue, action, filter, changed, outcome, error } = self;
        log::admin_action_ended(queue, action, filter, *changed, outcome, error.as_deref());
    }
}
