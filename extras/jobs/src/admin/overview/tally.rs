//! Reads one list of a queue. It counts failed jobs by error, and finds the longest running attempt.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::outages::Outages;
use crate::admin::json::delay_reason_name;
use crate::admin::reply::{Failure, within};
use crate::queue::Shared;
use crate::queue::error_pattern::pattern_of;
use crate::queue::list::MAX_LIMIT;
use crate::select::{Criteria, Scan};
use crate::store::{Counts, JobRecord};
use crate::{DelayReason, JobState, Selection};

/// How many patterns a tally or a report has.
pub(super) const MAX_PATTERNS: usize = 100;

/// An error is recent for this long after a job has died of it.
pub(super) const RECENT: Duration = Duration::from_hours(1);

/// A queue is behind once its next job has waited this long.
const BEHIND: Duration = Duration::from_mins(1);

/// An attempt that has run for this long is shown even if its queue is not behind.
pub(super) const LONG_RUN: Duration = Duration::from_mins(5);

const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Bounds the calls to a store that returns short pages.
const MAX_PAGES: usize = 100;

pub(super) fn is_behind(counts: &Counts) -> bool {
    counts.delay >= Some(BEHIND)
}

/// A list that the overview reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Delayed,
    Dead,
    /// The running jobs of a queue that is behind.
    RunningBehind,
    /// The running jobs of a queue that keeps up.
    RunningOnTime,
}

impl Source {
    pub(super) const ALL: [Self; 4] =
        [Self::Delayed, Self::Dead, Self::RunningBehind, Self::RunningOnTime];

    /// Whether the list is read although nothing suggests that its queue is in trouble.
    pub(super) const fn is_routine(self) -> bool {
        matches!(self, Self::RunningOnTime)
    }

    pub(super) fn len(self, counts: &Counts) -> u64 {
        match self {
            Self::Delayed => counts.delayed,
            Self::Dead => counts.dead,
            Self::RunningBehind if is_behind(counts) => counts.running,
            Self::RunningOnTime if !is_behind(counts) => counts.running,
            Self::RunningBehind | Self::RunningOnTime => 0,
        }
    }

    /// Delayed jobs are listed by due time, so retries tend to come first. The latest deaths come
    /// last, so that limit is higher.
    const fn state_and_limit(self) -> (JobState, usize) {
        match self {
            Self::Delayed => (JobState::Delayed, 5_000),
            Self::Dead => (JobState::Dead, 20_000),
            Self::RunningBehind | Self::RunningOnTime => (JobState::Running, MAX_LIMIT),
        }
    }
}

pub(super) struct Tally {
    pub(super) read_at: Instant,
    /// The length of the list at that time.
    pub(super) len: u64,
    pub(super) scanned: usize,
    pub(super) is_complete: bool,
    /// What has ended the read early. The jobs before it are still counted.
    pub(super) failure: Option<Failure>,
    /// The failed jobs, by the pattern of their error.
    pub(super) errors: BTreeMap<String, Failed>,
    /// How many failed jobs didn't fit into `errors`.
    pub(super) others: usize,
    pub(super) delay_reasons: BTreeMap<&'static str, usize>,
    pub(super) outages: Outages,
    pub(super) longest_running: Option<Running>,
}

pub(super) struct Running {
    pub(super) id: String,
    pub(super) running_for: Duration,
}

#[derive(Default)]
pub(super) struct Failed {
    pub(super) count: usize,
    /// How long the last of these jobs had been dead when it was read.
    pub(super) dead_for: Option<Duration>,
    /// The same for the first of them.
    pub(super) first_dead_for: Option<Duration>,
    /// The age of the oldest. A list doesn't say when an attempt failed, but none did before this.
    pub(super) oldest_age: Option<Duration>,
    pub(super) example_id: String,
    pub(super) example: String,
}

impl Tally {
    pub(super) async fn read(queue: &Arc<Shared>, list: Source, len: u64) -> Self {
        let mut tally = Self {
            read_at: queue.info.rt.now(),
            len,
            scanned: 0,
            is_complete: false,
            failure: None,
            errors: BTreeMap::new(),
            others: 0,
            delay_reasons: BTreeMap::new(),
            outages: Outages::default(),
            longest_running: None,
        };
        tally.failure = within(queue, READ_TIMEOUT, tally.scan(queue, list)).await.err();
        tally.trim();
        tally.outages.trim();
        tally
    }

    async fn scan(&mut self, queue: &Arc<Shared>, list: Source) -> Result<(), Failure> {
        let (state, limit) = list.state_and_limit();
        let selection = Selection::new(queue, state, None, Criteria::default());
        let mut scan = Scan::new(&selection)?;
        for _ in 0..MAX_PAGES {
            let Some(jobs) = scan.next_page().await? else { break };
            self.scanned = scan.scanned;
            for job in jobs {
                match list {
                    Source::Delayed | Source::Dead => self.count(job),
                    Source::RunningBehind | Source::RunningOnTime => self.keep_if_longest(job),
                }
            }
            if self.scanned >= limit {
                break;
            }
        }
        self.is_complete = scan.is_over();
        Ok(())
    }

    fn count(&mut self, job: JobRecord) {
        if job.state == JobState::Delayed {
            let reason = job.delay_reason.map_or("unknown", delay_reason_name);
            *self.delay_reasons.entry(reason).or_default() += 1;
            // A sleeping job may still have the error of an earlier attempt.
            if job.delay_reason != Some(DelayReason::AwaitingRetry) {
                return;
            }
            self.outages.count(&job);
        }

        let example = job.last_error.unwrap_or_default();
        let failed = self.errors.entry(pattern_of(&example)).or_default();
        *failed = Failed {
            count: failed.count + 1,
            dead_for: job.dead_for,
            first_dead_for: failed.first_dead_for.max(job.dead_for),
            oldest_age: failed.oldest_age.max(job.age),
            example_id: job.id,
            example,
        };
    }

    fn keep_if_longest(&mut self, job: JobRecord) {
        let Some(running_for) = job.running_for else { return };
        if self.longest_running.as_ref().is_none_or(|longest| running_for > longest.running_for) {
            self.longest_running = Some(Running { id: job.id, running_for });
        }
    }

    /// Keeps the recent errors, and then the frequent ones.
    fn trim(&mut self) {
        let mut errors: Vec<_> = take(&mut self.errors).into_iter().collect();
        errors.sort_by_key(|(_, failed)| (failed.dead_for >= Some(RECENT), Reverse(failed.count)));
        self.others = errors.iter().skip(MAX_PATTERNS).map(|(_, failed)| failed.count).sum();
        self.errors = errors.into_iter().take(MAX_PATTERNS).collect();
    }
}
