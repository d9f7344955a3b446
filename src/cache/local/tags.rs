//! Tags, for invalidating groups of entries.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::mem;

use super::ttl_cache::TtlCache;
use crate::cache::tags::number;

/// A function that returns the tags of an entry, as [numbers](number).
pub(crate) type TagsOf<K, V> = Box<dyn Fn(&K, &V) -> Vec<u64> + Send + Sync>;

impl<K, V, S: BuildHasher> TtlCache<K, V, S> {
    /// Removes all entries with this [tag](crate::cache::TtlCacheBuilder::tags_of).
    ///
    /// This takes constant time, regardless of the number of entries. Once it returns, lookups no longer find the
    /// tagged entries. If there are many of them, most are dropped lazily: a few on each write or miss, and the rest by
    /// [`run_maintenance`](Self::run_maintenance). If the cache has a [listener](crate::cache::TtlCacheBuilder::on_removed),
    /// they are all reported to it and dropped immediately.
    ///
    /// Until the entries are dropped, [`stats`](Self::stats), [`len`](Self::len) and
    /// [`weight`](Self::weight) take time linear in the size of the cache.
    ///
    /// In-flight loads continue, but a loaded value that has the tag is not cached, since it may predate the
    /// invalidation. Later callers then start a fresh load.
    /// [Cached errors](crate::cache::TtlCacheBuilder::error_ttl) have no tags, so they stay.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::TtlCache;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// // The names of users, with their teams.
    /// let users = TtlCache::<u32, (String, u32)>::builder(1_000)
    ///     .tags_of(|_id, (_name, team)| [format!("team:{team}")])
    ///     .build(&rt)?;
    /// users.insert_many([(1, ("ada".into(), 7)), (2, ("bob".into(), 7)), (3, ("eve".into(), 8))]);
    ///
    /// users.invalidate_tag("team:7");
    /// assert_eq!((users.contains(&1), users.contains(&2), users.contains(&3)), (false, false, true));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "group eviction")]
    pub fn invalidate_tag(&self, tag: &str) {
        self.invalidate_tag_number(number(tag));
    }

    pub(in crate::cache) fn invalidate_tag_number(&self, tag: u64) {
        if self.inner.functions.tags_of.is_none() {
            return;
        }
        let tag = self.inner.hasher.hash_one(tag);
        // The listener is notified of each entry before this returns.
        let mut steps = if self.inner.notifier.is_some() { usize::MAX } else { MAX_EAGER_DROPS };
        let _turn = self.turn();
        for shard in 0..self.inner.shards.len() {
            self.edit(shard, |entries, _| {
                entries.void_tag(tag);
                entries.free_void(&mut steps);
            });
        }
    }

    /// Returns an entry's tags, hashed with this cache's secret and deduplicated.
    pub(in crate::cache) fn tags_of(&self, key: &K, value: &V) -> Vec<u64> {
        let Some(tags_of) = &self.inner.functions.tags_of else { return Vec::new() };
        let tags = tags_of(key, value).into_iter();
        let mut tags: Vec<u64> = tags.map(|tag| self.inner.hasher.hash_one(tag)).collect();
        tags.sort_unstable();
        tags.dedup();
        tags
    }
}

/// The maximum number of entries that an invalidation drops eagerly, so that small invalidations leave no garbage
/// behind.
const MAX_EAGER_DROPS: usize = 256;

/// A two-way index between a shard's slots and their tags.
///
/// Invalidation takes constant time, because it only marks the tag as void. Older entries with that tag are then void
/// too: lookups skip them, and they are [removed](Self::next_void) lazily. After that, the tag is forgotten.
#[derive(Default)]
pub(crate) struct Tags {
    of: Vec<Tagged>,
    slots: BTreeSet<(u64, u32)>,
    void: BTreeMap<u64, Void>,
    /// The number of the last invalidation.
    invalidation: u64,
}

/// An entry's tags, and the number of the last invalidation before they were set.
#[derive(Default)]
struct Tagged {
    tags: Vec<u64>,
    since: u64,
}

struct Void {
    invalidation: u64,
    /// The cursor of the scan for void entries, which runs from the last slot to the first. This slot has been visited.
    passed: u32,
}

impl Tags {
    /// Makes all entries with `tag` void.
    pub(crate) fn invalidate(&mut self, tag: u64) {
        self.invalidation += 1;
        if self.slots.range((tag, 0)..=(tag, u32::MAX)).next().is_some() {
            self.void.insert(tag, Void { invalidation: self.invalidation, passed: u32::MAX });
        }
    }

    pub(crate) fn has_void(&self) -> bool {
        !self.void.is_empty()
    }

    pub(crate) fn is_void(&self, slot: u32) -> bool {
        let Tagged { tags, since } = &self.of[slot as usize];
        let is_void = |tag| self.void.get(tag).is_some_and(|void| *since < void.invalidation);
        tags.iter().any(is_void)
    }

    /// Returns a void entry for the caller to remove, examining at most `steps` entries.
    ///
    /// A removal moves the last entry into the freed slot, so the scan has either visited that entry already or will
    /// reach it in its new slot.
    pub(crate) fn next_void(&mut self, steps: &mut usize) -> Option<u32> {
        while let Some((&tag, void)) = self.void.iter_mut().next() {
            while let Some((_, slot)) = self.slots.range((tag, 0)..(tag, void.passed)).next_back() {
                if *steps == 0 {
                    return None;
                }
                *steps -= 1;
                void.passed = *slot;
                if self.of[*slot as usize].since < void.invalidation {
                    return Some(*slot);
                }
            }
            self.void.pop_first();
        }
        None
    }

    pub(crate) fn set(&mut self, slot: u32, tags: Vec<u64>) {
        if slot as usize == self.of.len() {
            self.of.push(Tagged::default());
        }
        self.put(slot, Tagged { tags, since: self.invalidation });
    }

    fn put(&mut self, slot: u32, new: Tagged) {
        self.take(slot);
        self.slots.extend(new.tags.iter().map(|tag| (*tag, slot)));
        self.of[slot as usize] = new;
    }

    fn take(&mut self, slot: u32) -> Tagged {
        let taken = mem::take(&mut self.of[slot as usize]);
        for tag in &taken.tags {
            self.slots.remove(&(*tag, slot));
        }
        taken
    }

    /// Removes the tags of the entry in `slot`, and moves the last entry's tags into its place.
    pub(crate) fn remove(&mut self, slot: u32) {
        let last = self.of.len() as u32 - 1;
        let moved = self.take(last);
        self.of.pop();
        if slot != last {
            self.put(slot, moved);
        }
    }

    pub(crate) fn shrink(&mut self, capacity: usize) {
        self.of.shrink_to(capacity);
    }
}
