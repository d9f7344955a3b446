//! Collects the readable rows of a damaged file, and joins them into jobs.

use std::collections::BTreeMap;

use super::pages::{Gaps, Pages, Source};
use crate::store::counters::{Counters, Group};
use crate::store::entry::{Draft, Entry, Outcome, Place};
use crate::store::fields::Fields;
use crate::store::ledger::Parts;
use crate::store::table::{FORMAT, FORMAT_KEY, Keys, QUEUE_PREFIX, Table, name_after, number_at};
use crate::store::{StoreError, StoredStep};

/// The readable rows of a queue. Of large values, only the location is kept.
#[derive(Default)]
pub(super) struct FoundQueue {
    pub(super) name: Option<String>,
    /// Only those of the last commit: older counters describe a different set of jobs.
    pub(super) counters: Option<Counters>,
    /// From the newest counters that were found.
    pub(super) is_paused: Option<bool>,
    pub(super) groups: BTreeMap<String, Group>,
    jobs: BTreeMap<String, (Entry, Source)>,
    /// By push number.
    payloads: BTreeMap<u64, Value>,
    /// By push number.
    extras: BTreeMap<u64, Extras>,
}

/// Where a value is in the file.
#[derive(Clone, Copy)]
struct Value {
    at: u64,
    length: usize,
    is_checked: bool,
}

/// The rows that only some jobs have.
#[derive(Default)]
struct Extras {
    attributes: Option<Value>,
    steps: BTreeMap<String, Value>,
    successor: Option<Value>,
    result: Option<Value>,
}

/// A job to copy.
pub(super) struct Job {
    pub(super) id: String,
    pub(super) entry: Entry,
    /// `None` if the job has ended, or ends with the recovery.
    payload: Option<Value>,
    extras: Extras,
}

/// Reads all rows of a file, by queue number.
pub(super) fn read(pages: &Pages) -> Result<(BTreeMap<u32, FoundQueue>, Gaps), StoreError> {
    let mut queues: BTreeMap<u32, FoundQueue> = BTreeMap::new();
    let mut format = 0;
    // The most trustworthy rows come first.
    let gaps = pages.rows(|source, key, value, at| {
        if key == FORMAT_KEY {
            format = format.max(Fields(value).number().unwrap_or(0));
        } else if let Some(name) = key.strip_prefix(QUEUE_PREFIX) {
            if let Some(number) =
                Fields(value).number().ok().and_then(|number| number.try_into().ok())
            {
                let name = String::from_utf8_lossy(name).into_owned();
                queues.entry(number).or_default().name.get_or_insert(name);
            }
        } else if let [1, high, middle, low, table, ..] = key {
            let queue = queues.entry(u32::from_be_bytes([0, *high, *middle, *low])).or_default();
            // A row that can't be decoded is lost like one that can't be read.
            let _ = queue.add_row(source, *table, key, value, at);
        }
    });
    if format > u64::from(FORMAT) {
        let found = u32::try_from(format).unwrap_or(u32::MAX);
        return Err(StoreError::Newer { found, supported: FORMAT });
    }
    Ok((queues, gaps))
}

impl FoundQueue {
    fn add_row(
        &mut self,
        source: Source,
        table: u8,
        key: &[u8],
        row: &[u8],
        at: u64,
    ) -> Option<()> {
        let is = |wanted: Table| table == wanted as u8;
        let name = |numbers| std::str::from_utf8(name_after(key, numbers)).ok();
        let value = Value { at, length: row.len(), is_checked: source != Source::OrphanPage };
        if is(Table::Counters) {
            let counters = Counters::decode(row).ok()?;
            self.is_paused.get_or_insert(counters.is_paused);
            if source == Source::LastCommit {
                self.counters = Some(counters);
            }
        } else if is(Table::Jobs) {
            self.add_entry(name(0)?, Entry::decode(row).ok()?, source);
        } else if is(Table::Groups) {
            self.groups.entry(name(0)?.to_owned()).or_insert(Group::decode(row).ok()?);
        } else if is(Table::Payloads) {
            self.payloads.entry(number_at(key, 0)?).or_insert(value);
        } else if is(Table::Attributes) {
            self.extras_of(number_at(key, 0)?).attributes.get_or_insert(value);
        } else if is(Table::Steps) {
            self.extras_of(number_at(key, 0)?).steps.entry(name(2)?.to_owned()).or_insert(value);
        } else if is(Table::Successors) {
            self.extras_of(number_at(key, 0)?).successor.get_or_insert(value);
        } else if is(Table::Results) && value.is_checked {
            self.extras_of(number_at(key, 1)?).result.get_or_insert(value);
        }
        Some(())
    }

    fn extras_of(&mut self, number: u64) -> &mut Extras {
        self.extras.entry(number).or_default()
    }

    /// Keeps the first entry found for a job. Orphan pages are unordered, so among them the most advanced entry wins.
    fn add_entry(&mut self, id: &str, entry: Entry, source: Source) {
        let progress = |entry: &Entry| {
            let is_dead = matches!(entry.place, Place::Dead { .. });
            (entry.number, entry.place.has_ended(), entry.steps, entry.attempts, is_dead)
        };
        let is_better = self.jobs.get(id).is_none_or(|(known, source)| {
            *source == Source::OrphanPage && progress(known) < progress(&entry)
        });
        if is_better {
            self.jobs.insert(id.to_owned(), (entry, source));
        }
    }

    /// Joins entries and their other rows. Returns the intact jobs and those that may not be, each in queue order.
    pub(super) fn take_jobs(
        &mut self,
        keys: Keys,
        gaps: &Gaps,
        lost_ids: &mut Vec<String>,
    ) -> [Vec<Job>; 2] {
        let (mut checked, mut unchecked) = (Vec::new(), Vec::new());
        for (id, (entry, source)) in std::mem::take(&mut self.jobs) {
            let is_orphan = source == Source::OrphanPage;
            let extras = self.extras.remove(&entry.number).unwrap_or_default().known_to(&entry);
            let payload = self.payloads.get(&entry.number).copied();
            if entry.place.has_ended() || is_cancelled(&entry) {
                let is_checked = extras.successor.is_none_or(|row| row.is_checked && !is_orphan);
                if entry.has_successor && extras.successor.is_none() && !is_orphan {
                    lost_ids.push(id);
                    continue;
                }
                let jobs = if is_checked { &mut checked } else { &mut unchecked };
                jobs.push(Job { id, entry, payload: None, extras });
            } else if let Some(Value { is_checked, .. }) = payload {
                let is_intact = is_checked && !is_orphan && extras.are_intact(&entry);
                let jobs = if is_intact { &mut checked } else { &mut unchecked };
                jobs.push(Job { id, entry, payload, extras });
            } else if gaps.contains(&keys.numbers(Table::Payloads, &[entry.number])) && !is_orphan {
                // Outside the gaps, a missing payload means that the job finished after this entry was written.
                lost_ids.push(id);
            }
        }
        [checked, unchecked].map(|mut jobs| {
            jobs.sort_by_key(|Job { entry, .. }| match entry.place {
                Place::Dead { number } => (number, 0),
                // Its successor takes over, at the position that it has reserved.
                _ if is_cancelled(entry) && entry.marks.successor.order > 0 => {
                    (entry.marks.successor.order, 0)
                }
                // The job hasn't joined its per-key queue yet, so it goes last.
                _ if entry.order == 0 || is_cancelled(entry) => (u64::MAX, entry.number),
                _ => (entry.order, 0),
            });
            jobs
        })
    }
}

/// Returns whether the job was removed or cancelled while it was running, and won't compensate. Recovery ends such a job,
/// but the damaged file's counters still include it.
pub(super) fn is_cancelled(entry: &Entry) -> bool {
    entry.is_removed() || (entry.has_pending_cancellation() && !entry.can_compensate())
}

impl Extras {
    /// Drops the rows that an older commit had, but the entry no longer has.
    fn known_to(self, entry: &Entry) -> Self {
        Self {
            attributes: self.attributes.filter(|_| entry.has_attributes),
            steps: if entry.steps > 0 { self.steps } else { BTreeMap::new() },
            successor: self.successor.filter(|_| entry.has_successor),
            result: self.result.filter(|_| entry.outcome == Outcome::ResultStored),
        }
    }

    fn are_intact(&self, entry: &Entry) -> bool {
        let mut values = self.attributes.iter().chain(&self.successor).chain(self.steps.values());
        values.all(|value| value.is_checked)
            && self.attributes.is_some() == entry.has_attributes
            && self.successor.is_some() == entry.has_successor
            && self.steps.len() as u64 == entry.steps
    }
}

impl Job {
    /// Reads the job's values. Returns `None` if the file no longer yields one of them.
    pub(super) fn read(&self, pages: &Pages) -> Option<Parts> {
        let read = |value: Value| pages.read(value.at, value.length);
        let optional = |value: Option<Value>| value.map_or(Some(None), |at| read(at).map(Some));
        let step = |(name, value): (&String, &Value)| Some(StoredStep::new(name, read(*value)?));
        Some(Parts {
            payload: optional(self.payload)?.unwrap_or_default(),
            attributes: optional(self.extras.attributes)?.unwrap_or_default(),
            steps: self.extras.steps.iter().map(step).collect::<Option<_>>()?,
            // A successor from an orphan page may be corrupt.
            successor: optional(self.extras.successor)?.filter(|row| Draft::decode(row).is_ok()),
            result: optional(self.extras.result)?,
        })
    }
}
