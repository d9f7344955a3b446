//! The resources of an adaptive rate limiter, and their current rates.

use std::borrow::Borrow;
use std::hash::Hash;

use mtaio_runtime::Instant;

use super::in_use::InUse;
use crate::limit::rate::bucket::Quota;
use crate::limit::rate::key_map::{Key, KeyMap};
use crate::limit::rate::rate::Rate;
use crate::limit::rate::rate_limiter::RateLimiter;
use crate::limit::settings::AdaptiveRateSettings;
use crate::sync::{KeyedState, Shrink};

/// A method that changes rates returns their limiters. The caller must serve their waiters after unlocking.
pub(super) struct Resources<K> {
    pub(super) settings: AdaptiveRateSettings,
    known: KeyMap<K, Resource>,
    /// `None` if each resource has its own budget.
    in_use: Option<InUse>,
    /// The multiplier of all rates, which is always 1 without a shared budget.
    shared_part: f64,
    /// A use counter, for finding the least recently used resources.
    uses: u64,
}

pub(super) struct Resource {
    limiter: RateLimiter,
    /// The rate before it is multiplied.
    rate: Rate,
    /// The multiplier of this rate alone, which is always 1 with a shared budget.
    own_part: f64,
    /// When a reported load last lowered the rate.
    last_cut: Option<Instant>,
    last_use: u64,
    /// The number that [`InUse`] last gave it.
    listed_as: Option<u64>,
}

impl<K: Hash + Eq> Resources<K> {
    pub(super) fn new(settings: AdaptiveRateSettings, hasher: KeyedState, is_shared: bool) -> Self {
        let known = KeyMap::new(hasher);
        Self { settings, known, in_use: is_shared.then(InUse::new), shared_part: 1.0, uses: 0 }
    }

    /// Returns `id` as it is stored.
    pub(super) fn key<'a, Q: Hash + ?Sized>(&self, id: &'a Q) -> Key<&'a Q> {
        self.known.key(id)
    }

    pub(super) fn get<Q: Hash + Eq + ?Sized>(&mut self, id: Key<&Q>) -> Option<RateLimiter>
    where
        K: Borrow<Q>,
    {
        let known = self.known.get_mut(id)?;
        self.uses += 1;
        known.last_use = self.uses;

        if let Some(in_use) = &mut self.in_use
            && !known.listed_as.is_some_and(|number| in_use.contains(number))
        {
            let quota = self.settings.quota(known.rate, self.shared_part);
            known.listed_as = Some(in_use.add(&known.limiter, known.rate, quota));
        }
        Some(known.limiter.clone())
    }

    pub(super) fn rate<Q: Hash + Eq + ?Sized>(&self, id: &Q) -> Rate
    where
        K: Borrow<Q>,
    {
        self.known.get(self.key(id)).map_or(self.settings.initial, |known| known.rate)
    }

    pub(super) fn initial_quota(&self) -> Quota {
        self.settings.quota(self.settings.initial, self.shared_part)
    }

    /// Adds a resource whose `limiter` has the initial quota.
    pub(super) fn insert(&mut self, id: Key<K>, limiter: RateLimiter) {
        let rate = self.settings.initial;
        let quota = self.initial_quota();
        let listed_as = self.in_use.as_mut().map(|in_use| in_use.add(&limiter, rate, quota));

        self.uses += 1;
        let last_use = self.uses;
        let new = Resource { limiter, rate, own_part: 1.0, last_cut: None, last_use, listed_as };
        self.known.insert(id, new);
    }

    pub(super) fn remove<Q: Hash + Eq + ?Sized>(&mut self, id: &Q) -> Option<(Key<K>, Resource)>
    where
        K: Borrow<Q>,
    {
        let removed = self.known.remove(self.key(id))?;
        self.known.shrink_after_peak();
        self.unlist(&removed.1);
        Some(removed)
    }

    /// Evicts the least recently used half of the resources, if there are too many.
    pub(super) fn make_room(&mut self) -> Vec<(Key<K>, Resource)> {
        if self.known.len() < self.settings.most_resources as usize {
            return Vec::new();
        }

        let mut uses: Vec<_> = self.known.values().map(|known| known.last_use).collect();
        let middle = uses.len() / 2;
        let (_, &mut median, _) = uses.select_nth_unstable(middle);

        let evicted: Vec<_> = self.known.extract_if(|known| known.last_use <= median).collect();
        evicted.iter().for_each(|(_, resource)| self.unlist(resource));
        evicted
    }

    /// Applies a reported load, and returns the resource's new rate.
    pub(super) fn report<Q>(&mut self, id: &Q, load: f64, now: Instant) -> (Rate, Vec<RateLimiter>)
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let Self { settings, known, in_use, shared_part, .. } = self;
        let part = settings.rule.part(load);
        let mut rate = settings.initial;
        let mut changed = Vec::new();

        // The resource may have been evicted since the caller added it.
        if let Some(known) = known.get_mut(known.key(id)) {
            rate = known.next_rate(settings, load, now);
            known.set_rate(rate, in_use);
            if in_use.is_none() {
                known.own_part = part;
            }
            changed.push(known.set_quota(settings.quota(rate, part), now));
        }

        // Only resources that share a budget share their load.
        if let Some(in_use) = in_use
            && part != *shared_part
        {
            *shared_part = part;
            changed = in_use.update(|rate| settings.quota(rate, part), now);
        }
        (rate, changed)
    }

    pub(super) fn apply(
        &mut self,
        settings: &AdaptiveRateSettings,
        now: Instant,
    ) -> Vec<RateLimiter> {
        self.settings = settings.clone();
        // A rule that doesn't halve rates would never undo that.
        if !settings.rule.halves_rates() {
            self.shared_part = 1.0;
            self.known.values_mut().for_each(|known| known.own_part = 1.0);
        }

        let changed = self.known.values_mut().map(|known| {
            known.set_rate(settings.nearest(known.rate.to_hertz()), &mut self.in_use);
            known.set_quota(settings.quota(known.rate, known.own_part * self.shared_part), now)
        });
        changed.collect()
    }

    fn unlist(&mut self, resource: &Resource) {
        if let Some((in_use, number)) = self.in_use.as_mut().zip(resource.listed_as) {
            in_use.remove(number);
        }
    }
}

impl<K> Resources<K> {
    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    /// Counts the callers that wait for a resource's own tokens.
    pub(super) fn waiting(&self) -> usize {
        self.known.values().map(|known| known.limiter.core.lock().semaphore.waiting()).sum()
    }

    pub(super) fn lowest_part(&self) -> f64 {
        self.known.values().map(|known| known.own_part).fold(self.shared_part, f64::min)
    }
}

impl Resource {
    /// Returns the rate that follows from `load`, and records it if it is a cut.
    fn next_rate(&mut self, settings: &AdaptiveRateSettings, load: f64, now: Instant) -> Rate {
        let hertz = settings.rule.adjust(self.rate, settings.initial, load);
        if hertz < self.rate.to_hertz() {
            let interval = settings.rule.min_cut_interval(self.rate);
            if self.last_cut.is_some_and(|last| now.saturating_duration_since(last) < interval) {
                return self.rate;
            }
            self.last_cut = Some(now);
        }
        settings.nearest(hertz)
    }

    fn set_rate(&mut self, rate: Rate, in_use: &mut Option<InUse>) {
        self.rate = rate;
        if let Some((in_use, number)) = in_use.as_mut().zip(self.listed_as) {
            in_use.set_rate(number, rate);
        }
    }

    fn set_quota(&self, quota: Quota, now: Instant) -> RateLimiter {
        self.limiter.core.lock().semaphore.supply.set(quota, now);
        self.limiter.clone()
    }
}
