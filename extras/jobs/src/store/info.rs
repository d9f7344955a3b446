use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::DynRuntime;

use super::fields::rank;
use super::{GroupLimits, Priority};

/// The queue settings that a store needs.
#[derive(Clone, Debug)]
pub struct QueueInfo {
    pub(crate) name: Arc<str>,
    pub(crate) rt: DynRuntime,
    pub(crate) lease: Duration,
    pub(crate) max_jobs: u64,
    pub(crate) max_dead: u64,
    pub(crate) max_remembered: u64,
    pub(crate) max_result_bytes: u64,
    pub(crate) group_limits: GroupLimits,
    pub(crate) compensates: bool,
    pub(crate) waits_until_empty: bool,
    /// By the [`rank`] of the priority.
    pub(crate) overdue_quotas: [Option<u64>; 3],
}

impl QueueInfo {
    /// Creates the settings of a queue with the default limits.
    pub(crate) fn new(name: impl Into<Arc<str>>, rt: DynRuntime) -> Self {
        Self {
            name: name.into(),
            rt,
            lease: Duration::from_secs(30),
            max_jobs: 1_000_000,
            max_dead: 1_000_000,
            max_remembered: 1_000_000,
            max_result_bytes: 64 << 20,
            group_limits: GroupLimits::default(),
            compensates: false,
            waits_until_empty: false,
            overdue_quotas: [None; 3],
        }
    }

    /// Returns the name: 1 to 400 bytes. The library's internal queues have longer names than yours can.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the runtime that the queue was built with.
    pub const fn rt(&self) -> &DynRuntime {
        &self.rt
    }

    /// Returns how long an attempt holds its job without a renewal.
    pub const fn lease(&self) -> Duration {
        self.lease
    }

    /// Returns how many jobs may be waiting, running or delayed.
    pub const fn max_jobs(&self) -> u64 {
        self.max_jobs
    }

    /// Returns the number of dead jobs at which the queue rejects new jobs. Those in the queue can still
    /// die, so there may be up to [`max_jobs`](Self::max_jobs) more.
    pub const fn max_dead(&self) -> u64 {
        self.max_dead
    }

    /// Returns how many ids are remembered after their jobs have ended. Above this limit, those closest to
    /// expiry are forgotten early.
    pub const fn max_remembered(&self) -> u64 {
        self.max_remembered
    }

    /// Returns how many bytes all results may have together. Above this limit, those closest to expiry are evicted, and
    /// their jobs stay known.
    pub const fn max_result_bytes(&self) -> u64 {
        self.max_result_bytes
    }

    /// Returns the caps and limits of groups.
    pub const fn group_limits(&self) -> &GroupLimits {
        &self.group_limits
    }

    /// Returns whether cancelled jobs that have steps run again, to [compensate](super::Command::Cancel).
    pub const fn compensates(&self) -> bool {
        self.compensates
    }

    /// Returns whether the caller of [`wait`](super::JobStore::wait) stops once the queue is empty,
    /// and so has to notice when other workers finish their jobs.
    #[doc(hidden)]
    pub const fn waits_until_empty(&self) -> bool {
        self.waits_until_empty
    }

    /// Returns how many jobs of this priority one take may start while a higher priority has a
    /// [next job](GroupLimits#which-job-is-taken-next), or `None` if there is no limit. Workers set it for each take, from
    /// the jobs that they are running.
    pub const fn overdue_quota(&self, priority: Priority) -> Option<u64> {
        self.overdue_quotas[rank(priority)]
    }

    pub(crate) const fn set_overdue_quota(&mut self, priority: Priority, quota: u64) {
        self.overdue_quotas[rank(priority)] = Some(quota);
    }
}
