//! Turns samples of CPU time into counters that never go down.
//!
//! A saturated container often uses slightly more than its quota between two samples, and its limits
//! can change. Rates would mistake the resulting dip in idle time for a counter reset.

use std::path::PathBuf;
use std::time::Duration;

use super::parse::CpuSet;
use crate::monitor::collecting::system::Cpu;

/// The busy and idle time so far.
#[derive(Debug, Default)]
pub(super) struct CpuTotals {
    totals: Cpu,
    last: Option<CpuSample>,
}

/// The kernel's counters at one moment.
#[derive(Debug)]
pub(super) struct CpuSample {
    pub(super) scope: Scope,
    pub(super) busy: Duration,
    /// The CPU time that has been available since boot.
    pub(super) capacity: Duration,
    pub(super) cores: u32,
}

/// What a sample covers. Only samples with the same scope are comparable.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Scope {
    Machine,
    Set(CpuSet),
    Quota { group: PathBuf, cores: f64 },
}

impl CpuTotals {
    pub(super) fn scope(&self) -> Option<&Scope> {
        self.last.as_ref().map(|last| &last.scope)
    }

    pub(super) fn advance(&mut self, sample: CpuSample) -> Cpu {
        let (busy, capacity) = match &self.last {
            None => (sample.busy, sample.capacity),
            Some(last) if last.scope == sample.scope => (
                sample.busy.saturating_sub(last.busy),
                sample.capacity.saturating_sub(last.capacity),
            ),
            Some(_) => (Duration::ZERO, Duration::ZERO),
        };

        self.totals = Cpu {
            busy: self.totals.busy.saturating_add(busy),
            idle: self.totals.idle.saturating_add(capacity.saturating_sub(busy)),
            cores: sample.cores,
        };
        self.last = Some(sample);
        self.totals
    }
}

impl CpuSample {
    pub(super) const fn new(scope: Scope, Cpu { busy, idle, cores }: Cpu) -> Self {
        Self { scope, busy, capacity: busy.saturating_add(idle), cores }
    }
}
