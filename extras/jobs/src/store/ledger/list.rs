//! Pages of jobs.
//!
//! A list reads one or more indexes in turn, and skips the jobs that don't match. A cursor is the number of a table, a
//! dash, and the last key that was read, in hex and without its prefix.

use super::Ledger;
use crate::store::entry::Entry;
use crate::store::fields::Fields;
use crate::store::rows::Rows;
use crate::store::table::{Table, number_at};
use crate::store::{Filter, JobRecord, JobState, RecordPage, StoreError};

/// How many jobs one call looks at, whether or not they match.
const MAX_SCANNED: usize = 1_000;

impl<R: Rows> Ledger<'_, R> {
    pub(in crate::store) fn list(
        &self,
        filter: &Filter,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<RecordPage, StoreError> {
        let tables = tables_of(filter);
        let (first, mut position) = match cursor {
            Some(cursor) => parse_cursor(cursor, tables).ok_or_else(|| invalid_cursor(cursor))?,
            None => (0, Vec::new()),
        };
        let (mut jobs, mut scanned) = (Vec::new(), 0);
        for &table in &tables[first..] {
            let (prefix, start) = self.range(table, filter);
            let mut after = [prefix.clone(), std::mem::take(&mut position)].concat().max(start);
            while let Some((key, row)) = self.rows.next(&prefix, &after)? {
                if self.is_past_end(table, filter, &key) {
                    break;
                }
                if jobs.len() >= limit || scanned == MAX_SCANNED {
                    let next = Some(format_cursor(table, &after[prefix.len()..]));
                    return Ok(RecordPage { jobs, next });
                }
                jobs.extend(self.listed(table, filter, &row)?);
                (after, scanned) = (key, scanned + 1);
            }
        }
        Ok(RecordPage { jobs, next: None })
    }

    /// The prefix of the rows that a list reads in a table, and the key after which it starts.
    fn range(&self, table: Table, filter: &Filter) -> (Vec<u8>, Vec<u8>) {
        let prefix = match filter {
            Filter::Group { name, .. } => self.keys.in_group(table, Some(name), &[]),
            Filter::State(_) => self.keys.table(table),
        };
        let after = |time| self.keys.numbers(table, &[time, u64::MAX]);
        let start = match (table, filter) {
            (Table::Delayed, Filter::State(JobState::Delayed)) => after(self.due_by()),
            (Table::Remembered, _) => after(self.now.millis()),
            _ => prefix.clone(),
        };
        (prefix, start)
    }

    /// Of the `Delayed` table, only the backlog at its start is waiting.
    fn is_past_end(&self, table: Table, filter: &Filter, key: &[u8]) -> bool {
        (table, filter) == (Table::Delayed, &Filter::State(JobState::Waiting))
            && number_at(key, 0).unwrap_or(0) > self.due_by()
    }

    /// The job that an index row refers to, if it belongs in the list.
    fn listed(
        &self,
        table: Table,
        filter: &Filter,
        row: &[u8],
    ) -> Result<Option<JobRecord>, StoreError> {
        let mut fields = Fields(row);
        if matches!(table, Table::Ready | Table::GroupReady) {
            fields.number()?;
        }
        let (id, entry) = self.linked(fields.0)?;
        let state = self.state(&entry);
        let is_match = match filter {
            Filter::State(wanted) => state == *wanted && !is_listed_by_key(table, &entry),
            Filter::Group { state: wanted, .. } => {
                state != JobState::Cancelled && wanted.is_none_or(|wanted| wanted == state)
            }
        };
        Ok(is_match.then(|| self.summary(&id, &entry)))
    }
}

/// The indexes that hold the jobs of a list. A job only ever moves to a later one without changing its state, so no job is
/// missed.
const fn tables_of(filter: &Filter) -> &'static [Table] {
    let Filter::State(state) = filter else { return &[Table::Members] };
    match state {
        JobState::Waiting => &[Table::Delayed, Table::Lines, Table::Ready, Table::GroupReady],
        JobState::Delayed => &[Table::Delayed],
        JobState::Running => &[Table::Leases],
        JobState::Dead => &[Table::Dead],
        JobState::Cancelled => &[Table::Leases, Table::Remembered],
        JobState::Succeeded | JobState::Ended => &[Table::Remembered],
        JobState::Unknown => &[],
    }
}

/// A ready job with a key is listed from its per-key queue, where it didn't move when it became the head.
const fn is_listed_by_key(table: Table, entry: &Entry) -> bool {
    matches!(table, Table::Ready | Table::GroupReady) && entry.key.is_some()
}

fn format_cursor(table: Table, position: &[u8]) -> String {
    let digits = position.iter().flat_map(|byte| [byte >> 4, byte & 0xF]);
    let mut cursor = format!("{}-", table as u8);
    cursor.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    cursor
}

/// Returns the index of a cursor's table in `tables`, and its position.
fn parse_cursor(cursor: &str, tables: &[Table]) -> Option<(usize, Vec<u8>)> {
    let (number, hex) = cursor.split_once('-')?;
    let number: u8 = number.parse().ok()?;
    let index = tables.iter().position(|table| *table as u8 == number)?;
    let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    Some((index, (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?))
}

fn invalid_cursor(cursor: &str) -> StoreError {
    let start: String = cursor.chars().take(40).collect();
    StoreError::refused(format!(
        "invalid `after`: {start:?}, expected the `next` of a page of this list"
    ))
}
