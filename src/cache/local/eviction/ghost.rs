/// A set-associative table of fingerprints of recently evicted keys. Each set holds 32, and replaces its oldest first.
///
/// A single queue of all fingerprints would need a separate index, which would take several times the memory and
/// dominate the cost of an eviction.
#[derive(Default)]
pub(super) struct Ghost(Vec<Set>);

/// A set is one cache line.
#[derive(Clone)]
#[repr(align(64))]
struct Set([u16; 32]);

impl Ghost {
    /// Remembers `hash`. There is room for about `max` hashes.
    #[inline(always)]
    pub(super) fn remember(&mut self, hash: u32, max: usize) {
        if max / 64 >= self.0.len() {
            self.0 = vec![Set([0; 32]); max / 32 + 1];
        }
        let number = self.number(hash);
        let Set(set) = &mut self.0[number];
        set.copy_within(..31, 1);
        set[0] = fingerprint(hash);
    }

    /// Forgets `hash`, and returns whether it was remembered.
    #[inline(always)]
    pub(super) fn take(&mut self, hash: u32) -> bool {
        let number = self.number(hash);
        let fingerprint = fingerprint(hash);
        let Some(Set(set)) = self.0.get_mut(number) else { return false };
        // Branchless, so that all slots are compared in parallel.
        let mut was_there = false;
        for place in set {
            was_there |= *place == fingerprint;
            *place = if *place == fingerprint { 0 } else { *place };
        }
        was_there
    }

    /// Returns the number of fingerprints that the table can hold.
    pub(super) fn room(&self) -> usize {
        self.0.len() * 32
    }

    fn number(&self, hash: u32) -> usize {
        ((u64::from(hash) * self.0.len() as u64) >> 32) as usize
    }
}

/// Truncates a hash to a fingerprint. Never returns zero, which marks an empty slot.
#[inline]
const fn fingerprint(hash: u32) -> u16 {
    let low = hash as u16;
    if low == 0 { 1 } else { low }
}
