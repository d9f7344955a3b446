//! Reuses the allocations of emits that overlap.

use std::collections::VecDeque;

use super::event::Key;
use super::registry::CallMemory;

/// Enough for an emit on each thread of a large machine.
const MAX_SPARES: usize = 64;

/// Limits the calls in all spares together, since an idle emitter keeps them.
const MAX_BYTES: usize = 64 << 10;

/// One spare is freed per this many emits. If it was still needed, replacing it costs little per emit.
const EMITS_PER_EXPIRY: u32 = 64;

/// An emitter's call memory beyond the first of each event. It shrinks once emits stop overlapping.
///
/// The methods return what they don't keep, which must be dropped outside the registry's lock.
#[derive(Default)]
pub(super) struct Spares {
    /// The least recently used comes first.
    memories: VecDeque<Box<CallMemory>>,
    bytes: usize,
    emits_since_expiry: u32,
}

impl Spares {
    pub(super) fn take(&mut self, key: &Key) -> Option<Box<CallMemory>> {
        self.remove(self.memories.iter().rposition(|memory| memory.key == *key)?)
    }

    /// Keeps `memory` if there is room.
    pub(super) fn keep(&mut self, memory: Box<CallMemory>) -> Option<Box<CallMemory>> {
        if self.memories.len() == MAX_SPARES || self.bytes + memory.bytes > MAX_BYTES {
            return Some(memory);
        }
        self.bytes += memory.bytes;
        self.memories.push_back(memory);
        None
    }

    /// Counts an emit, and removes the least recently used spare if one is due.
    #[inline]
    pub(super) fn expire(&mut self) -> Option<Box<CallMemory>> {
        self.emits_since_expiry = (self.emits_since_expiry + 1) % EMITS_PER_EXPIRY;
        if self.emits_since_expiry == 0 { self.remove(0) } else { None }
    }

    fn remove(&mut self, index: usize) -> Option<Box<CallMemory>> {
        self.memories.remove(index).inspect(|memory| self.bytes -= memory.bytes)
    }
}
