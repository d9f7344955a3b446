//! `error_ttl`: after a load fails, its key isn't loaded again for a while.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::cache::{LoadError, TtlCache, TtlCacheBuilder};
use mtaio::monitor::Registry;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Bomb, Held, LONG, first_seeds, ms, on_every_runtime, scaled};

use super::below;
use super::loading::{Cache, Failed, Origin, held_load};

const ERROR_TTL: Duration = ms(100);

fn builder() -> TtlCacheBuilder<u32, u32> {
    TtlCache::builder(100).error_ttl(ERROR_TTL)
}

fn build<R: Runtime>(rt: &R, builder: TtlCacheBuilder<u32, u32>) -> Cache {
    Arc::new(builder.build(rt).expect("valid settings"))
}

/// Gets `key`, with a load that returns `result`.
async fn get(cache: &Cache, key: u32, result: Result<u32, u32>) -> Result<u32, u32> {
    cache.get_or_load(&key, || ready(result.map_err(Failed))).await.map_err(failure)
}

fn failure(error: LoadError<Failed>) -> u32 {
    error.failure().expect("expected the load's error").0
}

/// What a cache with a TTL of 150 ms and a `stale_on_error` of 200 ms must do.
#[derive(Default)]
struct Model {
    /// Each value and error has the time at which it was cached.
    values: BTreeMap<u32, (u32, Instant)>,
    errors: BTreeMap<u32, (u32, Instant)>,
    error_hits: u64,
    load_failures: u64,
}

impl Model {
    fn get(&mut self, key: u32, result: Result<u32, u32>, now: Instant) -> Result<u32, u32> {
        let younger = |map: &BTreeMap<u32, (u32, Instant)>, age| {
            map.get(&key).filter(|(_, at)| now < *at + age).map(|(number, _)| *number)
        };
        if let Some(value) = younger(&self.values, ms(150)) {
            return Ok(value);
        }

        let error = match (younger(&self.errors, ERROR_TTL), result) {
            (Some(error), _) => {
                self.error_hits += 1;
                error
            }
            (None, Err(error)) => {
                self.load_failures += 1;
                self.errors.insert(key, (error, now));
                error
            }
            (None, Ok(value)) => {
                self.insert(key, value, now);
                return Ok(value);
            }
        };
        younger(&self.values, ms(350)).ok_or(error)
    }

    fn insert(&mut self, key: u32, value: u32, now: Instant) {
        self.errors.remove(&key);
        self.values.insert(key, (value, now));
    }
}

async fn follows_the_model(rt: Sim) {
    let builder = builder().default_ttl(ms(150)).stale_on_error(ms(200)).shards(2);
    let builder = builder.tags_of(|key, _| [(key % 2).to_string()]).finish_loads_within(LONG);
    let cache = build(&rt, builder);
    let mut model = Model::default();

    for step in 0..400 {
        let key = below(&rt, 4) as u32;
        let result = if below(&rt, 3) == 0 { Ok(step) } else { Err(step) };
        let now = rt.now();
        match below(&rt, 30) {
            0..6 => assert_eq!(get(&cache, key, result).await, model.get(key, result, now)),
            6..12 => {
                let got = cache.get_or_refresh(&key, move || ready(result.map_err(Failed))).await;
                assert_eq!(got.map_err(failure), model.get(key, result, now));
            }
            12..18 => {
                let load = |_| ready(result.map(|value| [(key, value)]).map_err(Failed));
                let got = cache.get_or_load_many([&key], load).await.map_err(failure);
                assert_eq!(got, model.get(key, result, now).map(|value| vec![Some(value)]));
            }
            18 => {
                cache.insert(key, step);
                model.insert(key, step, now);
            }
            19 => {
                cache.invalidate_tag("0");
                assert!(cache.lease(&key).fill(step));
                model.values.retain(|key, _| key % 2 != 0);
                model.insert(key, step, now);
            }
            20 => {
                cache.remove(&key);
                model.values.remove(&key);
                model.errors.remove(&key);
            }
            21 => {
                if result.is_ok() {
                    cache.clear();
                } else {
                    cache.retain(|_, _| false);
                }
                model.values.clear();
                model.errors.clear();
            }
            22 => cache.run_maintenance(),
            _ => rt.sleep(ms(25 * below(&rt, 5) as u64)).await,
        }
    }

    let stats = cache.stats();
    assert_eq!((stats.error_hits, stats.load_failures), (model.error_hits, model.load_failures));
}

#[test]
fn cached_errors_match_a_model() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(100))), follows_the_model);
}

async fn many_callers_cause_one_failed_load<R: Runtime>(rt: R) {
    let cache = build(&rt, builder().error_ttl(LONG * 100));
    let origin = Origin::default();
    let callers = (0..8).map(|_| {
        let cache = Arc::clone(&cache);
        let origin = origin.clone();
        rt.spawn(async move {
            for key in 0..50 {
                assert!(
                    cache.get_or_load(&key, || ready(Err(Failed(origin.next())))).await.is_err()
                );
            }
        })
    });
    assert!(join_all(callers).await.iter().all(Result::is_ok));
    assert_eq!(origin.loads(), 50);
}

async fn a_batch_loads_only_the_keys_without_an_error<R: Runtime>(rt: R) {
    let cache = build(&rt, builder());
    let fails = |_| ready(Err::<Vec<_>, _>(Failed(1)));
    assert_eq!(cache.get_or_load_many(&[1, 2], fails).await.map_err(failure), Err(1));
    assert_eq!(get(&cache, 1, Ok(0)).await, Err(1));

    let load = |keys: Vec<u32>| {
        assert_eq!(keys, [3]);
        ready(Ok::<_, Failed>([(3, 30)]))
    };
    assert_eq!(cache.get_or_load_many(&[2, 3], load).await.map_err(failure), Err(1));
    assert_eq!((cache.get(&3), cache.stats().error_hits), (Some(30), 2));
}

async fn refreshes_are_retried_once_per_error_ttl<R: Runtime>(rt: R) {
    for builder in [
        builder().default_ttl(ms(2_000)).refresh_ahead(0.01),
        builder().default_ttl(ms(1)).stale_while_revalidate(LONG),
        builder().default_ttl(ms(1)).stale_on_error(LONG).soft_timeout(ms(5)),
        builder().default_ttl(ms(1)).stale_while_revalidate(LONG).finish_loads_within(LONG),
    ] {
        let cache = build(&rt, builder);
        cache.insert(7, 0);
        // Every fourth read finds that the error has expired.
        for _ in 0..20 {
            rt.sleep(ms(30)).await;
            assert_eq!(
                cache.get_or_refresh(&7, || ready(Err(Failed(1)))).await.map_err(failure),
                Ok(0)
            );
        }
        assert_eq!(cache.stats().load_failures, 5);
    }
}

async fn a_slow_load_is_cached_whether_or_not_a_later_error_has_expired<R: Runtime>(rt: R) {
    for has_expired in [false, true] {
        let cache = build(&rt, builder().load_patience(ms(20)));
        let (gate, slow) = held_load(&rt, &cache, || Ok::<_, Failed>(1)).await;
        assert_eq!(get(&cache, 7, Err(2)).await, Err(2));
        assert_eq!(get(&cache, 7, Err(3)).await, Err(2));
        if has_expired {
            rt.sleep(ERROR_TTL).await;
            cache.run_maintenance();
            assert_eq!(get(&cache, 7, Err(4)).await, Err(4));
        }

        gate.open();
        assert_eq!(slow.await.expect("the task should finish").ok(), Some(1));
        assert!(cache.touch_with_ttl(&7, ms(1)), "the value should be cached");
        rt.sleep(ms(2)).await;
        assert_eq!(get(&cache, 7, Ok(5)).await, Ok(5), "the error should be forgotten");
    }
}

async fn an_error_is_not_cached_if_its_key_was_removed_during_the_load<R: Runtime>(rt: R) {
    let cache = build(&rt, builder());
    let (gate, caller) = held_load(&rt, &cache, || Err(Failed(1))).await;
    cache.remove(&7);
    gate.open();
    assert!(caller.await.expect("the task should finish").is_err());
    assert_eq!(get(&cache, 7, Ok(2)).await, Ok(2));
}

async fn the_error_of_a_load_that_was_handed_over_is_cached<R: Runtime>(rt: R) {
    let cache = build(&rt, builder());
    let origin = rt.clone();
    let first = cache.get_or_refresh(&7, async move || {
        origin.sleep(ms(20)).await;
        Err(Failed(1))
    });
    let first = mtaio::time::timeout(&rt, ms(10), first);
    let second = async {
        rt.sleep(ms(1)).await;
        get(&cache, 7, Ok(2)).await
    };
    let (first, second) = futures::join!(first, second);
    assert!(first.is_err());
    assert_eq!((second, get(&cache, 7, Ok(3)).await), (Err(1), Err(1)));
}

async fn a_caller_with_another_error_type_loads_again<R: Runtime>(rt: R) {
    let cache = build(&rt, builder());
    assert_eq!(get(&cache, 7, Err(1)).await, Err(1));
    let loaded = cache.get_or_load_many(&[7], |_| ready(Err::<Vec<_>, _>("down"))).await;
    assert_eq!(loaded.expect_err("expected an error").failure(), Some(&"down"));
    assert_eq!(get(&cache, 7, Ok(2)).await, Ok(2));
    assert_eq!(cache.stats().error_hits, 0);
}

async fn a_shard_keeps_its_newest_errors<R: Runtime>(rt: R) {
    let cache = build(&rt, builder());
    for key in 0..=1_024 {
        assert_eq!(get(&cache, key, Err(key)).await, Err(key));
    }
    assert_eq!((get(&cache, 0, Ok(0)).await, get(&cache, 1, Ok(0)).await), (Ok(0), Err(1)));
}

async fn an_outage_reloads_each_stale_value_once<R: Runtime>(rt: R) {
    let builder = TtlCache::builder(3_000).shards(1).default_ttl(ms(1)).stale_on_error(LONG);
    let cache = build(&rt, builder.error_ttl(ERROR_TTL));
    cache.insert_many((0..3_000).map(|key| (key, key)));
    rt.sleep(ms(2)).await;

    let error = Arc::new(Failed(1));
    for key in (0..3_000).chain(0..3_000) {
        let got = cache.get_or_load(&key, || ready(Err(Arc::clone(&error)))).await;
        assert_eq!(got.ok(), Some(key));
    }
    assert_eq!(cache.stats().load_failures, 3_000);

    rt.sleep(ERROR_TTL).await;
    cache.run_maintenance();
    assert_eq!(Arc::strong_count(&error), 1, "maintenance should free all errors");
}

on_every_runtime!(seeds = 5; many_callers_cause_one_failed_load);

mtaio_test::in_virtual_time!(
    seeds = 3;
    a_batch_loads_only_the_keys_without_an_error,
    refreshes_are_retried_once_per_error_ttl,
    a_slow_load_is_cached_whether_or_not_a_later_error_has_expired,
    an_error_is_not_cached_if_its_key_was_removed_during_the_load,
    the_error_of_a_load_that_was_handed_over_is_cached,
    a_caller_with_another_error_type_loads_again,
    a_shard_keeps_its_newest_errors,
    an_outage_reloads_each_stale_value_once,
);

/// An error whose destructor uses the cache, and then panics.
#[derive(thiserror::Error)]
#[error("awkward")]
struct Awkward(Cache, (Held, Bomb));

impl fmt::Debug for Awkward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Awkward")
    }
}

impl Drop for Awkward {
    fn drop(&mut self) {
        assert!(!self.0.contains(&99));
    }
}

#[test]
fn errors_are_freed_outside_the_lock() {
    type Free = fn(&Cache);
    let ways: [(Duration, Free); 5] = [
        (ERROR_TTL, |cache| cache.run_maintenance()),
        (ERROR_TTL, |cache| assert_eq!(mtaio_test::block_on(get(cache, 8, Ok(1))), Ok(1))),
        (ms(0), |cache| cache.insert(7, 1)),
        (ms(0), |cache| assert!(!cache.invalidate(&7))),
        (ms(0), |cache| cache.clear()),
    ];
    for (delay, free) in ways {
        Sim::run(0, async |rt| {
            // A full cache without expiry has a fast path for insertions, and never reads the clock.
            let cache = build(&rt, TtlCache::builder(1).default_ttl(None).error_ttl(ERROR_TTL));
            cache.insert(0, 0);
            let (held, is_dropped) = Held::new();
            let error = Awkward(Arc::clone(&cache), (held, Bomb("on purpose")));
            let load = || -> Ready<Result<u32, _>> { ready(Err(error)) };
            assert!(cache.get_or_load(&7, load).await.is_err());
            cache.run_maintenance();

            rt.sleep(delay).await;
            assert!(!is_dropped());
            free(&cache);
            assert!(is_dropped());
        });
    }
}

#[test]
fn error_hits_are_exported_from_the_first_one() {
    Sim::run(0, async |rt| {
        let cache = build(&rt, builder());
        let registry = Registry::new();
        let watched = Arc::clone(&cache);
        registry.watch("it", move || watched.stats()).unwrap();

        assert_eq!(get(&cache, 7, Err(1)).await, Err(1));
        assert!(!registry.render().contains("error_hits"));
        assert_eq!(get(&cache, 7, Ok(2)).await, Err(1));
        assert!(registry.render().contains("mtaio_cache_error_hits_total{name=\"it\"} 1"));
    });
}
