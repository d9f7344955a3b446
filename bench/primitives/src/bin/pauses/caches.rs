//! Fills caches to their capacity, with keys and values of 8 bytes that expire.

use std::time::{Duration, Instant};

use mtaio::cache::{TtlCache, TtlCacheBuilder};
use mtaio_tokio::Tokio;
use quick_cache::Weighter;

use crate::sample::{Filled, Outcome, Sample};

/// mtaio's default.
const TTL: Duration = Duration::from_mins(5);
const WEIGHT: u32 = 100;

/// quick_cache has no TTL, so its values carry their expiry.
type Expiring = (u64, Instant);

pub(crate) fn ours(rt: &Tokio, size: u64) -> Outcome<Sample> {
    fill_ours(rt, size, TtlCache::builder(size.try_into()?))
}

pub(crate) fn ours_weighed(rt: &Tokio, size: u64) -> Outcome<Sample> {
    let capacity = size * u64::from(WEIGHT);
    fill_ours(rt, size, TtlCache::builder(capacity.try_into()?).weigher(|_, _| WEIGHT))
}

fn fill_ours(rt: &Tokio, size: u64, builder: TtlCacheBuilder<u64, u64>) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let cache = watch.time(|| builder.build(rt))?;
        for key in 0..size {
            watch.time(|| cache.insert(key, key));
        }
        Ok(cache)
    })?;
    Ok(filled.sample(filled.component.len() as u64))
}

#[derive(Clone)]
struct Constant;

impl Weighter<u64, Expiring> for Constant {
    fn weight(&self, _: &u64, _: &Expiring) -> u64 {
        WEIGHT.into()
    }
}

pub(crate) fn quick(_: &Tokio, size: u64) -> Outcome<Sample> {
    let items = size.try_into()?;
    fill_quick(size, || quick_cache::sync::Cache::new(items))
}

pub(crate) fn quick_weighed(_: &Tokio, size: u64) -> Outcome<Sample> {
    let items = size.try_into()?;
    let capacity = size * u64::from(WEIGHT);
    fill_quick(size, || quick_cache::sync::Cache::with_weighter(items, capacity, Constant))
}

fn fill_quick<W: Weighter<u64, Expiring> + Clone>(
    size: u64,
    create: impl FnOnce() -> quick_cache::sync::Cache<u64, Expiring, W>,
) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let cache = watch.time(create);
        for key in 0..size {
            watch.time(|| cache.insert(key, (key, Instant::now() + TTL)));
        }
        Ok(cache)
    })?;
    Ok(filled.sample(filled.component.len() as u64))
}

pub(crate) fn moka(_: &Tokio, size: u64) -> Outcome<Sample> {
    let filled = Filled::new(|watch| {
        let builder = moka::sync::Cache::builder().max_capacity(size).time_to_live(TTL);
        let cache = watch.time(|| builder.build());
        for key in 0..size {
            watch.time(|| cache.insert(key, key));
        }
        cache.run_pending_tasks();
        Ok(cache)
    })?;
    Ok(filled.sample(filled.component.entry_count()))
}
