//! The outcomes that the store has not confirmed yet.
//!
//! They are counted only then, because the store may know better: a job may have been cancelled meanwhile, or finished in a
//! transaction of the handler's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use mtaio::Retryable;

use super::chunk_size::ChunkSize;
use super::renewal::Updater;
use super::report::RunReport;
use crate::attempt::{Running, Tally};
use crate::queue::Shared;
use crate::store::{End, Ended, Hold, QueueInfo, StoreError, Taken, Update};

/// A chunk of outcomes ends when it reaches either of these.
const CHUNK_OUTCOMES: usize = 256;
const CHUNK_BYTES: usize = 1 << 20;

pub(super) struct Outbox {
    outcomes: VecDeque<(Ended, Option<Tally>)>,
    /// How many of the outcomes were sent in a call that failed, and may have been stored.
    in_doubt: usize,
    /// The progress that attempts set after their last update.
    progress: Vec<(Arc<Running>, Update)>,
    updater: Updater,
    chunk_size: ChunkSize,
}

impl Default for Outbox {
    fn default() -> Self {
        Self {
            outcomes: VecDeque::new(),
            in_doubt: 0,
            progress: Vec::new(),
            updater: Updater::default(),
            chunk_size: ChunkSize::up_to(CHUNK_OUTCOMES),
        }
    }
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
        self.outcomes.push_back((Ended { start: update.start.clone(), end }, tally));
        if !is_success && update.progress.is_some() {
            self.progress.push((running, update));
        }
    }

    /// Whether the outcomes need more than one call.
    pub(super) fn has_backlog(&self) -> bool {
        self.chunk_len() < self.len()
    }

    fn chunk_len(&self) -> usize {
        let mut bytes = 0;
        let chunk = self.outcomes.iter().take(self.chunk_size.get()).take_while(|(ended, _)| {
            let has_room = bytes < CHUNK_BYTES;
            bytes += content_len(&ended.end);
            has_room
        });
        chunk.count()
    }

    /// Stores a chunk of the oldest outcomes, counts them, and takes up to `limit` jobs.
    pub(super) async fn exchange(
        &mut self,
        queue: &Shared,
        info: &QueueInfo,
        limit: usize,
        report: &mut RunReport,
    ) -> Result<Taken, StoreError> {
        match self.updater.send(queue, self.progress.clone()).await {
            Err(error) if error.is_retryable() && !error.is_full() => return Err(error),
            // Progress must not hold up the outcomes.
            _ => self.progress.clear(),
        }

        let len = self.chunk_len();
        let in_doubt = self.in_doubt;
        self.in_doubt = in_doubt.max(len);
        let ended = self.outcomes.range(..len).map(|(ended, _)| ended.clone()).collect();
        let taken = queue.store.take(info, ended, limit).await;
        self.chunk_size.record(len, taken.is_ok());
        let taken = taken?;

        let overruled: BTreeMap<_, _> = taken.overruled.iter().copied().collect();
        for (index, (ended, tally)) in self.outcomes.range_mut(..len).enumerate() {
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
            .range(..len)
            .filter(|(ended, _)| is_over(&ended.end) || overruled.contains_key(&ended.start.fence));
        queue.wake_waiters(over.map(|(ended, _)| ended.start.id.as_str()));
        self.count_oldest(len, queue, report);
        Ok(taken)
    }

    /// Counts the outcomes as they stand, and forgets them.
    pub(super) fn count(&mut self, queue: &Shared, report: &mut RunReport) {
        self.count_oldest(self.len(), queue, report);
    }

    fn count_oldest(&mut self, len: usize, queue: &Shared, report: &mut RunReport) {
        self.in_doubt = self.in_doubt.saturating_sub(len);
        for tally in self.outcomes.drain(..len).filter_map(|(_, tally)| tally) {
            tally.count(queue, report);
        }
    }
}

fn content_len(end: &End) -> usize {
    let len = match end {
        End::Succeeded { result, .. } => result.len(),
        End::Failed { error, .. } | End::GivenUp { error, .. } => error.len(),
        End::Postponed { reason, .. } => reason.len(),
        _ => 0,
    };
    len + end.history().len()
}
