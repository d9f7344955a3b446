//! The handler that every queue runs.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use crate::Outcome;
use crate::load::Countdown;

/// Records when each job starts. A job's payload is its number.
#[derive(Debug)]
pub(crate) struct Work {
    starts: Vec<OnceLock<Instant>>,
    countdown: Countdown,
}

impl Work {
    pub(crate) fn new(jobs: u64) -> Arc<Self> {
        let starts = (0..jobs).map(|_| OnceLock::new()).collect();
        Arc::new(Self { starts, countdown: Countdown::new(jobs) })
    }

    pub(super) async fn perform(&self, payload: &str) -> Outcome {
        let start = self.starts.get(payload.parse::<usize>()?).ok_or("unknown job")?;
        start.set(Instant::now()).map_err(|_| "the job ran twice")?;
        self.countdown.tick();
        Ok(())
    }

    pub(super) const fn done(&self) -> &mtaio::CancellationToken {
        &self.countdown.done
    }

    /// Returns when each job started, by number.
    pub(super) fn starts(&self) -> Outcome<Vec<Instant>> {
        let starts = self.starts.iter().map(|start| start.get().copied());
        Ok(starts.collect::<Option<_>>().ok_or("a job did not run")?)
    }
}
