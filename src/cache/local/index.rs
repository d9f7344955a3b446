use hashbrown::HashTable;

/// Finds the slot of a key by its hash.
///
/// Slot numbers are stored in 16 bits as long as they fit. A smaller table causes fewer CPU cache misses, which
/// dominate the cost of a `get`.
pub(crate) enum Index {
    Short(HashTable<u16>),
    Long(HashTable<u32>),
}

/// Runs the same code for both kinds of tables.
macro_rules! with_table {
    ($index:expr, $table:ident => $code:expr) => {
        match $index {
            Self::Short($table) => $code,
            Self::Long($table) => $code,
        }
    };
}

#[expect(clippy::useless_conversion, reason = "one table needs it, and the other does not")]
impl Index {
    pub(crate) const fn new() -> Self {
        Self::Short(HashTable::new())
    }

    // Without forced inlining the compiler emits a call, which slows down every hit.
    #[inline(always)]
    pub(crate) fn find(&self, hash: u32, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        with_table!(self, table => {
            table.find(wide(hash), |slot| is_it((*slot).into())).map(|slot| (*slot).into())
        })
    }

    /// Adds `slot`, which must be the only slot missing from the index. `hash_of` returns a slot's hash.
    #[inline(always)]
    pub(crate) fn insert(&mut self, hash: u32, slot: u32, hash_of: impl Fn(u32) -> u32 + Copy) {
        let len = with_table!(self, table => {
            let is_clean = table.capacity() >= table.num_buckets() / 4 * 3;
            // If the slot number doesn't fit in 16 bits, fall through and rebuild with 32-bit slots.
            let fitting = slot.try_into().ok();
            if let Some(slot) = fitting.filter(|_| table.len() < table.capacity() && is_clean) {
                table.insert_unique(wide(hash), slot, |slot| wide(hash_of((*slot).into())));
                return;
            }
            table.len()
        });
        // Removals leave tombstones, which occupy buckets and lengthen probes. The table is rebuilt when they take up
        // an eighth of it, and grows only if it is more than three quarters full.
        self.rebuild(len as u32 + 1, len + len / 3 + 1, hash_of);
    }

    #[inline(always)]
    pub(crate) fn remove(&mut self, hash: u32, slot: u32) {
        with_table!(self, table => {
            if let Ok(entry) = table.find_entry(wide(hash), |it| u32::from(*it) == slot) {
                entry.remove();
            }
        });
    }

    pub(crate) fn renumber(&mut self, hash: u32, slot: u32, to: u32) {
        with_table!(self, table => {
            if let Some(it) = table.find_mut(wide(hash), |it| u32::from(*it) == slot) {
                *it = to as _;
            }
        });
    }

    /// Rebuilds the table from the slots `0..end`, with capacity for `room` entries. Reallocates only if the size
    /// changes.
    #[cold]
    pub(crate) fn rebuild(&mut self, end: u32, room: usize, hash_of: impl Fn(u32) -> u32 + Copy) {
        let (is_short, places) =
            (room <= usize::from(u16::MAX), (room * 8 / 7).next_power_of_two());
        match self {
            Self::Short(table) if is_short && table.num_buckets() == places => table.clear(),
            Self::Long(table) if !is_short && table.num_buckets() == places => table.clear(),
            _ if is_short => *self = Self::Short(HashTable::with_capacity(room)),
            _ => *self = Self::Long(HashTable::with_capacity(room)),
        }
        for slot in 0..end {
            with_table!(self, table => {
                table.insert_unique(wide(hash_of(slot)), slot as _, |slot| wide(hash_of((*slot).into())));
            });
        }
    }
}

/// Widens a hash to 64 bits. The table derives the bucket from the low bits and a tag from the top seven.
#[inline]
pub(crate) fn wide(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
