//! The options with which a schedule pushes its jobs.

use std::time::Duration;

use mtaio::ConfigError;

use crate::validate::{check_name, check_not_zero};
use crate::{Priority, Push};

pub(super) struct PushOptions {
    pub(super) group: Option<String>,
    pub(super) priority: Option<Priority>,
    pub(super) timeout: Option<Duration>,
}

impl PushOptions {
    pub(super) const fn new() -> Self {
        Self { group: None, priority: None, timeout: None }
    }

    /// Rejects options with which every push would fail.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.group.iter().try_for_each(|group| check_name("group", group))?;
        check_not_zero("timeout", self.timeout)
    }

    /// Overrides the options that the job's kind has prepared.
    pub(super) fn apply<'a, T: 'static>(&self, mut push: Push<'a, T>) -> Push<'a, T> {
        if let Some(group) = &self.group {
            push = push.group(group);
        }
        if let Some(priority) = self.priority {
            push = push.priority(priority);
        }
        if let Some(timeout) = self.timeout {
            push = push.timeout(timeout);
        }
        push
    }
}
