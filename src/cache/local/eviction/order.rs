use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::Eviction;
use super::ghost::Ghost;
use super::queue::{Link, Queue};
use super::shadow::{SHARES, Shadows, Share};

/// The entries of a shard in the order they are to be evicted, with their hashes and weights.
///
/// Entries are identified by slot numbers, which are contiguous and start at 0.
///
/// The default policy is S3-FIFO with a probationary queue of adaptive size. New entries are on probation in a small
/// queue, and those that are used there go on to the main queue. (Yang, Zhang, Qiu, Yue, Rashmi, "FIFO queues are all
/// you need for cache eviction", SOSP 2023.) It differs from the paper:
/// - The [share](SHARES) of the cache that is reserved for new entries adapts to the workload.
/// - A single use promotes an entry to the main queue.
/// - While that share is zero, the main queue is in LRU order.
/// - A cache that was never full fills its main queue first.
/// - With weights, the small queue has [extra room](Self::extra) for the heaviest entry so far. An entry that is
///   heavier than both the small queue's capacity and [1/12](HEAVY) of the shard goes straight to the main queue.
/// - A key that is reinserted after being evicted challenges the main queue's next victim. The key is admitted to the
///   main queue only if the victim's use count is zero; otherwise that count is decremented. This stops the keys of a
///   loop that is larger than the cache from evicting each other just before they are read again.
///
/// The other policies have no probation. In the main queue, FIFO ignores uses, and LRU moves an entry to the
/// end at each use. LFU has a queue for each number of uses.
#[repr(C)]
pub(crate) struct Order {
    // The fields that a hit needs come first.
    /// Whether an access increments the use count in the slot's mark. If not, an access may reorder the entry instead.
    counts_uses: bool,
    eviction: Eviction,
    /// Present only in the shard that chooses the size of the probationary queue.
    shadows: Option<Box<Shadows>>,
    /// Each slot's use count, and whether it is on probation.
    marks: Vec<u8>,
    links: Vec<Link>,
    /// `None` if every entry weighs 1.
    weights: Option<Vec<u32>>,
    pub(crate) weight: u64,
    pub(crate) capacity: u64,
    share: Share,
    /// How much of the capacity is reserved for new entries. It [tracks](Self::follow_share) `share`.
    small: u64,
    /// The part of `small` that is added on top of the share: the weight of the heaviest entry so far minus 1, ignoring
    /// [heavy](HEAVY) entries. Without it, every large entry passing through would evict entries that are in use.
    extra: u64,
    probation: Queue,
    main: Queue,
    ghost: Ghost,
    /// The remaining budget for [challenges](Self::wins).
    credit: u64,
    /// LFU only: each slot's use count, and one queue per count.
    uses: Vec<u32>,
    by_uses: BTreeMap<u32, Queue>,
}

/// The bit that marks a slot as on probation. The lower bits hold its use count.
const PROBATION: u8 = 1 << 7;

const MAX_USES: u8 = 3;

/// An entry is heavy if it weighs more than the shard's capacity divided by this. Reserving room for it on probation
/// would take too much from other entries.
const HEAVY: u64 = 12;

/// The maximum number of used entries that one eviction skips, which bounds its running time.
const MAX_SPARED: usize = 128;

impl Order {
    /// Creates the order for a shard. All shards of a cache use the same `share`. The shard that chooses it samples up
    /// to `sample` keys; the others pass 0.
    pub(crate) fn new(
        eviction: Eviction,
        capacity: u64,
        is_weighed: bool,
        share: Share,
        sample: usize,
    ) -> Self {
        let is_choosing = sample > 0 && eviction == Eviction::S3Fifo;
        Self {
            counts_uses: false,
            eviction,
            shadows: is_choosing.then(|| Box::new(Shadows::new(0, sample))),
            marks: Vec::new(),
            links: Vec::new(),
            weights: is_weighed.then(Vec::new),
            weight: 0,
            capacity,
            share,
            small: 0,
            extra: 0,
            probation: Queue::default(),
            main: Queue::default(),
            ghost: Ghost::default(),
            credit: 0,
            uses: Vec::new(),
            by_uses: BTreeMap::new(),
        }
    }

    #[inline]
    pub(crate) fn hash(&self, slot: u32) -> u32 {
        self.links[slot as usize].hash
    }

    #[inline]
    pub(crate) fn weight_of(&self, slot: u32) -> u64 {
        self.weights.as_ref().map_or(1, |weights| weights[slot as usize].into())
    }

    pub(crate) fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
        self.extra = self.extra.min(capacity / HEAVY);
        self.follow_share();
    }

    /// Adopts the most recently chosen share, and returns the capacity reserved for new entries.
    #[inline(always)]
    fn follow_share(&mut self) -> u64 {
        if self.eviction == Eviction::S3Fifo {
            let share = SHARES[self.share.load(Ordering::Relaxed)];
            self.small =
                if share > 0 { (self.capacity * share / 1_024).max(1) + self.extra } else { 0 };
            self.counts_uses = share > 0;
        }
        self.small
    }

    /// Records a lookup of the key with this hash.
    #[inline]
    pub(crate) fn requested(&mut self, hash: u32, is_hit: bool) {
        if let Some(shadows) = self.shadows.as_mut().filter(|shadows| shadows.samples(hash)) {
            shadows.request(hash, is_hit, &self.share);
        }
    }

    #[inline]
    pub(crate) fn used(&mut self, slot: u32) {
        if self.counts_uses {
            let mark = &mut self.marks[slot as usize];
            if *mark & !PROBATION < MAX_USES {
                *mark += 1;
            }
        } else {
            self.reorder(slot);
        }
    }

    #[inline(never)]
    fn reorder(&mut self, slot: u32) {
        match self.eviction {
            // The mark is left over from when probation was enabled.
            Eviction::S3Fifo if self.marks[slot as usize] != 0 => self.requeue(slot, 0, 0),
            Eviction::S3Fifo | Eviction::Lru => self.main.renew(&mut self.links, slot),
            Eviction::Lfu => self.requeue(slot, 0, self.uses[slot as usize].saturating_add(1)),
            Eviction::Fifo => {}
        }
    }

    /// Adds an entry, and returns its new slot.
    pub(crate) fn push(&mut self, hash: u32, weight: u32) -> u32 {
        let slot = self.links.len() as u32;
        let small = self.follow_share();
        let is_filling = self.main.weight + u64::from(weight) <= self.capacity - small;
        let mark = self.mark_of_new(hash, weight, small, is_filling);
        self.links.push(Link { before: slot, after: slot, hash });
        self.marks.push(mark);
        if let Some(weights) = &mut self.weights {
            weights.push(weight);
        }
        if self.eviction == Eviction::Lfu {
            self.uses.push(0);
        }
        self.enqueue(slot);
        slot
    }

    /// Reuses `slot`, which must hold the most recently chosen [victim](Self::victim), for a new entry.
    #[inline(always)]
    pub(crate) fn replace(&mut self, slot: u32, hash: u32, weight: u32) {
        if let Some(shadows) = &mut self.shadows {
            shadows.evicted(&self.links);
        }
        // Move the slot to the back of its queue, where the new entry usually belongs. This changes no links.
        let (queue, links) = self.queue(slot);
        queue.renew(links, slot);
        let small = self.small;
        // If the probationary queue is over its target size, let the main queue grow instead.
        let is_growing =
            self.main.weight == 0 || self.probation.weight >= small + self.weight_of(slot);
        let mark = self.mark_of_new(hash, weight, small, is_growing);
        self.links[slot as usize].hash = hash;
        self.reweigh(slot, weight);
        if mark == self.marks[slot as usize] & PROBATION && self.eviction != Eviction::Lfu {
            self.marks[slot as usize] = mark;
        } else {
            self.requeue(slot, mark, 0);
        }
        // Refresh the share now, so that the next victim search doesn't stall on loading it.
        self.follow_share();
    }

    /// Sets an entry's mark and use count, and moves it to the back of the matching queue.
    fn requeue(&mut self, slot: u32, mark: u8, uses: u32) {
        self.dequeue(slot);
        self.marks[slot as usize] = mark;
        if let Some(known) = self.uses.get_mut(slot as usize) {
            *known = uses;
        }
        self.enqueue(slot);
    }

    #[inline(always)]
    fn mark_of_new(&mut self, hash: u32, weight: u32, small: u64, has_main_room: bool) -> u8 {
        if let Some(shadows) = &mut self.shadows {
            shadows.insert(hash);
        }
        self.credit = self.credit.saturating_add(self.links.len() as u64);
        let weight = u64::from(weight);
        if weight > self.extra + 1 && weight <= self.capacity / HEAVY {
            self.extra = weight - 1;
        }
        let is_heavy = small == 0 || weight > small.max(self.extra + 1);
        let is_main = has_main_room || is_heavy || self.ghost.take(hash) && self.wins();
        if is_main { 0 } else { PROBATION }
    }

    /// Whether a previously evicted key wins admission against the main queue's next victim.
    ///
    /// Decrementing a victim's use count costs credit, which is earned by insertions. Each pass of a loop uses every
    /// cached entry once, and the loop's uncached keys are recognized only if they all fit in the ghost queue. The
    /// price is therefore set so that one ghost queue's worth of insertions pays for decrementing two thirds of the
    /// entries. That way, no entry loses more uses than the loop gives it.
    fn wins(&mut self) -> bool {
        let Some(victim) = self.main.first() else { return true };
        let uses = &mut self.marks[victim as usize];
        if *uses == 0 {
            return true;
        }
        let price = self.ghost.room() as u64 * 3 / 2;
        // Saved credit adds to what each pass of a loop earns, so cap it at a low value.
        let most_saved = price * (self.links.len() as u64 / 16).max(4);
        if let Some(left) = self.credit.min(most_saved).checked_sub(price) {
            self.credit = left;
            *uses -= 1;
            self.main.renew(&mut self.links, victim);
        }
        false
    }

    /// Removes the entry in `slot`, and moves the last entry into its place. `is_evicted` means that it is removed to
    /// make room.
    pub(crate) fn remove(&mut self, slot: u32, is_evicted: bool) {
        if !is_evicted && let Some(shadows) = &mut self.shadows {
            shadows.remove(self.links[slot as usize].hash);
        }
        let last = self.links.len() as u32 - 1;
        self.dequeue(slot);
        if slot != last {
            let (queue, links) = self.queue(last);
            queue.renumber(links, last, slot);
        }
        self.links.swap_remove(slot as usize);
        self.marks.swap_remove(slot as usize);
        if let Some(weights) = &mut self.weights {
            weights.swap_remove(slot as usize);
        }
        if self.eviction == Eviction::Lfu {
            self.uses.swap_remove(slot as usize);
        }
    }

    #[inline(always)]
    pub(crate) fn reweigh(&mut self, slot: u32, weight: u32) {
        if let Some(weights) = &mut self.weights {
            let old = std::mem::replace(&mut weights[slot as usize], weight);
            let change = |all: &mut u64| *all = *all - u64::from(old) + u64::from(weight);
            change(&mut self.weight);
            change(&mut self.queue(slot).0.weight);
        }
    }

    /// Whether `weight` would fit after removing the entry in `without`.
    #[inline]
    pub(crate) fn has_room(&self, weight: u32, without: Option<u32>) -> bool {
        let left = without.map_or(0, |slot| self.weight_of(slot));
        self.weight - left + u64::from(weight) <= self.capacity
    }

    /// Picks the entry to evict for a new entry of this `weight`. `kept` is never picked, and must fit in the shard on
    /// its own.
    #[inline(always)]
    pub(crate) fn victim(&mut self, weight: u32, kept: Option<u32>) -> Option<u32> {
        if self.eviction == Eviction::Lfu {
            let two = |queue: &Queue| queue.first().map(|it| [it, self.links[it as usize].after]);
            let mut oldest = self.by_uses.values().filter_map(two).flatten();
            return oldest.find(|slot| kept != Some(*slot));
        }
        let small = self.small;
        let coming = u64::from(weight).min(self.extra + 1);
        let mut spared = 0;
        loop {
            // If `kept` is alone in the main queue, evict from probation, however short that queue is.
            let is_single = |slot: u32| {
                self.main.first() == Some(slot) && self.links[slot as usize].after == slot
            };
            let is_probation = self.is_probation_long(coming) || kept.is_some_and(is_single);
            let queue = if is_probation { &self.probation } else { &self.main };
            let slot = queue.first()?;
            let uses = self.marks[slot as usize] & !PROBATION;
            let is_spared = uses > 0 || is_probation && small == 0;
            if kept != Some(slot) && (!is_spared || spared >= MAX_SPARED) {
                if is_probation {
                    self.ghost.remember(self.hash(slot), self.links.len() / 2 * 3);
                }
                return Some(slot);
            }
            spared += 1;
            if is_probation {
                self.requeue(slot, 0, 0);
            } else {
                self.marks[slot as usize] = uses.saturating_sub(1);
                self.main.renew(&mut self.links, slot);
            }
        }
    }

    /// Whether the next victim should come from probation, given that the weight `coming` is about to be added to it.
    #[inline]
    const fn is_probation_long(&self, coming: u64) -> bool {
        let weight = self.probation.weight;
        self.main.weight == 0 || weight > 0 && weight + coming > self.small
    }

    #[inline(always)]
    fn queue(&mut self, slot: u32) -> (&mut Queue, &mut [Link]) {
        let queue = if self.eviction == Eviction::Lfu {
            queue_of_uses(&mut self.by_uses, self.uses[slot as usize])
        } else if self.marks[slot as usize] & PROBATION != 0 {
            &mut self.probation
        } else {
            &mut self.main
        };
        (queue, &mut self.links)
    }

    #[inline]
    fn enqueue(&mut self, slot: u32) {
        let weight = self.weight_of(slot);
        self.weight += weight;
        let (queue, links) = self.queue(slot);
        queue.push(links, slot, weight);
    }

    #[inline]
    fn dequeue(&mut self, slot: u32) {
        let weight = self.weight_of(slot);
        self.weight -= weight;
        let (queue, links) = self.queue(slot);
        queue.remove(links, slot, weight);
        if queue.weight == 0 && self.eviction == Eviction::Lfu {
            self.by_uses.remove(&self.uses[slot as usize]);
        }
    }

    /// The number of entries that fit without reallocating.
    #[inline]
    pub(crate) fn room(&self) -> usize {
        self.links.capacity()
    }

    pub(crate) fn reserve(&mut self, more: usize) {
        self.links.reserve_exact(more);
        if let Some(weights) = &mut self.weights {
            weights.reserve_exact(more);
        }
    }

    pub(crate) fn shrink(&mut self, capacity: usize) {
        self.links.shrink_to(capacity);
        self.marks.shrink_to(capacity);
        if let Some(weights) = &mut self.weights {
            weights.shrink_to(capacity);
        }
        self.uses.shrink_to(capacity);
        // The cache now has room for the evicted keys, so there is no need to remember them.
        self.ghost = Ghost::default();
        if let Some(shadows) = &mut self.shadows {
            shadows.restart();
        }
    }
}

// A separate function, so that the compiler inlines the fast path for the other queues.
#[inline(never)]
fn queue_of_uses(queues: &mut BTreeMap<u32, Queue>, uses: u32) -> &mut Queue {
    queues.entry(uses).or_default()
}
