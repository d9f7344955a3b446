//! The statistics of a queue in this process, and the task that keeps its gauges current.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mtaio::__private::LogLimit;
use mtaio_runtime::{Ambient, Instant, Runtime, RuntimeExt, Task};

use super::Shared;
use crate::store::{Counts, JobStore, QueueInfo, StoreError};
use crate::sync::lock;
use crate::{JobStats, log};

/// While the statistics are watched, counts older than this are read from the store again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// The same for a kind of job, because an application has dozens, and each costs a call. An idle keeper reads or
/// confirms them more often, so only the kinds that this process doesn't run need any.
const KIND_REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// How long the statistics count as watched after a read. This is far longer than any scrape interval.
const WATCH_TIME: Duration = Duration::from_mins(15);

/// Delays the first refresh, so that reading the statistics just before closing the store doesn't start another store
/// call.
const FIRST_DELAY: Duration = Duration::from_millis(100);

/// A full queue rejects every push, so its warnings are at least this far apart.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A queue can stay at its limit of remembered ids for good.
const ID_LIMIT_LOG_INTERVAL: Duration = Duration::from_hours(1);

/// The attempts that a run has in progress.
pub(crate) trait Attempts: Send + Sync {
    fn oldest_start(&self) -> Option<Instant>;
}

pub(crate) struct Observed(Mutex<State>);

struct State {
    stats: JobStats,
    counted_at: Instant,
    /// False before the first count, and after a change that the counts don't reflect.
    has_valid_counts: bool,
    id_limit_log: LogLimit,
    rejection_log: LogLimit,
    /// The time and the error of the latest push that was rejected.
    last_rejection: Option<(Instant, String)>,
    /// The attempts of each run in this process.
    runs: Vec<Weak<dyn Attempts>>,
    /// `None` while no refresher runs.
    watched_until: Option<Instant>,
    /// The refresh task, which is cancelled when the queue is dropped.
    refresher: Option<Task<()>>,
}

impl Observed {
    pub(crate) fn new(now: Instant) -> Self {
        let stats = JobStats::default();
        Self(Mutex::new(State {
            stats,
            counted_at: now,
            has_valid_counts: false,
            id_limit_log: LogLimit::new(ID_LIMIT_LOG_INTERVAL),
            rejection_log: LogLimit::new(REJECTION_LOG_INTERVAL),
            last_rejection: None,
            runs: Vec::new(),
            watched_until: None,
            refresher: None,
        }))
    }
}

impl Shared {
    /// Records counts that the store has just returned, and warns if ids are forgotten early.
    pub(crate) fn record_counts(&self, counts: Counts) {
        let now = self.info.rt.now();
        let mut state = lock(&self.observed.0);
        state.stats.counts = counts;
        state.counted_at = now;
        state.has_valid_counts = true;

        let max_ids = self.info.max_remembered;
        let is_full = max_ids > 0 && counts.remembered >= max_ids;
        if is_full && state.id_limit_log.admits(now) {
            drop(state);
            log::id_limit_reached(self.info.name(), max_ids);
        }
    }

    /// Records that the store has reported no change since the last count of a kind.
    pub(crate) fn confirm_counts(&self) {
        if self.settings.is_kind {
            let now = self.info.rt.now();
            lock(&self.observed.0).counted_at = now;
        }
    }

    /// Returns the counts for a list of queues, and when they were read. A kind's counts are read
    /// from the store only if they are stale.
    #[cfg(feature = "admin")]
    pub(crate) async fn recent_counts(&self) -> Result<(Counts, Instant), StoreError> {
        let now = self.info.rt.now();
        let recent = {
            let state = lock(&self.observed.0);
            let is_recent = state.has_valid_counts && now < self.stale_at(&state);
            (self.settings.is_kind && is_recent).then_some((state.stats.counts, state.counted_at))
        };
        match recent {
            Some(recent) => Ok(recent),
            None => Ok((self.counts().await?, self.info.rt.now())),
        }
    }

    #[cfg(feature = "admin")]
    pub(crate) fn invalidate_counts(&self) {
        lock(&self.observed.0).has_valid_counts = false;
    }

    fn stale_at(&self, state: &State) -> Instant {
        let is_slow = self.settings.is_kind && state.has_valid_counts;
        state.counted_at.saturating_add(if is_slow {
            KIND_REFRESH_INTERVAL
        } else {
            REFRESH_INTERVAL
        })
    }

    /// Counts a push that a full queue or disk has rejected, and logs it unless another was logged recently.
    pub(crate) fn record_rejection(&self, error: &StoreError) {
        let now = self.info.rt.now();
        let mut state = lock(&self.observed.0);
        state.stats.refused += 1;
        state.last_rejection = Some((now, error.to_string()));
        if state.rejection_log.admits(now) {
            drop(state);
            log::push_rejected(self.info.name(), error);
        }
    }

    /// Returns how long ago this process last had a push rejected, and the error.
    #[cfg(feature = "admin")]
    pub(crate) fn last_rejection(&self) -> Option<(Duration, String)> {
        let (time, error) = lock(&self.observed.0).last_rejection.clone()?;
        Some((self.info.rt.now().saturating_duration_since(time), error))
    }

    /// Increments one of the counters.
    pub(crate) fn increment(&self, counter: impl FnOnce(&mut JobStats) -> &mut u64) {
        self.add(1, counter);
    }

    pub(crate) fn add(&self, amount: u64, counter: impl FnOnce(&mut JobStats) -> &mut u64) {
        *counter(&mut lock(&self.observed.0).stats) += amount;
    }

    /// Includes a run's attempts in the statistics for as long as it lasts.
    pub(crate) fn observe(&self, run: Weak<dyn Attempts>) {
        let runs = &mut lock(&self.observed.0).runs;
        runs.retain(|run| run.strong_count() > 0);
        runs.push(run);
    }

    #[cfg(feature = "schedule")]
    pub(crate) fn schedule_failed(&self) {
        self.increment(|stats| &mut stats.schedule_errors);
    }

    #[cfg(feature = "schedule")]
    pub(crate) fn schedule_skipped(&self, runs: u64) {
        self.add(runs, |stats| &mut stats.schedule_skipped);
    }

    pub(crate) fn stats(&self) -> JobStats {
        let now = self.info.rt.now();
        let state = lock(&self.observed.0);
        // Add the time since the last count to the delay, but cap it, because another instance may have taken the job.
        let elapsed = now.saturating_duration_since(state.counted_at).min(REFRESH_INTERVAL);
        let delay = state.stats.counts.delay.map(|delay| delay.saturating_add(elapsed));
        let oldest = state.runs.iter().filter_map(|run| run.upgrade()?.oldest_start()).min();
        let longest_running = now.saturating_duration_since(oldest.unwrap_or(now));
        JobStats { delay: delay.unwrap_or_default(), longest_running, ..state.stats }
    }

    /// Keeps the counts current for a while.
    pub(crate) fn watch(self: &Arc<Self>) {
        let until = self.info.rt.now().saturating_add(WATCH_TIME);
        if lock(&self.observed.0).watched_until.replace(until).is_some() {
            return;
        }
        let refreshing =
            refresh(Arc::downgrade(self), Arc::downgrade(&self.store), self.info.clone());
        let spawn =
            || self.info.rt.spawn_named(format!("job counts {}", self.info.name), refreshing);
        let task = Ambient::current().without_deadline().enter(spawn);
        let _finished = lock(&self.observed.0).refresher.replace(task);
    }

    /// Returns when the counts become stale, or ends the watch and returns `None` if nobody reads them anymore.
    fn next_refresh(&self) -> Option<Instant> {
        let now = self.info.rt.now();
        let mut state = lock(&self.observed.0);
        state.watched_until = state.watched_until.filter(|until| now < *until);
        state.watched_until.map(|_| self.stale_at(&state))
    }
}

/// Refreshes the counts periodically. The store is only kept alive during a call, so that dropping the queue closes a
/// file store immediately.
async fn refresh(queue: Weak<Shared>, store: Weak<dyn JobStore>, info: QueueInfo) {
    let rt = &info.rt;
    rt.sleep(FIRST_DELAY).await;
    while let Some(stale_at) = queue.upgrade().and_then(|queue| queue.next_refresh()) {
        // Pushes and workers also refresh the counts.
        if rt.now() < stale_at {
            rt.sleep_until(stale_at).await;
            continue;
        }
        let counts = match store.upgrade() {
            Some(store) => store.counts(&info).await,
            None => return,
        };
        match (queue.upgrade(), counts) {
            (Some(queue), Ok(counts)) => queue.record_counts(counts),
            (Some(queue), Err(_)) => queue.increment(|stats| &mut stats.store_errors),
            (None, _) => return,
        }
        rt.sleep(REFRESH_INTERVAL).await;
    }
}
