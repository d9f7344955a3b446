//! Changing settings while a cache is in use.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mtaio::cache::{Eviction, RemovalCause, TtlCache};
use mtaio::settings::CacheSettings;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Gate, WORKER, done_or_dropped, on_every_runtime, survives};

use crate::cache::in_process::below;

const HOUR: Duration = Duration::from_hours(1);

/// Settings under which nothing expires during the test.
fn any_settings<R: Runtime>(rt: &R) -> CacheSettings {
    let any_time = || (below(rt, 2) == 0).then_some(HOUR);
    let stale_on_error = any_time();
    CacheSettings {
        capacity: 1 + below(rt, 100) as u64,
        default_ttl: any_time(),
        time_to_idle: any_time(),
        ttl_jitter: [0.0, 0.5][below(rt, 2)],
        refresh_ahead: any_time().map(|_| 0.9),
        stale_while_revalidate: any_time(),
        stale_on_error,
        soft_timeout: stale_on_error.and(any_time()),
    }
}

/// Only entries that no longer fit are evicted, and each caller gets its value.
async fn nothing_is_lost_when_settings_change<R: Runtime>(rt: R) {
    let causes = Arc::new(Mutex::new(BTreeSet::new()));
    let told = Arc::clone(&causes);
    let builder = any_settings(&rt).builder::<u64, u64>().on_removed(move |_, _, cause| {
        told.lock().unwrap_or_else(PoisonError::into_inner).insert(format!("{cause:?}"));
    });
    let cache = Arc::new(builder.build(&rt).expect("valid settings"));
    let gate = Gate::default();
    let callers: Vec<_> = (0..4)
        .map(|caller| {
            let (cache, gate) = (Arc::clone(&cache), gate.clone());
            rt.spawn_named(if caller < 2 { WORKER } else { "other" }, async move {
                let load = async || {
                    gate.passed().await;
                    Ok::<_, Infallible>(7)
                };
                assert_eq!(cache.get_or_load(&(1_000_000 + caller % 2), load).await.ok(), Some(7));
            })
        })
        .collect();
    let keys = || cache.iter().map(|(key, _)| key).collect::<BTreeSet<u64>>();
    let mut next = 0;
    for _ in 0..6 {
        for _ in 0..below(&rt, 40) {
            cache.insert(next, next);
            next += 1;
        }
        let (before, capacity) = (keys(), cache.capacity());
        if below(&rt, 6) == 0 {
            let wrong = [
                CacheSettings { capacity: 0, ..any_settings(&rt) },
                CacheSettings { default_ttl: Some(Duration::ZERO), ..any_settings(&rt) },
            ];
            assert!(wrong.iter().all(|wrong| cache.apply(wrong).is_err()));
            assert_eq!((keys(), cache.capacity()), (before, capacity));
            continue;
        }
        let settings = any_settings(&rt);
        cache.apply(&settings).expect("valid settings");
        let (after, fit) = (keys(), before.len().min(settings.capacity as usize));
        assert!(
            after.len() == fit && after.is_subset(&before),
            "{settings:?}: {before:?} {after:?}"
        );
        assert!(after.iter().all(|key| cache.get(key) == Some(*key)));
        rt.yield_now().await;
    }
    gate.open();
    for caller in callers {
        done_or_dropped(caller.await);
    }
    let causes = causes.lock().unwrap_or_else(PoisonError::into_inner);
    assert!(causes.iter().all(|cause| *cause == format!("{:?}", RemovalCause::Capacity)));
}

#[test]
fn nothing_is_lost_wherever_callers_are_dropped() {
    survives(nothing_is_lost_when_settings_change);
}

on_every_runtime!(seeds = 20; nothing_is_lost_when_settings_change);

#[test]
fn new_times_apply_from_now_on() {
    Sim::run(0, |rt| async move {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let settings = CacheSettings {
            default_ttl: seconds(100),
            ttl_jitter: 0.0,
            ..CacheSettings::default()
        };
        let cache = settings.builder::<&str, u32>().build(&rt).unwrap();
        let apply = |settings: CacheSettings| cache.apply(&settings).unwrap();
        let sleep = async |seconds| rt.sleep(Duration::from_secs(seconds)).await;

        cache.insert("old", 1);
        apply(CacheSettings { default_ttl: seconds(10), ..settings.clone() });
        cache.insert("new", 2);
        sleep(10).await;
        assert_eq!((cache.get("old"), cache.get("new")), (Some(1), None));

        apply(CacheSettings { time_to_idle: seconds(5), ..settings.clone() });
        for _ in 0..3 {
            sleep(4).await;
            assert_eq!(cache.get("old"), Some(1));
        }
        cache.insert("idle", 3);
        sleep(5).await;
        cache.insert("used", 4);
        apply(settings.clone());
        sleep(20).await;
        assert_eq!((cache.get("old"), cache.get("idle"), cache.get("used")), (None, None, Some(4)));

        // An expired value may be returned as soon as the settings allow it.
        cache.insert_with_ttl("late", 5, Duration::from_secs(1));
        apply(CacheSettings { stale_on_error: seconds(60), ..settings.clone() });
        sleep(2).await;
        let load = || async { Err::<u32, _>("down") };
        assert_eq!(cache.get_or_load(&"late", load).await.ok(), Some(5));
        apply(settings);
        assert!(cache.get_or_load(&"late", load).await.is_err());

        // Entries without an expiry time get one.
        let eternal = CacheSettings { default_ttl: None, ..CacheSettings::default() };
        let cache = TtlCache::<u32, u32>::builder(10).default_ttl(None).build(&rt);
        let cache = cache.unwrap();
        cache.insert(1, 1);
        cache.apply(&CacheSettings { time_to_idle: seconds(5), ..eternal }).unwrap();
        sleep(4).await;
        assert_eq!(cache.get(&1), Some(1));
        sleep(5).await;
        assert_eq!(cache.get(&1), None);
    });
}

/// A service may apply the same file repeatedly.
#[test]
fn an_unchanged_time_to_idle_keeps_running() {
    Sim::run(0, |rt| async move {
        let idle = Some(Duration::from_secs(5));
        let settings = CacheSettings { time_to_idle: idle, ..CacheSettings::default() };
        let cache = settings.builder::<u32, u32>().build(&rt).unwrap();
        cache.insert(1, 1);
        for _ in 0..2 {
            rt.sleep(Duration::from_secs(3)).await;
            cache.apply(&settings).unwrap();
        }
        assert_eq!(cache.get(&1), None);
    });
}

#[test]
fn only_the_entry_that_became_too_heavy_is_evicted() {
    Sim::run(0, |rt| async move {
        for eviction in [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo] {
            let settings = CacheSettings { capacity: 100, ..CacheSettings::default() };
            let builder = settings.builder::<u32, u32>().weigher(|_, weight| *weight);
            let cache = builder.eviction(eviction).build(&rt).unwrap();
            cache.insert_many((1..=10).map(|key| (key, 1)));
            cache.insert(0, 60);
            cache.apply(&CacheSettings { capacity: 50, ..settings }).unwrap();
            assert_eq!((cache.len(), cache.get(&0)), (10, None), "{eviction:?}");
        }
    });
}

/// So a settings file is rejected as a whole, before any of it is applied.
#[test]
fn a_capacity_below_the_number_of_shards_is_possible() {
    Sim::run(0, |rt| async move {
        let cache = TtlCache::<u32, u32>::new(&rt, 10_000).unwrap();
        cache.insert_many((0..10_000).map(|key| (key, key)));
        cache.apply(&CacheSettings { capacity: 10, ..CacheSettings::default() }).unwrap();
        assert_eq!((cache.len(), cache.capacity()), (16, 16));
        cache.insert(7, 70);
        assert_eq!((cache.get(&7), cache.len()), (Some(70), 16));
    });
}
