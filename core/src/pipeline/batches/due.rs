//! When an incomplete batch leaves.

use std::ops::Range;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

/// The time limit of one batch. Batches are due in the order that they opened, even in a drain.
#[derive(Clone, Copy)]
pub(super) struct Due {
    opened: Instant,
    pub(super) at: Instant,
}

impl Due {
    /// The limit of a batch that opens now, if its stage has one.
    pub(super) fn from_now(within: Option<Duration>, rt: &DynRuntime) -> Option<Self> {
        let within = within?;
        let opened = rt.now();
        Some(Self { opened, at: opened + within })
    }

    /// When the batch is due if its stage has nothing else to do.
    ///
    /// The items that it waits for may hang, so it leaves half of the remaining `drain` for its call
    /// and the later stages. A stage with a backlog doesn't hurry, since more calls would delay it.
    pub(super) fn when_idle(self, drain: Option<&Range<Instant>>) -> Instant {
        let Some(drain) = drain else { return self.at };
        let since = self.opened.max(drain.start);
        self.at.min(since + drain.end.saturating_duration_since(since) / 2)
    }
}
