use std::time::Duration;

use super::controller::{Controller, Ending};
use crate::log;

/// The start or the end of a dip, copied from the controller so that it is logged without the lock.
pub(super) struct DipChange {
    has_started: bool,
    limit: u32,
    baseline: Option<Duration>,
    ending: Option<Ending>,
}

impl DipChange {
    pub(super) fn of(controller: &Controller, was_in_dip: bool) -> Option<Self> {
        (controller.is_in_dip() != was_in_dip).then(|| Self {
            has_started: !was_in_dip,
            limit: controller.limit(),
            baseline: controller.latency(),
            ending: controller.last_ending(),
        })
    }

    pub(super) fn log(self) {
        if self.has_started {
            log::dip_started(self.limit, self.baseline);
        } else {
            log::dip_ended(self.limit, self.baseline, reason(self.ending));
        }
    }
}

const fn reason(ending: Option<Ending>) -> &'static str {
    match ending {
        Some(Ending::FalseAlarm) => "the first baseline was too low",
        Some(Ending::LimitUnused) => "no caller waits for the limit",
        Some(Ending::RiseHasPassed) => "a sudden rise in latency has passed",
        Some(Ending::QueueHasDrained) => "the service's queue has drained",
        Some(Ending::CallsAreSlower) => "the calls have become slower",
        None => "new settings have restarted the search",
    }
}
