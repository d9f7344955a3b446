use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Eviction;
use super::order::Order;
use super::queue::Link;
use crate::cache::local::index::Index;

/// An index into the [shares](SHARES). All shards of a cache use the same index, and one shard [chooses](Shadows) it.
pub(crate) type Share = Arc<AtomicUsize>;

/// The candidate sizes of the probationary queue, in 1,024ths of the capacity. The first is the safe default while the
/// evidence for another is weak. The second suits loops and scans, the third suits workloads that revisit popular keys,
/// and the last suits workloads that revisit recent keys.
pub(super) const SHARES: [u64; 4] = [44, 8, 160, 0];

/// Indexes into `SHARES`.
const SAFE: usize = 0;
const SMALL: usize = 1;
const LARGE: usize = 2;
const NONE: usize = 3;

/// Finds the share that suits the workload. Each share except the safe one has a small shadow cache that simulates the
/// real cache with that share. All shadows see the same sample of keys.
pub(super) struct Shadows {
    caches: [Shadow; 3],
    /// A key is in the sample if its scattered hash is less than this.
    limit: u32,
    /// The size of the real cache, in entries, when the sample and the shadows were created.
    entries: usize,
    /// The number of consecutive evictions at which the real cache's size differed from `entries` by more than a
    /// quarter.
    misfits: usize,
    /// The maximum number of entries in a shadow.
    max: usize,
    /// The number of sampled requests since the last eviction, and since the share was last chosen.
    idle: usize,
    requests: usize,
    /// How many requests hit in one shadow cache but missed in the other. The counts decay over time.
    wins: [[f32; SHARES.len()]; SHARES.len()],
}

/// How many times the share is chosen per `entries` requests to the real cache.
const CHOICES: usize = 4;

/// The shadows pause after `IDLE * entries` requests without an eviction, since there is nothing to learn then. It is
/// more than 1 because a workload may read all entries in sequence, and shadows that miss the end of the scan would
/// misjudge it.
const IDLE: usize = 4;

/// The decay factor applied to earlier requests at each choice. About a third of their weight remains after
/// `10 * entries` requests.
const MEMORY: f32 = 0.97;

/// The significance threshold, in standard deviations. A smaller lead may be due to chance.
const LEAD: f32 = 3.5;

/// Probation is disabled only if the number of hits gained by doing so exceeds this fraction of the capacity.
///
/// A cache without probation soon loses the entries that the other shares protect, and some workloads revisit recent
/// keys for a while before returning to older ones. So the gain has to cover much of the potential loss.
const STAKE: f32 = 0.4;

/// The maximum number of real entries used to seed new shadows, which bounds the time that seeding takes.
const MAX_READ: usize = 1 << 16;

impl Shadows {
    /// Creates shadows of up to `max` entries each, for a real cache with `entries` entries. If that is 0, nothing is
    /// sampled yet.
    pub(super) fn new(entries: usize, max: usize) -> Self {
        // Shadows hold an eighth less than the sampled part of the real cache. Otherwise a loop that is slightly too
        // long for the cache would seem to fit.
        let room = entries - entries / 8;
        let places = max.min(room.div_ceil(2));
        let limit = (places as f64 / room.max(1) as f64 * f64::from(u32::MAX)) as u32;
        let caches = [SMALL, LARGE, NONE].map(|share| Shadow::new(places, share));
        let wins = Default::default();
        Self { caches, limit, entries, misfits: 0, max, idle: 0, requests: 0, wins }
    }

    /// Resets the shadows after the real cache has shrunk.
    pub(super) fn restart(&mut self) {
        *self = Self::new(0, self.max);
    }

    /// Records an eviction from the real cache. Rebuilds the shadows if its entry count has changed drastically since
    /// they were built, or has differed moderately for a long time.
    ///
    /// With weights, the count fluctuates constantly. Rebuilt shadows don't share the real cache's history, so they may
    /// favor a share that works badly for it.
    #[inline(never)]
    pub(super) fn evicted(&mut self, links: &[Link]) {
        self.idle = 0;
        let change = links.len().abs_diff(self.entries);
        self.misfits = if change > self.entries / 4 { self.misfits + 1 } else { 0 };
        if change > links.len().min(self.entries) || self.misfits > self.entries {
            *self = Self { wins: self.wins, ..Self::new(links.len(), self.max) };
            if links.len() <= MAX_READ {
                self.calibrate(links);
            }
            links.iter().take(MAX_READ).for_each(|link| self.insert(link.hash));
        }
    }

    /// Adjusts `limit` so that exactly the intended fraction of these entries is sampled. If fewer were sampled by
    /// chance, a loop that is too long for the real cache could fit in the shadows.
    #[cold]
    fn calibrate(&mut self, links: &[Link]) {
        let mut hashes: Vec<u32> = links.iter().map(|link| scatter(link.hash)).collect();
        let part = ((u64::from(self.limit) * hashes.len() as u64 + (1 << 31)) >> 32) as usize;
        if part < hashes.len() {
            self.limit = *hashes.select_nth_unstable(part).1;
        }
    }

    #[inline]
    pub(super) const fn samples(&self, hash: u32) -> bool {
        scatter(hash) < self.limit
    }

    /// Records a request for a sampled key, and periodically chooses the share (see `CHOICES`).
    #[cold]
    pub(super) fn request(&mut self, hash: u32, is_hit: bool, share: &Share) {
        let places = self.caches[0].order.capacity as usize;
        if self.idle >= IDLE * places {
            return;
        }
        self.idle += 1;
        self.requests += 1;
        let had_it = self.caches.each_mut().map(|cache| {
            let slot = cache.find(hash);
            match slot {
                Some(slot) => cache.order.used(slot),
                None if is_hit => cache.insert(hash),
                // A real miss: the shadow gets the key only if the caller goes on to insert it.
                None => {}
            }
            slot.is_some()
        });
        // The shadows usually agree.
        if had_it != [had_it[0]; 3] {
            for (one, had_one) in had_it.into_iter().enumerate() {
                for (other, had_other) in had_it.into_iter().enumerate() {
                    // Offset by one, because the safe share (index 0) has no shadow.
                    self.wins[one + 1][other + 1] += f32::from(had_one && !had_other);
                }
            }
        }
        if self.requests >= places.div_ceil(CHOICES) {
            self.requests = 0;
            share.store(self.best(share.load(Ordering::Relaxed)), Ordering::Relaxed);
            self.wins = self.wins.map(|wins| wins.map(|wins| wins * MEMORY));
        }
    }

    /// Returns the share to use next, given the currently `chosen` one.
    fn best(&self, chosen: usize) -> usize {
        let places = self.caches[0].order.capacity as f32;
        let stake = STAKE * places;
        let is_best = |other| {
            let (lead, chance) = self.lead(NONE, other);
            match (chosen, other) {
                // When keys are scanned back and forth, the small share may tie, but only thanks to entries that the
                // real cache has already lost.
                (NONE, SMALL) => lead > -chance,
                (NONE, _) => lead > 0.0,
                _ => lead > stake.max(chance),
            }
        };
        if is_best(SMALL) && is_best(LARGE) {
            return NONE;
        }
        let (lead, chance) = self.lead(SMALL, LARGE);
        // The large share has to win more hits than it takes entries from the main queue.
        let taken = (SHARES[LARGE] - SHARES[SAFE]) as f32 / 1_024.0 * places;
        let (better, enough) =
            if lead > 0.0 { (SMALL, chance) } else { (LARGE, chance.max(taken)) };
        // Hysteresis: keep the current share until most of its lead is gone, because every switch to a larger share
        // evicts entries that are in use.
        let needed = if chosen == better { enough / 4.0 } else { enough };
        if lead.abs() > needed { better } else { SAFE }
    }

    /// Returns how many more hits share `one` had than share `other`, and how large a lead could be due to chance.
    fn lead(&self, one: usize, other: usize) -> (f32, f32) {
        let won = self.wins[one][other];
        let lost = self.wins[other][one];
        (won - lost, LEAD * (won + lost).sqrt())
    }

    #[inline]
    pub(super) fn insert(&mut self, hash: u32) {
        if self.samples(hash) {
            for cache in &mut self.caches {
                if cache.find(hash).is_none() {
                    cache.insert(hash);
                }
            }
        }
    }

    pub(super) fn remove(&mut self, hash: u32) {
        if self.samples(hash) {
            self.caches.iter_mut().for_each(|cache| cache.remove(hash));
        }
    }
}

/// Scrambles a hash, so that the hashes of sampled keys vary in all their bits.
#[inline]
const fn scatter(hash: u32) -> u32 {
    hash.wrapping_mul(0x9E37_79B1)
}

/// A small cache of hashes.
struct Shadow {
    index: Index,
    order: Order,
}

impl Shadow {
    fn new(places: usize, share: usize) -> Self {
        let share = Arc::new(AtomicUsize::new(share));
        let order = Order::new(Eviction::S3Fifo, places as u64, false, share, 0);
        Self { index: Index::new(), order }
    }

    #[inline(never)]
    fn find(&self, hash: u32) -> Option<u32> {
        self.index.find(hash, |slot| self.order.hash(slot) == hash)
    }

    fn insert(&mut self, hash: u32) {
        let is_full = self.order.weight == self.order.capacity;
        let slot = if let Some(victim) = if is_full { self.order.victim(1, None) } else { None } {
            self.index.remove(self.order.hash(victim), victim);
            self.order.replace(victim, hash, 1);
            victim
        } else {
            self.order.push(hash, 1)
        };
        self.index.insert(hash, slot, |slot| self.order.hash(slot));
    }

    fn remove(&mut self, hash: u32) {
        let Some(slot) = self.find(hash) else { return };
        let last = self.order.weight as u32 - 1;
        self.index.remove(hash, slot);
        // The last entry moves into the free slot.
        if slot != last {
            self.index.renumber(self.order.hash(last), last, slot);
        }
        self.order.remove(slot, false);
    }
}
