//! Displaces dead runs that were retried, and have failed again.
//!
//! Such a run has no marker, so the [overlap policy](super::overlap) doesn't see it, but it holds the
//! key during its backoff. Stores can't look up the head of a key. So while the latest run is
//! waiting, the delayed jobs are searched, at growing intervals.

use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::overlap::Runs;
use crate::queue::list::MAX_LIMIT;
use crate::store::{Filter, JobRecord, JobState, StoreError};

/// The interval doubles after each search in vain, since the run may just be waiting for a worker.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_mins(5);

/// How many pages one search reads. The jobs that are due first come first.
const MAX_PAGES: u32 = 100;

/// The least pause after a search in vain, for each page that it has read.
const PAUSE_PER_PAGE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct RetriedRuns {
    watched: Option<Watched>,
    /// Outlasts the watched run, or busy workers would cause new searches for every run.
    paused_until: Option<Instant>,
}

enum Search {
    Displaced,
    NotFound { pages: u32 },
}

/// The latest run, until it has started.
struct Watched {
    id: String,
    check_at: Instant,
    interval: Duration,
}

impl RetriedRuns {
    pub(super) fn watch(&mut self, id: String, now: Instant) {
        if let Some(watched) = &mut self.watched {
            watched.id = id;
        } else {
            let check_at = now.saturating_add(MIN_INTERVAL);
            self.watched = Some(Watched { id, check_at, interval: MIN_INTERVAL });
        }
    }

    /// Displaces the earlier run that holds up the watched one, if it is time to look for one.
    pub(super) async fn check(&mut self, runs: &Runs<'_>) -> Result<(), StoreError> {
        let now = runs.queue.info.rt.now();
        if self.paused_until.is_some_and(|end| now < end) {
            return Ok(());
        }
        let Some(watched) = self.watched.as_mut().filter(|watched| watched.check_at <= now) else {
            return Ok(());
        };
        watched.interval = (watched.interval * 2).min(MAX_INTERVAL);
        watched.check_at = now.saturating_add(watched.interval);

        let run = runs.find(&watched.id).await?;
        let Some(run) = run.filter(|run| run.state == JobState::Waiting) else {
            self.watched = None;
            return Ok(());
        };
        match displace_earlier(runs, &run).await? {
            Search::NotFound { pages } => {
                self.paused_until = Some(now.saturating_add(PAUSE_PER_PAGE * pages));
            }
            // After a bulk retry, another one takes its place.
            Search::Displaced => {
                watched.interval = MIN_INTERVAL;
                watched.check_at = now.saturating_add(MIN_INTERVAL);
            }
        }
        Ok(())
    }
}

/// Displaces an earlier run with the same key, if one is awaiting a retry.
async fn displace_earlier(runs: &Runs<'_>, run: &JobRecord) -> Result<Search, StoreError> {
    let queue = runs.queue;
    let mut after = None;
    for pages in 1..=MAX_PAGES {
        let filter = Filter::State(JobState::Delayed);
        let page = queue.store.list(&queue.info, filter, after, MAX_LIMIT).await?;
        for job in &page.jobs {
            let is_earlier =
                job.key == run.key && job.id < run.id && is_run(runs.schedule, &job.id);
            if is_earlier && runs.displace(job).await? {
                return Ok(Search::Displaced);
            }
        }

        after = page.next;
        if after.is_none() {
            return Ok(Search::NotFound { pages });
        }
        // The memory store replies without yielding.
        queue.info.rt.yield_now().await;
    }
    Ok(Search::NotFound { pages: MAX_PAGES })
}

/// Returns whether this is a [`run_id`](super::control::run_id) of the schedule.
fn is_run(schedule: &str, id: &str) -> bool {
    id.rsplit_once(' ')
        .is_some_and(|(name, time)| name == schedule && time.parse::<jiff::Timestamp>().is_ok())
}
