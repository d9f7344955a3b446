use std::collections::VecDeque;
use std::time::Duration;

use mtaio_runtime::Instant;

/// The number of calls that are logged individually, and the number of slots into which a window is divided.
const SLOTS: usize = 64;

/// A log of the calls admitted within the sliding window.
///
/// A call counts against the limit for one window length, so no window ever holds more than the limit. To bound memory,
/// once the log has [`SLOTS`] entries, calls in the same time slot are merged into one entry, which expires with the
/// last of them. There are therefore at most `2 * SLOTS + 1` entries, and a call expires at most 1/64 of a window late.
pub(super) struct SlidingLog {
    length: Duration,
    /// Ordered by expiry.
    entries: VecDeque<Entry>,
    /// The id of the first entry. Ids are consecutive.
    first_id: u64,
    /// The total weight of all entries.
    used: u64,
}

struct Entry {
    expires: Instant,
    weight: u64,
}

impl SlidingLog {
    pub(super) const fn new(length: Duration) -> Self {
        Self { length, entries: VecDeque::new(), first_id: 0, used: 0 }
    }

    pub(super) fn used(&mut self, now: Instant) -> u64 {
        while let Some(entry) = self.entries.front().filter(|entry| entry.expires <= now) {
            self.used -= entry.weight;
            self.first_id += 1;
            self.entries.pop_front();
        }
        self.used
    }

    /// Logs a call, and returns the id of its entry.
    pub(super) fn add(&mut self, weight: u32, now: Instant) -> u64 {
        let weight = u64::from(weight);
        // Threads read the clock before they take the lock, so `now` can be behind the last entry.
        let last_expiry = self.entries.back().map_or(Instant::ZERO, |last| last.expires);
        let expires = last_expiry.max(now + self.length);
        let merges = self.entries.len() >= SLOTS && self.slot(last_expiry) == self.slot(expires);
        match self.entries.back_mut() {
            Some(last) if merges => *last = Entry { expires, weight: last.weight + weight },
            _ => self.entries.push_back(Entry { expires, weight }),
        }
        self.used += weight;
        self.first_id + (self.entries.len() as u64 - 1)
    }

    fn slot(&self, time: Instant) -> u64 {
        // 100 years in nanoseconds fit in 62 bits.
        time.as_nanos() / (self.length.as_nanos() as u64).div_ceil(SLOTS as u64)
    }

    pub(super) fn refund(&mut self, id: u64, weight: u32) {
        let index = id.checked_sub(self.first_id).and_then(|index| usize::try_from(index).ok());
        if let Some(entry) = index.and_then(|index| self.entries.get_mut(index)) {
            let refunded = entry.weight.min(weight.into());
            entry.weight -= refunded;
            self.used -= refunded;
        }
    }

    /// Returns the earliest time by which all of `weight` could be admitted.
    pub(super) fn due(&mut self, weight: u64, limit: u64, now: Instant) -> Instant {
        // Each multiple of the limit takes a whole window. The remainder waits for entries to expire.
        let windows = weight.saturating_sub(1) / limit;
        let rest = weight - windows * limit;
        let mut excess = (self.used(now) + rest).saturating_sub(limit);
        let mut due = now;
        for entry in &self.entries {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(entry.weight);
            due = entry.expires;
        }
        due + self.length.saturating_mul(u32::try_from(windows).unwrap_or(u32::MAX))
    }
}
