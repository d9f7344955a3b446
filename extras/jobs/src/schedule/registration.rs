//! A schedule's stored state, which is the only job of an internal queue.
//!
//! Its payload is the schedule's version, and its lease serves as a lock. Its step `done` is the
//! time up to which all runs were pushed or skipped. Releases that don't know that step keep it.
//!
//! The version that registered last is the *owner*. Another one that is still running is a *guest*,
//! and stores its progress in the step `guest`. It must not take over the registration, since it
//! can't know whether the owner is its successor, or a canary that has gone. When either of them
//! starts, it sets the other's progress to zero, which marks that one as replaced.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio_runtime::{Runtime, RuntimeExt};

use super::clock::Clock;
use super::{INTERNAL_LEASE, POLL_INTERVAL};
use crate::queue::Shared;
use crate::queue::internal::InternalQueue;
use crate::store::{End, Ended, NewJob, QueueInfo, Start, Started, StoreError, StoredStep, Update};

/// The size limits of the queue, which has a single job.
const LIMIT: u64 = 10;

/// The step whose value is in seconds since 1970, as 8 big-endian bytes.
const DONE: &str = "done";

/// The step whose value is such a time, followed by the guest's version.
const GUEST: &str = "guest";

/// A schedule's registration, while this instance holds it.
pub(super) struct Registration<'a> {
    queue: &'a Shared,
    info: QueueInfo,
    job: Started,
}

impl<'a> Registration<'a> {
    /// Takes the registration, and reads the store's clock. If there is no registration, it first
    /// registers `version`.
    pub(super) async fn take(
        queue: &'a Shared,
        schedule: &str,
        version: &str,
        clock: &mut Clock,
    ) -> Result<Self, StoreError> {
        let name = InternalQueue::Registration.name(&queue.info.name, schedule);
        let info = QueueInfo {
            lease: INTERNAL_LEASE,
            max_jobs: LIMIT,
            max_dead: LIMIT,
            max_remembered: LIMIT,
            ..QueueInfo::new(name, queue.info.rt.clone())
        };

        loop {
            let sent_at = info.rt.now();
            let mut taken = queue.store.take(&info, Vec::new(), 1).await?.jobs;
            clock.record(&queue.info, schedule, sent_at, &taken);
            if let Some(job) = taken.pop() {
                return Ok(Self { queue, info, job });
            }

            let job = NewJob { remember: Duration::ZERO, ..NewJob::new("registration", version) };
            if !queue.store.push(&info, job).await?.is_new {
                // Another instance holds it.
                info.rt.sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub(super) fn version(&self) -> &str {
        std::str::from_utf8(&self.job.payload).unwrap_or_default()
    }

    pub(super) const fn age(&self) -> Duration {
        self.job.age
    }

    /// Returns the time up to which all runs of `version` were pushed or skipped. It is only a
    /// lower bound: an instance can crash before it stores that time, and older releases don't
    /// store it.
    pub(super) fn done(&self, version: &str) -> Option<SystemTime> {
        if version == self.version() {
            return self.progress(DONE).map(|(_, done)| done);
        }
        self.guest().filter(|(guest, _)| *guest == version).map(|(_, done)| done)
    }

    /// Returns the guest's version and progress.
    pub(super) fn guest(&self) -> Option<(&str, SystemTime)> {
        self.progress(GUEST)
    }

    /// Returns the version that has got furthest, and its progress, unless the owner's is unknown.
    pub(super) fn furthest(&self) -> Option<(&str, SystemTime)> {
        let done = self.done(self.version())?;
        Some(self.guest().filter(|(_, time)| *time >= done).unwrap_or((self.version(), done)))
    }

    fn progress(&self, step: &str) -> Option<(&str, SystemTime)> {
        let step = self.job.steps.iter().find(|stored| stored.name == step)?;
        let (seconds, version) = step.value.split_first_chunk()?;
        let time = UNIX_EPOCH.checked_add(Duration::from_secs(u64::from_be_bytes(*seconds)))?;
        Some((std::str::from_utf8(version).ok()?, time))
    }

    pub(super) async fn set_done(&self, version: &str, time: SystemTime) -> Result<(), StoreError> {
        let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().to_be_bytes();
        let step = if version == self.version() {
            StoredStep::new(DONE, seconds)
        } else {
            StoredStep::new(GUEST, [seconds.as_slice(), version.as_bytes()].concat())
        };
        let update = Update { steps: vec![step], ..Update::new(self.start()) };
        self.queue.store.update(&self.info, vec![update]).await.map(drop)
    }

    /// Keeps the other version from catching up on the time in which `version` runs in its place.
    pub(super) async fn reset_other(&self, version: &str) -> Result<(), StoreError> {
        let owner = self.version();
        let other = if version == owner { self.guest() } else { Some(owner).zip(self.done(owner)) };
        match other {
            Some((other, done)) if done > UNIX_EPOCH => self.set_done(other, UNIX_EPOCH).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn release(self) -> Result<(), StoreError> {
        self.end(End::GivenBack).await
    }

    pub(super) async fn remove(self) -> Result<(), StoreError> {
        self.end(End::Finished).await
    }

    async fn end(self, end: End) -> Result<(), StoreError> {
        let ended = Ended { start: self.start(), end };
        self.queue.store.take(&self.info, vec![ended], 0).await.map(drop)
    }

    fn start(&self) -> Start {
        Start { id: self.job.id.clone(), fence: self.job.fence }
    }
}
