//! The outcomes that the store has not confirmed yet.
//!
//! They are counted only then, because the store may know better: a job may have been cancelled meanwhile, or finished in a
//! transaction of the handler's.

use std::collections::BTreeMap;
use std::sync::Arc;

use mtaio_core::Retryable;

use super::renewal::send_updates;
use super::report::RunReport;
use crate::attempt::{Running, Tally};
use crate::queue::Shared;
use crate::store::{End, Ended, Hold, QueueInfo, StoreError, Taken, Update};

#[derive(Default)]
pub(super) struct Outbox {
    outcomes: Vec<(Ended, Option<Tally>)>,
    /// How many of the outcomes were sent in a call that failed, and may have been stored.
    in_doubt: usize,
    /// The progress that attempts set after their last update.
    progress: Vec<(Arc<Running>, Update)>,
}

impl Outbox {
    pub(super) fn len(&self) -> usize {
        self.outcomes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outcomes.is_empty()
    }

    pub(super) fn add(&mut self, running: Arc<Running>, end: End, tally: Option<Tally>) {
        let is_success = matches!(end, End::Finished | End::Succeeded { .. });
        let update = running.update();
        self.outcomes.push((Ended { start: update.start.clone(), end }, tally));
        if !is_success && update.progress.is_some() {
            self.progress.push((running, update));
        }
    }

    /// Stores the outcomes, counts them, and takes up to `limit` jobs.
    pub(super) async fn exchange(
        &mut self,
        queue: &Shared,
        info: &QueueInfo,
        limit: usize,
        report: &mut RunReport,
    ) -> Result<Taken, StoreError> {
        match send_updates(queue, self.progress.clone()).await {
            Err(error) if error.is_retryable() && !error.is_full() => return Err(error),
            // Progress must not hold up the outcomes.
            _ => self.progress.clear(),
        }
        let in_doubt = std::mem::replace(&mut self.in_doubt, self.outcomes.len());
        let ended = self.outcomes.iter().map(|(ended, _)| ended.clone()).collect();
        let taken = queue.store.take(info, ended, limit).await?;
        let overruled: BTreeMap<_, _> = taken.overruled.iter().copied().collect();
        for (index, (ended, tally)) in self.outcomes.iter_mut().enumerate() {
            *tally = match overruled.get(&ended.start.fence) {
                Some(Hold::Finished) => Some(Tally::Succeeded),
                Some(Hold::Cancelled) if *tally != Some(Tally::Lost) => Some(Tally::Cancelled),
                // The store also ignores an outcome that it already has.
                Some(Hold::Lost) if index >= in_doubt => Some(Tally::Lost),
                _ => *tally,
            };
        }
        let is_over = |end: &End| {
            !matches!(end, End::Failed { .. } | End::Postponed { .. } | End::Snoozed { .. })
        };
        let over = self
            .outcomes
            .iter()
            .filter(|(ended, _)| is_over(&ended.end) || overruled.contains_key(&ended.start.fence));
        queue.wake_waiters(over.map(|(ended, _)| ended.start.id.as_str()));
        self.count(queue, report);
        Ok(taken)
    }

    /// Counts the outcomes as they stand, and forgets them.
    pub(super) fn count(&mut self, queue: &Shared, report: &mut RunReport) {
        self.in_doubt = 0;
        for tally in self.outcomes.drain(..).filter_map(|(_, tally)| tally) {
            tally.count(queue, report);
        }
    }
}
