//! A simple model of the cache, with lists that are searched linearly.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use mtaio::cache::{CacheStats, Eviction, RemovalCause};

#[derive(Clone, Debug)]
pub struct Entry {
    pub value: u64,
    pub weight: u64,
    pub deadline: u64,
    pub at_most: u64,
    uses: u64,
    last_use: u64,
}

/// The removals reported to a cache's listener.
pub type Told = Arc<Mutex<Vec<(u64, u64, RemovalCause)>>>;

/// The expected behaviour of a cache with one shard.
#[derive(Debug)]
pub struct Model {
    eviction: Eviction,
    capacity: u64,
    idle: Option<u64>,
    pub entries: BTreeMap<u64, Entry>,
    /// The keys in the order of insertion or of the last use.
    order: VecDeque<u64>,
    pub stats: CacheStats,
    /// The removals by the last operation.
    pub gone: Vec<(u64, u64, RemovalCause)>,
    told: Told,
    uses: u64,
}

impl Model {
    pub fn new(eviction: Eviction, capacity: u64, idle: Option<u64>, told: Told) -> Self {
        let (entries, order) = (BTreeMap::new(), VecDeque::new());
        let (stats, gone) = (CacheStats::default(), Vec::new());
        Self { eviction, capacity, idle, entries, order, stats, gone, told, uses: 0 }
    }

    pub fn weight(&self) -> u64 {
        self.entries.values().map(|entry| entry.weight).sum()
    }

    /// The value that `key` has at `now`.
    pub fn peek(&self, key: u64, now: u64) -> Option<u64> {
        self.entries.get(&key).filter(|entry| entry.deadline > now).map(|entry| entry.value)
    }

    pub fn get(&mut self, key: u64, now: u64) -> Option<u64> {
        let value = self.peek(key, now);
        if value.is_some() {
            self.stats.hits += 1;
            self.use_it(key, now);
        } else {
            self.stats.misses += 1;
            if self.entries.contains_key(&key) {
                self.settle(now);
            }
        }
        value
    }

    /// Frees what has expired.
    pub fn settle(&mut self, now: u64) {
        let over: Vec<u64> =
            self.entries.iter().filter(|(_, e)| e.deadline <= now).map(|(key, _)| *key).collect();
        for key in over {
            self.leave(key, RemovalCause::Expired);
        }
    }

    pub fn insert(&mut self, key: u64, value: u64, weight: u64, ttl: Option<u64>, now: u64) {
        self.settle(now);
        self.stats.insertions += 1;
        let at_most = ttl.map_or(u64::MAX, |ttl| now.saturating_add(ttl));
        let deadline = self.idle.map_or(at_most, |idle| at_most.min(now.saturating_add(idle)));
        if weight > self.capacity || deadline <= now {
            if self.entries.contains_key(&key) {
                self.leave(key, RemovalCause::Replaced);
            }
            let cause =
                if weight > self.capacity { RemovalCause::TooHeavy } else { RemovalCause::Expired };
            return self.tell(key, value, cause);
        }
        if let Some(entry) = self.entries.get_mut(&key) {
            let old = std::mem::replace(&mut entry.value, value);
            (entry.deadline, entry.at_most) = (deadline, at_most);
            self.tell(key, old, RemovalCause::Replaced);
            self.use_it_keeping_times(key);
            return self.reweigh(key, weight);
        }
        while self.weight() + weight > self.capacity {
            self.evict(None);
        }
        let entry = Entry { value, weight, deadline, at_most, uses: 0, last_use: 0 };
        self.entries.insert(key, entry);
        self.come(key);
    }

    pub fn reweigh(&mut self, key: u64, weight: u64) {
        if weight > self.capacity {
            return self.leave(key, RemovalCause::TooHeavy);
        }
        self.entries.get_mut(&key).expect("the key should exist").weight = weight;
        while self.weight() > self.capacity {
            self.evict(Some(key));
        }
    }

    pub fn touch(&mut self, key: u64, ttl: Option<u64>, now: u64) {
        self.use_it(key, now);
        let entry = self.entries.get_mut(&key).expect("the key should exist");
        entry.at_most = ttl.map_or(u64::MAX, |ttl| now.saturating_add(ttl));
        entry.deadline =
            self.idle.map_or(entry.at_most, |idle| entry.at_most.min(now.saturating_add(idle)));
    }

    pub fn clear(&mut self) {
        for key in self.entries.keys().copied().collect::<Vec<_>>() {
            self.leave(key, RemovalCause::Removed);
        }
    }

    pub fn use_it(&mut self, key: u64, now: u64) {
        if let Some(idle) = self.idle {
            let entry = self.entries.get_mut(&key).expect("the key should exist");
            entry.deadline = entry.deadline.max(entry.at_most.min(now.saturating_add(idle)));
        }
        self.use_it_keeping_times(key);
    }

    fn use_it_keeping_times(&mut self, key: u64) {
        self.uses += 1;
        let entry = self.entries.get_mut(&key).expect("the key should exist");
        (entry.uses, entry.last_use) = (entry.uses + 1, self.uses);
        if self.eviction == Eviction::Lru {
            self.order.retain(|it| *it != key);
            self.order.push_back(key);
        }
    }

    pub fn leave(&mut self, key: u64, cause: RemovalCause) {
        let entry = self.entries.remove(&key).expect("`remove` should succeed");
        self.order.retain(|it| *it != key);
        self.tell(key, entry.value, cause);
    }

    fn tell(&mut self, key: u64, value: u64, cause: RemovalCause) {
        self.gone.push((key, value, cause));
        let stats = &mut self.stats;
        *match cause {
            RemovalCause::Capacity => &mut stats.evictions,
            RemovalCause::Expired => &mut stats.expirations,
            RemovalCause::Replaced => &mut stats.replacements,
            RemovalCause::Removed => &mut stats.removals,
            RemovalCause::TooHeavy => &mut stats.rejections,
            _ => unreachable!("unexpected removal cause"),
        } += 1;
    }

    fn come(&mut self, key: u64) {
        self.uses += 1;
        let entry = self.entries.get_mut(&key).expect("the key should exist");
        (entry.uses, entry.last_use) = (1, self.uses);
        self.order.push_back(key);
    }

    /// Evicts an entry other than `kept`.
    fn evict(&mut self, kept: Option<u64>) {
        let victim = match self.eviction {
            Eviction::S3Fifo => self.next_evicted(),
            Eviction::Lfu => {
                let rank = |key: &u64| (self.entries[key].uses, self.entries[key].last_use);
                let others = self.entries.keys().copied().filter(|key| Some(*key) != kept);
                others.min_by_key(rank).expect("expected an item")
            }
            _ => {
                if Some(self.order[0]) == kept {
                    // Its new value counts as new.
                    self.order.rotate_left(1);
                }
                self.order[0]
            }
        };
        self.leave(victim, RemovalCause::Capacity);
    }

    /// The default policy adapts to the workload, and `hit_ratio` checks what it keeps. So the
    /// model evicts the same keys, but only as many as it has to.
    fn next_evicted(&self) -> u64 {
        let is_evicted = |gone: &&(u64, u64, RemovalCause)| gone.2 == RemovalCause::Capacity;
        let known = self.gone.iter().filter(is_evicted).count();
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.iter().filter(is_evicted).nth(known).expect("the cache should evict like the model").0
    }
}
