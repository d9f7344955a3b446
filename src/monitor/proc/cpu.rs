//! Turns samples of CPU time into counters that never go down.
//!
//! A saturated container often uses slightly more than its quota between two samples, its limits
//! can change, and CPUs can go offline. Rates would mistake the resulting dips for counter resets.

use std::path::PathBuf;
use std::time::Duration;

use super::parse::CpuSet;
use crate::monitor::collecting::system::Cpu;
use crate::sync::SortedMap;

/// The busy and idle time so far.
#[derive(Debug, Default)]
pub(super) struct CpuTotals {
    totals: Cpu,
    last: Option<CpuSample>,
}

/// The kernel's counters at one moment.
#[derive(Debug)]
pub(super) enum CpuSample {
    Machine(Cpu),
    /// `online` has the times of each CPU in the set, by number.
    Set {
        set: CpuSet,
        online: SortedMap<u32, Cpu>,
    },
    /// `busy` is the time of the group.
    Quota {
        group: PathBuf,
        cores: f64,
        busy: Duration,
        machine: Cpu,
    },
}

/// CPU time over some period.
#[derive(Default)]
struct Usage {
    busy: Duration,
    /// The time that was available.
    capacity: Duration,
}

impl CpuTotals {
    pub(super) const fn last(&self) -> Option<&CpuSample> {
        self.last.as_ref()
    }

    pub(super) fn advance(&mut self, sample: CpuSample) -> Cpu {
        let Usage { busy, capacity } = match &self.last {
            Some(last) if !last.has_same_limit(&sample) => Usage::default(),
            last => sample.usage_since(last.as_ref()),
        };

        self.totals = Cpu {
            busy: self.totals.busy.saturating_add(busy),
            idle: self.totals.idle.saturating_add(capacity.saturating_sub(busy)),
            cores: sample.cores(),
        };
        self.last = Some(sample);
        self.totals
    }
}

impl CpuSample {
    pub(super) fn cores(&self) -> u32 {
        match self {
            Self::Machine(machine) => machine.cores,
            Self::Set { online, .. } => online.len() as u32,
            Self::Quota { cores, .. } => cores.ceil() as u32,
        }
    }

    /// Only samples within the same limit are comparable.
    pub(super) fn has_same_limit(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Machine(_), Self::Machine(_)) => true,
            (Self::Set { set, .. }, Self::Set { set: other, .. }) => set == other,
            (Self::Quota { group, cores, .. }, Self::Quota { group: other, cores: limit, .. }) => {
                (group, cores) == (other, limit)
            }
            _ => false,
        }
    }

    /// Returns the usage since a sample within the same limit, or else since the boot.
    fn usage_since(&self, last: Option<&Self>) -> Usage {
        let boot = Cpu::default();
        match (self, last) {
            (Self::Machine(now), Some(Self::Machine(last))) => Usage::between(last, now),
            (Self::Machine(now), _) => Usage::between(&boot, now),
            (Self::Set { online, .. }, Some(Self::Set { online: last, .. })) => {
                // A CPU that has come online counts from this sample.
                let both = online.iter().filter_map(|(number, now)| Some((last.get(number)?, now)));
                Usage::sum(both.map(|(last, now)| Usage::between(last, now)))
            }
            (Self::Set { online, .. }, _) => {
                Usage::sum(online.values().map(|now| Usage::between(&boot, now)))
            }
            (Self::Quota { cores, busy, machine, .. }, last) => {
                let (last_busy, last_machine) = match last {
                    Some(Self::Quota { busy, machine, .. }) => (*busy, machine),
                    _ => (Duration::ZERO, &boot),
                };
                // Subtract before dividing, since the number of CPUs may have changed.
                let all_cpus = Usage::between(last_machine, machine).capacity;
                let elapsed = all_cpus.checked_div(machine.cores).unwrap_or_default();
                Usage { busy: busy.saturating_sub(last_busy), capacity: elapsed.mul_f64(*cores) }
            }
        }
    }
}

impl Usage {
    fn between(before: &Cpu, now: &Cpu) -> Self {
        let capacity = |cpu: &Cpu| cpu.busy.saturating_add(cpu.idle);
        Self {
            busy: now.busy.saturating_sub(before.busy),
            capacity: capacity(now).saturating_sub(capacity(before)),
        }
    }

    fn sum(parts: impl Iterator<Item = Self>) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            busy: sum.busy.saturating_add(part.busy),
            capacity: sum.capacity.saturating_add(part.capacity),
        })
    }
}
