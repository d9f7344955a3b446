//! The encoding of row keys. Any change here is a format change: see `docs/internals/formats.md`.

/// The oldest format that is read. It is a subset of [`FORMAT`].
#[cfg(feature = "file")]
pub(super) const FIRST_FORMAT: u32 = 1;

/// The format that is written. Opening a file raises it to this one.
#[cfg(feature = "file")]
pub(super) const FORMAT: u32 = 2;

/// The key of the row that stores the format version.
#[cfg(feature = "file")]
pub(super) const FORMAT_KEY: &[u8] = b"\0format";

/// The key of the row that counts how many times the store was opened.
#[cfg(feature = "file")]
pub(super) const SESSION_KEY: &[u8] = b"\0session";

/// The prefix of the keys that contain a queue name.
pub(super) const QUEUE_PREFIX: &[u8] = b"\0queue:";

/// The key of the row that maps this queue name to its number.
pub(super) fn queue_key(name: &str) -> Vec<u8> {
    [QUEUE_PREFIX, name.as_bytes()].concat()
}

/// The key of the row that stores the last allocated queue number.
pub(super) const LAST_QUEUE_KEY: &[u8] = b"\0queues";

/// Queue numbers are 3 bytes long.
pub(super) const MAX_QUEUES: u32 = 0x00FF_FFFF;

/// The tables of a queue. Those after `Backlog` belong to format 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Table {
    /// One row: the queue's counters.
    Counters = 0,
    /// id → entry. Includes ended jobs until their ids are forgotten.
    Jobs = 1,
    /// number → payload.
    Payloads = 2,
    /// key, order → id. The per-key queues.
    Lines = 3,
    /// turn → time, id. The ready jobs that have no group and the default priority.
    Ready = 4,
    /// due time, number → id.
    Delayed = 5,
    /// session, end of the lease, number → id.
    Leases = 6,
    /// number → id.
    Dead = 7,
    /// time, number → id. When an id is forgotten.
    Remembered = 8,
    /// At most one row: the backlog of due jobs in `Delayed`.
    Backlog = 9,
    /// group, priority, turn → time, id. The ready jobs that are not in `Ready`.
    GroupReady = 10,
    /// name → group.
    Groups = 11,
    /// priority, running jobs, turn → name. The groups that have a ready job and are not blocked.
    Eligible = 12,
    /// group, number → id. The jobs of each group that have not ended.
    Members = 13,
    /// `u64::MAX` minus the number of jobs, name → name.
    Busiest = 14,
    /// "not before" time or `u64::MAX` if paused, name → name.
    Blocked = 15,
    /// time, name → name. When a group without jobs is deleted.
    IdleGroups = 16,
    /// number → attributes.
    Attributes = 17,
    /// number, name → value.
    Steps = 18,
    /// the time when the id is forgotten, number, id → result.
    Results = 19,
    /// the predecessor's number → draft.
    Successors = 20,
}

/// The length of the prefix that all keys of a table share. Its last byte is the table.
const PREFIX: usize = 5;

/// Builds keys of one queue.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    queue: u32,
}

impl Keys {
    pub(super) const fn new(queue: u32) -> Self {
        Self { queue }
    }

    /// The prefix of all keys of a table.
    pub(super) fn table(self, table: Table) -> Vec<u8> {
        let [_, high, middle, low] = self.queue.to_be_bytes();
        // Keys that start with 0 are reserved for the store itself.
        vec![1, high, middle, low, table as u8]
    }

    /// Builds a key from numbers, encoded so that keys sort in numeric order.
    pub(super) fn numbers(self, table: Table, numbers: &[u64]) -> Vec<u8> {
        let mut key = self.table(table);
        numbers.iter().for_each(|number| key.extend(number.to_be_bytes()));
        key
    }

    /// Builds a key from numbers followed by a name.
    pub(super) fn named(self, table: Table, numbers: &[u64], name: &str) -> Vec<u8> {
        let mut key = self.numbers(table, numbers);
        key.extend(name.as_bytes());
        key
    }

    /// Builds a key from a group followed by numbers. No group's keys start with another's prefix.
    pub(super) fn in_group(self, table: Table, group: Option<&str>, numbers: &[u64]) -> Vec<u8> {
        let length = group.map_or(0, |group| group.len() as u64 + 1);
        let mut key = self.named(table, &[length], group.unwrap_or_default());
        numbers.iter().for_each(|number| key.extend(number.to_be_bytes()));
        key
    }

    pub(super) fn job(self, id: &str) -> Vec<u8> {
        let mut key = self.table(Table::Jobs);
        key.extend(id.as_bytes());
        key
    }

    /// The prefix of all rows of a per-key queue. No such prefix is a prefix of another.
    pub(super) fn line(self, key: &str) -> Vec<u8> {
        let mut line = self.table(Table::Lines);
        line.extend((key.len() as u64).to_be_bytes());
        line.extend(key.as_bytes());
        line
    }
}

/// The last number of a key that [`Keys::numbers`] built.
pub(super) fn last_number(key: &[u8]) -> Option<u64> {
    key.last_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

/// The number at this index of a key that [`Keys::numbers`] built.
pub(super) fn number_at(key: &[u8], index: usize) -> Option<u64> {
    let bytes = key.get(PREFIX + 8 * index..)?.first_chunk()?;
    Some(u64::from_be_bytes(*bytes))
}

/// The name in a key that [`Keys::named`] built from this many numbers.
pub(super) fn name_after(key: &[u8], numbers: usize) -> &[u8] {
    key.get(PREFIX + 8 * numbers..).unwrap_or_default()
}
