//! The life of an attempt: it is taken, renews its lease, stores progress and steps, and reports an outcome.

use std::time::{Duration, SystemTime};

use super::Ledger;
use super::due::MAX_MOVED;
use crate::store::entry::{Entry, Holder, Place};
use crate::store::fields::rank;
use crate::store::rows::Rows;
use crate::store::{DelayReason, End, Ended, Hold, Start, Started, StoreError, Taken, Update};

impl<R: Rows> Ledger<'_, R> {
    pub(in crate::store) fn take(
        &mut self,
        ended: &[Ended],
        limit: usize,
    ) -> Result<Taken, StoreError> {
        self.apply_limits()?;
        self.evict_results(self.info.max_result_bytes, MAX_MOVED)?;
        let mut overruled = Vec::new();
        for Ended { start, end } in ended {
            overruled.extend(self.end(start, end)?.map(|reason| (start.fence, reason)));
        }
        self.forget_excess_ids()?;
        let (mut jobs, mut quotas) = (Vec::new(), self.info.overdue_quotas);
        while jobs.len() < limit && self.may_start_jobs() {
            let Some(next) = self.next_job(quotas)? else { break };
            let (id, entry) = self.linked(&next.id)?;
            if let Some(quota) = &mut quotas[rank(entry.priority)] {
                *quota -= u64::from(next.overtakes);
            }
            jobs.push(Started { waited: Some(next.waited), ..self.start(id, entry)? });
        }
        let (next_due, version) = (self.next_due()?, self.counters.last);
        Ok(Taken { jobs, next_due, version, counts: self.counts()?, overruled, is_watched: false })
    }

    fn start(&mut self, id: String, mut entry: Entry) -> Result<Started, StoreError> {
        let was_interrupted = entry.holder() != Holder::Nobody;
        // The token is based on the clock, so that it also exceeds tokens that were lost with a transaction or a
        // restored backup.
        self.counters.fence = self.now.wall.max(self.counters.fence + 1);
        entry.fence = self.counters.fence;
        entry.attempts = entry.attempts.saturating_add(1);
        entry.started = self.now.millis();
        self.lease(&id, &mut entry)?;
        self.record_service(&entry)?;
        Ok(Started {
            fence: entry.fence,
            attempt: entry.attempts,
            id,
            payload: self.payload(&entry)?,
            attributes: self.attributes(&entry)?,
            steps: self.steps(&entry)?,
            age: self.now.since(entry.pushed.millis),
            waited: None,
            may_have_waited_longer: false,
            pushed_at: SystemTime::UNIX_EPOCH
                .checked_add(Duration::from_micros(entry.pushed.exact())),
            was_interrupted,
            // An older release may have replaced the job, and kept its marks.
            was_postponed: entry.marks.current.was_postponed.filter(|_| entry.error.is_some()),
            is_cancelled: entry.marks.is_compensating,
            is_displaced: entry.marks.current.is_displaced,
            is_woken: entry.marks.current.is_woken,
            history: entry.marks.history,
            key: entry.key,
            group: entry.group,
            priority: entry.priority,
            last_error: entry.error,
        })
    }

    /// Starts or renews the lease of a job.
    fn lease(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        let length = u64::try_from(self.info.lease.as_nanos()).unwrap_or(u64::MAX);
        let lease = self.now.monotonic.saturating_add(length);
        self.move_to(id, entry, Place::Running { session: self.now.session, lease })
    }

    /// Applies an outcome. If it is overruled, this returns why.
    fn end(&mut self, Start { id, fence }: &Start, end: &End) -> Result<Option<Hold>, StoreError> {
        let Some(mut entry) = self.entry(id)? else { return Ok(Some(Hold::Lost)) };
        let entry = &mut entry;
        let cancelled = |()| Some(Hold::Cancelled);
        match entry.holder() {
            // From here on, a duplicate of this outcome is ignored. Duplicates occur when a reply is lost.
            Holder::Attempt(holder) if holder == *fence => entry.fence = 0,
            Holder::Removed(holder) if holder == *fence => {
                return self.end_as_cancelled(id, entry).map(cancelled);
            }
            _ => return Ok(Some(Hold::Lost)),
        }
        record_outcome(entry, end);
        match end {
            End::Finished | End::Succeeded { .. } if entry.marks.is_compensating => {
                return self.end_as_cancelled(id, entry).map(cancelled);
            }
            End::Finished => self.end_as_succeeded(id, entry, None),
            End::Succeeded { result } => self.end_as_succeeded(id, entry, Some(result)),
            _ if entry.has_pending_cancellation() => {
                return self.end_or_compensate(id, entry).map(cancelled);
            }
            End::GivenUp { .. } => self.end_as_dead(id, entry),
            End::Failed { retry_after: delay, .. } | End::Postponed { delay, .. } => {
                self.requeue(id, entry, Some((*delay, DelayReason::AwaitingRetry)))
            }
            End::Snoozed { delay, is_sleep, .. } => {
                let reason = if *is_sleep { DelayReason::Sleeping } else { DelayReason::Snoozed };
                self.requeue(id, entry, Some((*delay, reason)))
            }
            End::GivenBack => self.requeue(id, entry, None),
        }?;
        Ok(None)
    }

    pub(in crate::store) fn update(&mut self, updates: &[Update]) -> Result<Vec<Hold>, StoreError> {
        self.apply_limits()?;
        updates.iter().map(|update| self.apply(update)).collect()
    }

    fn apply(&mut self, update: &Update) -> Result<Hold, StoreError> {
        let Start { id, fence } = &update.start;
        let entry = self.entry(id)?.filter(|entry| entry.holder() == Holder::Attempt(*fence));
        let Some(mut entry) = entry else { return Ok(Hold::Lost) };
        // If the lease has expired, another job may have got the slot.
        if !entry.place.is_running() && !self.has_free_slot(entry.group.as_deref())? {
            return Ok(Hold::Lost);
        }
        if update.renews {
            entry.progress = update.progress.or(entry.progress);
            for step in &update.steps {
                self.put_step(&mut entry, step)?;
                entry.attempts = 1;
                entry.marks.compensates |= self.info.compensates;
                entry.marks.current.is_woken = false;
            }
            self.lease(id, &mut entry)?;
        }
        Ok(if entry.is_cancelling { Hold::Cancelled } else { Hold::Held })
    }
}

/// Updates the attempts, the error and the marks of a job.
fn record_outcome(entry: &mut Entry, end: &End) {
    if !end.history().is_empty() {
        entry.marks.history = end.history().to_vec();
    }
    if matches!(end, End::Postponed { .. } | End::Snoozed { .. } | End::GivenBack)
        || matches!(end, End::GivenUp { is_over_limit: true, .. })
    {
        entry.attempts = entry.attempts.saturating_sub(1);
    }
    let marks = &mut entry.marks.current;
    if let End::Failed { error, .. }
    | End::GivenUp { error, .. }
    | End::Postponed { reason: error, .. } = end
    {
        entry.error = Some(error.clone());
        marks.was_postponed = Some(matches!(end, End::Postponed { .. }));
    }
    marks.is_displaced &= !matches!(end, End::Failed { .. } | End::Snoozed { .. });
    marks.is_woken &= !matches!(end, End::Snoozed { .. });
}
