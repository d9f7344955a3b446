//! The rules of a queue over sorted rows, which the memory store and the file store share.
//!
//! | file | job |
//! | --- | --- |
//! | `push` | new jobs, limits and replacements |
//! | `successor` | replacements that wait for a job that has started |
//! | `attempt` | takes, renewals, steps and outcomes |
//! | `control` | retries, removals, cancellations, early starts and pauses |
//! | `read`, `list` | counts, records and pages |
//! | `due` | the transitions that depend on time |
//! | `order` | which job is taken next |
//! | `groups` | the state of each group, and its indexes |
//! | `moves` | state transitions of a job, and its indexes |
//! | `parts` | payloads, attributes, steps and results |
//! | `restore` | jobs that were recovered from a damaged file |

mod attempt;
mod control;
mod due;
mod groups;
mod list;
mod moves;
mod order;
mod parts;
mod push;
mod read;
#[cfg(feature = "file")]
mod restore;
mod successor;

use self::due::Backlog;
#[cfg(feature = "file")]
pub(super) use self::restore::Parts;
use super::counters::Counters;
use super::entry::Entry;
use super::error::StoreError;
use super::fields::{Fields, put_number};
use super::info::QueueInfo;
use super::now::Now;
use super::rows::{Row, Rows};
use super::table::{Keys, LAST_QUEUE_KEY, MAX_QUEUES, Table, queue_key};

/// The state machine of one queue over sorted rows, for the duration of one transaction.
///
/// # States
///
/// Each job has an [`Entry`], whose [`Place`](super::entry::Place) is its state:
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Absent` | push | `Ready`; `InLine` behind a job with the same key; `Delayed` if it is not due, or behind a [`Backlog`] |
/// | `Delayed` | due | `Ready`, or `InLine` if it joins its per-key queue only now |
/// | `InLine` | becomes the head of its per-key queue | `Ready` |
/// | `Ready` | take | `Running`, with a new fencing token |
/// | `Ready` | a late renewal, if the caps allow it | `Running`, with the same token |
/// | `Running` | released, or the lease expires | `Ready` |
/// | `Running` | failed, postponed or snoozed | `Delayed` |
/// | `Running` | failed permanently | `Dead` |
/// | `Running` | succeeded | `Ended` |
/// | `Running` | remove or cancel | `Running` with a mark, then `Ended` on any outcome or when the lease expires |
/// | `Delayed` | run now, displace | as if it were due |
/// | any that has steps and compensates | it would end as cancelled | `Ready` or `InLine`, with a mark |
/// | `Dead` | retry | `Ready` or `InLine` |
/// | any other | remove or cancel | `Ended` |
/// | `Ended` | the deduplication window closes | `Absent` |
/// | any, if it is dead, has ended or has not started | replace | `Absent`, unless the new job takes over its entry |
///
/// A job that has a successor becomes `Absent` instead of `Dead` or `Ended`, and the successor is pushed. If it
/// has no steps, that happens as soon as it is not running.
///
/// # Invariants
///
/// - Every state but `InLine` has an index table, with exactly one row per job, sorted in processing order. Operations
///   therefore only read the first rows of an index instead of scanning it.
/// - Only [`move_to`](Self::move_to) changes a job's state. It keeps the entry, the indexes and the counts of the queue and
///   the group consistent, so a slot can't leak.
/// - In a per-key queue, every job except the head is `InLine`, and the head is never `InLine`. Per-key queues exclude
///   dead jobs, ended jobs, and delayed jobs that have never been due.
/// - Only the attempt that is the entry's [`Holder`](super::entry::Holder) can renew the lease, store a step or report an
///   outcome, and only one outcome counts.
/// - A job has a payload unless it is `Ended`. Its entry says which other rows it has, so a plain job costs no lookups for
///   them. In the same way, the counters say whether the tables of groups are empty.
/// - Whatever may let a sleeping worker take a job raises the queue's version.
/// - Transitions that depend on time happen lazily, at the start of each transaction: see [`advance`](Self::advance).
pub(super) struct Ledger<'a, R> {
    rows: &'a mut R,
    keys: Keys,
    info: &'a QueueInfo,
    no_space: Option<&'a str>,
    now: Now,
    counters: Counters,
    /// The counters as stored, or `None` for a new queue.
    stored: Option<Counters>,
    backlog: Option<Backlog>,
    stored_backlog: Option<Backlog>,
    /// Whether the caller's rate is the queue's. One that has none may be an admin service with default settings, unless it
    /// pushes, takes or updates.
    knows_rate: bool,
}

/// The state of the store when a transaction runs.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions<'a> {
    /// Leases of earlier sessions have expired.
    pub(super) session: u64,
    /// Why there is no space for new jobs.
    pub(super) no_space: Option<&'a str>,
}

/// The result of a transaction.
pub(super) struct Done<T> {
    /// A [rejection](is_rejection) doesn't roll back the transaction.
    pub(super) result: Result<T, StoreError>,
    /// The version of the queue, for [`Taken::version`](super::Taken::version).
    pub(super) version: u64,
}

/// Runs `work` on a queue. An error means that the rows have failed or are damaged, and the caller undoes all changes.
pub(super) fn transact<R: Rows, T>(
    rows: &mut R,
    info: &QueueInfo,
    conditions: Conditions<'_>,
    work: impl FnOnce(&mut Ledger<'_, R>) -> Result<T, StoreError>,
) -> Result<Done<T>, StoreError> {
    let mut ledger = Ledger::open(rows, info, conditions)?;
    let result = match work(&mut ledger) {
        Err(error) if !is_rejection(&error) => return Err(error),
        result => result,
    };
    let version = ledger.counters.last;
    ledger.close()?;
    Ok(Done { result, version })
}

/// Whether an operation declined to run. It does so before it changes anything, so the rows are consistent.
const fn is_rejection(error: &StoreError) -> bool {
    error.is_full() || matches!(error, StoreError::Refused { .. })
}

impl<'a, R: Rows> Ledger<'a, R> {
    /// Opens the queue. The first call for a name creates it.
    fn open(
        rows: &'a mut R,
        info: &'a QueueInfo,
        conditions: Conditions<'a>,
    ) -> Result<Self, StoreError> {
        let keys = Keys::new(queue_number(rows, &info.name)?);
        let stored = rows.get(&keys.table(Table::Counters))?;
        let stored = stored.map(|row| Counters::decode(&row)).transpose()?;
        let counters = stored.clone().unwrap_or_default();
        let backlog = if counters.jobs.delayed > 0 { Backlog::load(rows, keys)? } else { None };
        let mut ledger = Self {
            rows,
            keys,
            info,
            no_space: conditions.no_space,
            now: Now::new(info, conditions.session),
            counters,
            stored,
            backlog,
            stored_backlog: backlog,
            knows_rate: info.group_limits.rate_per_group.is_some(),
        };
        ledger.advance()?;
        Ok(ledger)
    }

    /// Stores the counters.
    fn close(mut self) -> Result<(), StoreError> {
        self.save_backlog()?;
        // A new queue stores its counters even if they are unchanged: recovery compares them with the jobs that it
        // finds.
        if self.stored.as_ref() != Some(&self.counters) {
            self.put(&self.keys.table(Table::Counters), &self.counters.encode())?;
        }
        Ok(())
    }

    /// Writes a row of the queue.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.rows.put(key, value)
    }

    /// Writes an entry whose state has not changed.
    fn save(&mut self, id: &str, entry: &Entry) -> Result<(), StoreError> {
        self.put(&self.keys.job(id), &entry.encode())
    }

    fn entry(&self, id: &str) -> Result<Option<Entry>, StoreError> {
        self.rows.get(&self.keys.job(id))?.map(|row| Entry::decode(&row)).transpose()
    }

    /// Looks up the job that another row refers to by id.
    fn linked(&self, id: &[u8]) -> Result<(String, Entry), StoreError> {
        let missing = || StoreError::damaged("a row refers to a job that doesn't exist");
        let id = std::str::from_utf8(id).map_err(|_| missing())?;
        let entry = self.entry(id)?.ok_or_else(missing)?;
        Ok((id.to_owned(), entry))
    }

    fn first(&self, table: Table) -> Result<Option<Row>, StoreError> {
        self.first_with(&self.keys.table(table))
    }

    fn first_with(&self, prefix: &[u8]) -> Result<Option<Row>, StoreError> {
        self.rows.next(prefix, prefix)
    }

    fn next_number(&mut self) -> u64 {
        self.counters.last += 1;
        self.counters.last
    }

    /// Raises the version, so that sleeping workers look at the queue again.
    fn wake_workers(&mut self) {
        self.next_number();
    }
}

/// Returns the number of the queue with this name, allocating one if the name is new.
fn queue_number<R: Rows>(rows: &mut R, name: &str) -> Result<u32, StoreError> {
    let key = queue_key(name);
    if let Some(number) = rows.get(&key)? {
        let number = Fields(&number).number()?;
        return u32::try_from(number)
            .map_err(|_| StoreError::damaged("a queue's number is out of range"));
    }
    let last = rows.get(LAST_QUEUE_KEY)?.map_or(Ok(0), |last| Fields(&last).number())?;
    let number = u32::try_from(last + 1).unwrap_or(u32::MAX);
    if number > MAX_QUEUES {
        return Err(StoreError::Full { what: "queues", found: last, limit: MAX_QUEUES.into() });
    }
    let row = number_row(number);
    rows.put(LAST_QUEUE_KEY, &row)?;
    rows.put(&key, &row)?;
    Ok(number)
}

fn number_row(number: u32) -> Vec<u8> {
    let mut row = Vec::new();
    put_number(&mut row, number.into());
    row
}
