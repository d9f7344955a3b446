//! When an incomplete batch leaves.

use std::ops::Range;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use crate::pipeline::flow::context::RunContext;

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
    /// and the later stages. Each arrival restarts that wait, since an extra call could make a
    /// healthy drain time out. A tenth is left in any case, as items may keep arriving to the end.
    pub(super) fn when_idle(self, drain: Option<&Range<Instant>>, last: LastArrival) -> Instant {
        let Some(drain) = drain else { return self.at };
        let remaining = |since| drain.end.saturating_duration_since(since);

        let opened = self.opened.max(drain.start);
        let idle_since = opened.max(last.0);
        let stalled = idle_since + remaining(idle_since) / 2;
        let last_chance = opened + remaining(opened) / 10 * 9;
        self.at.min(stalled).min(last_chance)
    }
}

/// When a stage last received an item during a drain.
#[derive(Clone, Copy)]
pub(super) struct LastArrival(Instant);

impl LastArrival {
    pub(super) const NONE: Self = Self(Instant::ZERO);

    /// Records an arrival. It reads the clock only during a drain.
    #[inline]
    pub(super) fn record<E>(&mut self, context: &RunContext<E>) {
        if context.drain().is_some() {
            self.0 = context.rt.now();
        }
    }
}
