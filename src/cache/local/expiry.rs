//! Tracks when entries expire.

use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::settings::CacheSettings;
use crate::time::random_up_to;

/// The time to live requested for an entry: `None` means the default, and `Some(None)` means no expiry.
pub(crate) type Ttl = Option<Option<Duration>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    /// When the entry expires, regardless of how often it is used.
    pub(crate) deadline: Instant,
    pub(crate) refresh: Instant,
    pub(crate) used: Instant,
}

/// The timestamps of a shard's entries, indexed by slot. A column that no entry needs is empty.
pub(crate) struct Expiry {
    /// The settings can change while the cache is in use, so each shard has a copy.
    pub(crate) settings: CacheSettings,
    deadlines: Vec<Instant>,
    /// Empty unless `refresh_ahead` is set.
    refresh: Vec<Instant>,
    /// Empty unless `time_to_idle` is set.
    last_uses: Vec<Instant>,
    /// No entry expires earlier than this.
    earliest: Instant,
    /// The state of the incremental sweep, which runs from the last slot to the first: the number of slots left to
    /// visit, and the earliest deadline among those visited.
    left: usize,
    seen: Instant,
}

impl Expiry {
    pub(crate) const fn new(settings: CacheSettings) -> Self {
        Self {
            settings,
            deadlines: Vec::new(),
            refresh: Vec::new(),
            last_uses: Vec::new(),
            earliest: Instant::MAX,
            left: 0,
            seen: Instant::MAX,
        }
    }

    #[inline]
    pub(crate) fn has_end(&self, ttl: Ttl) -> bool {
        self.settings.time_to_idle.or(ttl.unwrap_or(self.settings.default_ttl)).is_some()
    }

    #[inline]
    pub(crate) fn start<R: Runtime>(&self, rt: &R, now: Instant, ttl: Ttl) -> Lifetime {
        let ttl = ttl.unwrap_or(self.settings.default_ttl);
        let mut deadline = ttl.map_or(Instant::MAX, |ttl| now + ttl);
        let mut refresh = Instant::MAX;
        if deadline != Instant::MAX {
            if self.settings.ttl_jitter > 0.0 {
                deadline -= random_up_to(rt, (deadline - now).mul_f64(self.settings.ttl_jitter));
            }
            if let Some(part) = self.settings.refresh_ahead {
                refresh = now + (deadline - now).mul_f64(part);
            }
        }
        Lifetime { deadline, refresh, used: now }
    }

    /// Applies new settings to a shard with `slots` entries. Entries keep their time to live, but changing the time to
    /// idle restarts their idle timers.
    pub(crate) fn apply(&mut self, settings: CacheSettings, now: Instant, slots: usize) {
        if settings.refresh_ahead.is_none() {
            self.refresh = Vec::new();
        }
        if settings.time_to_idle != self.settings.time_to_idle {
            self.deadlines.resize(slots, Instant::MAX);
            for slot in 0..slots {
                // An expired entry stays expired.
                let deadline = self.deadline(slot as u32);
                if deadline <= now {
                    self.deadlines[slot] = deadline;
                }
            }
            self.last_uses = settings.time_to_idle.map_or(Vec::new(), |_| vec![now; slots]);
            // Any entry may expire earlier than before, so the next search looks at all of them.
            (self.earliest, self.left) = (Instant::ZERO, 0);
        }
        self.settings = settings;
    }

    pub(crate) fn is_timed(&self) -> bool {
        !self.deadlines.is_empty()
    }

    #[inline]
    pub(crate) fn is_expired(&self, slot: u32, now: Instant) -> bool {
        self.deadline(slot) <= now
    }

    /// Whether `slot` has expired and may not be returned as a stale value either.
    pub(crate) fn is_over(&self, slot: u32, now: Instant) -> bool {
        self.is_past(self.deadline(slot), now)
    }

    #[inline]
    pub(crate) fn deadline(&self, slot: u32) -> Instant {
        let deadline = self.deadlines.get(slot as usize).copied().unwrap_or(Instant::MAX);
        match (self.last_uses.get(slot as usize), self.settings.time_to_idle) {
            (Some(last_use), Some(idle)) => deadline.min(*last_use + idle),
            _ => deadline,
        }
    }

    pub(crate) fn wants_refresh(&self, slot: u32, now: Instant) -> bool {
        self.refresh.get(slot as usize).is_some_and(|refresh| *refresh <= now)
    }

    #[inline]
    pub(crate) fn used(&mut self, slot: u32, now: Instant) {
        if let Some(last_use) = self.last_uses.get_mut(slot as usize) {
            *last_use = now;
        }
    }

    /// Sets the timestamps of `slot`. The shard has `slots` entries and room for `capacity`.
    pub(crate) fn set(&mut self, slot: u32, lifetime: &Lifetime, slots: usize, capacity: usize) {
        for (column, is_needed, time) in [
            (&mut self.deadlines, true, lifetime.deadline),
            (&mut self.refresh, self.settings.refresh_ahead.is_some(), lifetime.refresh),
            (&mut self.last_uses, self.settings.time_to_idle.is_some(), lifetime.used),
        ] {
            if is_needed {
                if column.len() < slots {
                    column.reserve_exact(capacity - column.len());
                    column.resize(slots, Instant::MAX);
                }
                column[slot as usize] = time;
            }
        }
        let deadline = self.deadline(slot);
        self.earliest = self.earliest.min(deadline);
        self.seen = self.seen.min(deadline);
    }

    pub(crate) fn remove(&mut self, slot: u32) {
        for column in [&mut self.deadlines, &mut self.refresh, &mut self.last_uses] {
            if !column.is_empty() {
                column.swap_remove(slot as usize);
            }
        }
    }

    pub(crate) fn shrink(&mut self, capacity: usize) {
        for column in [&mut self.deadlines, &mut self.refresh, &mut self.last_uses] {
            column.shrink_to(capacity);
        }
    }

    #[inline]
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.is_past(self.earliest, now)
    }

    /// Returns the next slot that has expired and can't be served stale, examining at most `steps` slots.
    ///
    /// The sweep runs backwards, so an entry that moves into a freed slot has already been examined.
    pub(crate) fn next_over(&mut self, now: Instant, steps: &mut usize) -> Option<u32> {
        // Start a new pass over all slots.
        if self.left == 0 {
            (self.left, self.seen) = (self.deadlines.len(), Instant::MAX);
        }
        self.left = self.left.min(self.deadlines.len());
        while *steps > 0 && self.left > 0 {
            *steps -= 1;
            self.left -= 1;
            let deadline = self.deadline(self.left as u32);
            if self.is_past(deadline, now) {
                return Some(self.left as u32);
            }
            self.seen = self.seen.min(deadline);
        }
        // The pass is complete, so `seen` is the earliest deadline among the remaining entries.
        if self.left == 0 {
            self.earliest = self.seen;
            *steps = 0;
        }
        None
    }

    #[inline]
    fn is_past(&self, deadline: Instant, now: Instant) -> bool {
        let grace = || self.settings.stale_while_revalidate.max(self.settings.stale_on_error);
        deadline <= now && deadline + grace().unwrap_or_default() <= now
    }
}
