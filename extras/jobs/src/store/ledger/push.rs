//! New jobs: deduplication, limits and replacements.

use super::Ledger;
use crate::store::entry::{Draft, Entry, Place, PushTime};
use crate::store::marks::Marks;
use crate::store::now::{micros, unix_micros};
use crate::store::rows::Rows;
use crate::store::{Counts, JobState, NewJob, Pushed, StoreError};

impl<R: Rows> Ledger<'_, R> {
    pub(in crate::store) fn push(&mut self, job: &NewJob) -> Result<Pushed, StoreError> {
        self.apply_limits()?;
        let pushed = self.push_without_counts(job)?;
        Ok(Pushed { counts: self.counts()?, ..pushed })
    }

    pub(in crate::store) fn push_all(
        &mut self,
        jobs: &[NewJob],
    ) -> Result<Vec<Result<Pushed, StoreError>>, StoreError> {
        self.apply_limits()?;
        let mut results = Vec::with_capacity(jobs.len());
        for job in jobs {
            match self.push_without_counts(job) {
                Ok(pushed) => results.push(Ok(pushed)),
                Err(error) if error.is_full() => {
                    results.push(Err(error));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let counts = self.counts()?;
        results.iter_mut().flatten().for_each(|pushed| pushed.counts = counts);
        Ok(results)
    }

    fn push_without_counts(&mut self, job: &NewJob) -> Result<Pushed, StoreError> {
        let pushed = |is_new, state| Ok(Pushed { is_new, state, counts: Counts::default() });
        let entry = match self.entry(&job.id)? {
            Some(old) if job.replace.is_none() && !self.is_forgotten(&old) => {
                return pushed(false, self.state(&old));
            }
            Some(old) if !matches!(old.place, Place::Dead { .. } | Place::Ended { .. }) => {
                self.check_space()?;
                if old.has_started() {
                    self.set_successor(old, job)
                } else {
                    self.replace(old, job)
                }?
            }
            old => {
                self.check_limits(job)?;
                self.check_space()?;
                if let Some(mut old) = old {
                    self.delete(&job.id, &mut old)?;
                }
                let draft = self.draft(job, None);
                self.insert(&job.id, &draft, 0)?
            }
        };
        pushed(true, self.state(&entry))
    }

    fn check_limits(&self, job: &NewJob) -> Result<(), StoreError> {
        let (jobs, limits) = (self.counters.jobs, &self.info.group_limits);
        let mut max_dead = self.info.max_dead;
        if limits.max_dead_per_group.is_some() {
            max_dead = max_dead.saturating_add(self.info.max_jobs.saturating_sub(jobs.pending()));
        }
        check_limit("jobs", jobs.pending(), Some(self.info.max_jobs))?;
        check_limit("dead jobs", jobs.dead, Some(max_dead))?;
        if limits.max_jobs_per_group.is_none() && limits.max_dead_per_group.is_none() {
            return Ok(());
        }
        let group = self.jobs_of(job.group.as_deref())?;
        check_limit("jobs in the group", group.pending(), limits.max_jobs_per_group)?;
        check_limit("dead jobs in the group", group.dead, limits.max_dead_per_group)
    }

    fn check_space(&self) -> Result<(), StoreError> {
        self.no_space.map_or(Ok(()), |reason| Err(StoreError::NoSpace { reason: reason.into() }))
    }

    /// Fixes the push time and the due time of a job. `anchor` is what it inherits from the job that it replaces.
    pub(super) fn draft<'j>(&mut self, job: &'j NewJob, anchor: Option<u64>) -> Draft<'j> {
        let mut due = match job.at {
            Some(at) => unix_micros(at),
            None if job.delay.is_zero() => 0,
            None => self.now.wall.saturating_add(micros(job.delay)),
        };
        let max_postponement = job.replace.and_then(|replace| replace.max_postponement);
        if let Some((anchor, postponement)) = anchor.zip(max_postponement) {
            due = due.min(anchor.saturating_mul(1_000).saturating_add(micros(postponement)));
        }
        Draft {
            pushed: self.next_push_time(),
            due,
            remember: u64::try_from(job.remember.as_millis()).unwrap_or(u64::MAX),
            priority: job.priority,
            key: job.key.as_deref(),
            group: job.group.as_deref(),
            attributes: &job.attributes,
            payload: &job.payload,
        }
    }

    /// Push times are unique even if the clock stands still, because the idempotency keys of steps depend on them.
    fn next_push_time(&mut self) -> PushTime {
        self.counters.last_push = self.now.wall.max(self.counters.last_push + 1);
        let millis = self.now.millis();
        PushTime { millis, micros: self.counters.last_push - millis * 1_000 }
    }

    /// Stores a job under an id that is free. `anchor` is the one that it has inherited, or 0.
    pub(super) fn insert(
        &mut self,
        id: &str,
        job: &Draft<'_>,
        anchor: u64,
    ) -> Result<Entry, StoreError> {
        let mut entry = self.new_entry(job, anchor)?;
        match self.delayed_until(job)? {
            Some(due) => self.move_to(id, &mut entry, Place::Delayed { due })?,
            None => self.enqueue(id, &mut entry)?,
        }
        Ok(entry)
    }

    /// Stores the content of a job, and returns its entry, which has no place yet.
    pub(super) fn new_entry(&mut self, job: &Draft<'_>, anchor: u64) -> Result<Entry, StoreError> {
        let mut entry = Entry {
            number: self.next_number(),
            pushed: job.pushed,
            remember: job.remember,
            key: job.key.map(str::to_owned),
            group: job.group.map(str::to_owned),
            priority: job.priority,
            marks: Marks { anchor, ..Marks::default() },
            ..Entry::default()
        };
        self.put_content(&mut entry, job.payload, job.attributes)?;
        Ok(entry)
    }

    /// Replaces a job that has not started.
    fn replace(&mut self, mut old: Entry, job: &NewJob) -> Result<Entry, StoreError> {
        let anchor = old.anchor();
        let draft = self.draft(job, Some(anchor));
        let keeps_position = self.state(&old) == JobState::Waiting
            && draft.due <= self.now.wall
            && (&old.key, &old.group, old.priority) == (&job.key, &job.group, job.priority);
        if !keeps_position {
            self.delete(&job.id, &mut old)?;
            return self.insert(&job.id, &draft, anchor);
        }
        let mut entry = Entry {
            pushed: draft.pushed,
            remember: draft.remember,
            error: None,
            progress: None,
            // A restart leaves a job that compensates without steps or attempts.
            is_cancelling: false,
            marks: Marks { anchor, ..Marks::default() },
            ..old
        };
        self.put_content(&mut entry, draft.payload, draft.attributes)?;
        self.save(&job.id, &entry)?;
        Ok(entry)
    }
}

const fn check_limit(what: &'static str, found: u64, limit: Option<u64>) -> Result<(), StoreError> {
    match limit {
        Some(limit) if found >= limit => Err(StoreError::Full { what, found, limit }),
        _ => Ok(()),
    }
}
