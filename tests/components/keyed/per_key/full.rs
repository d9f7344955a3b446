//! What a key gets if there is no room for it. A component that holds a key's data is never shared.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use mtaio::batch::{BatchWriter, Debouncer};
use mtaio::cache::TtlCache;
use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{
    AdaptiveConcurrencySettings, ConcurrencyLimiter, RateSettings, ResourceSettings, Window,
    WindowLimiter,
};
use mtaio::monitor::PolicyCounts;
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio::{ConfigError, DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

/// Each component is a flag that says whether it is in use.
fn flags(rt: &impl Runtime, max_keys: usize) -> PerKey<u32, AtomicBool> {
    let builder = PerKey::builder(rt).max_keys(max_keys);
    builder.build_with(|flag: &AtomicBool| flag.load(SeqCst), |_, _| Ok(false.into())).unwrap()
}

fn keys<K: Clone + Ord, T>(parts: &PerKey<K, T>) -> Vec<K> {
    let mut keys: Vec<_> = parts.all_parts().iter().filter_map(|it| it.key().cloned()).collect();
    keys.sort_unstable();
    keys
}

async fn no_tenant_reads_the_cache_of_another<R: Runtime>(rt: R) {
    let caches = PerKey::<u32, TtlCache<&str, u32>>::builder(&rt)
        .max_keys(100)
        .build_with(|_| false, |rt, _| TtlCache::builder(10).build(rt))
        .unwrap();

    for tenant in 0..300 {
        let users = caches.get(&tenant).unwrap();
        assert_eq!(users.get("admin"), None, "tenant {tenant} should start with an empty cache");
        users.insert("admin", tenant);
    }
    assert_eq!(caches.len(), 100);
}

on_every_runtime!(seeds = 10; no_tenant_reads_the_cache_of_another);

async fn no_tenant_overwrites_or_evicts_the_draft_of_another<R: Runtime>(rt: R) {
    let saved = Arc::new(Mutex::new(Vec::new()));
    let store = Arc::clone(&saved);
    let drafts = PerKey::<u32, _>::builder(&rt).max_keys(2).build(move |rt, _| {
        let store = Arc::clone(&store);
        Debouncer::builder(rt, ms(100), LONG).build(async move |(_, text): (&str, u32)| {
            store.lock().unwrap().push(text);
            anyhow::Ok(())
        })
    });
    let drafts = drafts.unwrap();
    let write = |tenant| drafts.get(&tenant).map(|it| it.put("draft", tenant).unwrap());

    assert_eq!([1, 2].map(write), [Ok(()), Ok(())]);
    assert_eq!(
        write(3).unwrap_err().to_string(),
        "invalid `max_keys`: 2, expected more than the number of keys that are in use"
    );

    rt.sleep(ms(200)).await;
    assert_eq!([3, 4].map(write), [Ok(()), Ok(())]);
    rt.sleep(ms(200)).await;
    saved.lock().unwrap().sort_unstable();
    assert_eq!(*saved.lock().unwrap(), [1, 2, 3, 4]);
}

async fn the_least_recently_used_key_that_is_not_in_use_makes_room<R: Runtime>(rt: R) {
    let parts = flags(&rt, 4);
    let _held = parts.get(&1).unwrap();
    parts.get(&2).unwrap().store(true, SeqCst);
    for key in [3, 4, 3, 5] {
        rt.sleep(ms(1)).await;
        parts.get(&key).unwrap();
    }
    assert_eq!(keys(&parts), [1, 2, 3, 5]);
}

in_virtual_time!(
    seeds = 10;
    no_tenant_overwrites_or_evicts_the_draft_of_another,
    the_least_recently_used_key_that_is_not_in_use_makes_room,
);

fn is_shared<T: InUse + 'static>(
    rt: &Sim,
    make: impl Fn(&DynRuntime) -> Result<T, ConfigError> + Send + Sync + 'static,
) -> bool {
    let parts = PerKey::<u32, T>::builder(rt).max_keys(1).build(move |rt, _| make(rt)).unwrap();
    parts.get(&1).unwrap();
    parts.get(&2).unwrap().key().is_none()
}

#[test]
fn only_components_without_the_data_of_a_key_are_shared() {
    struct Custom;
    impl InUse for Custom {}

    Sim::run(0, async |rt| {
        let limiter = |rt: &DynRuntime| ConcurrencyLimiter::new(rt, 1);
        let policy = |rt: &DynRuntime| Policy::<()>::builder(rt).timeout(LONG).build();
        let writer = |rt: &DynRuntime| {
            BatchWriter::builder(rt, 10).build(async |_: Vec<u32>| anyhow::Ok(()), |_| false)
        };

        assert!(is_shared(&rt, limiter));
        assert!(is_shared(&rt, |rt| RateSettings::default().build(rt)));
        assert!(is_shared(&rt, |rt| ResourceSettings::default().build(rt)));
        assert!(is_shared(&rt, |rt| AdaptiveConcurrencySettings::default().build(rt)));
        assert!(is_shared(&rt, |rt| WindowLimiter::new(rt, Window::Fixed(LONG), 1)));
        assert!(is_shared(&rt, |rt| CircuitBreaker::builder(rt).build()));
        assert!(is_shared(&rt, writer));
        assert!(is_shared(&rt, move |rt| Ok((Arc::new(policy(rt)?), PolicyCounts::new()))));

        assert!(!is_shared(&rt, |_| Ok(Custom)));
        assert!(!is_shared(&rt, |_| Ok(Arc::new(Custom))));
        assert!(!is_shared(&rt, move |rt| Ok((limiter(rt)?, Custom))));
        assert!(!is_shared(&rt, move |rt| Ok((Custom, limiter(rt)?))));
    });
}

#[test]
fn a_search_is_bounded_and_later_ones_try_other_keys() {
    Sim::run(0, async |rt| {
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        let is_in_use = move |key: &Option<u32>| {
            count.fetch_add(1, SeqCst);
            *key != Some(7_777)
        };
        let parts = PerKey::builder(&rt).build_with(is_in_use, |_, key| Ok(key.copied())).unwrap();
        for key in 0..10_000 {
            parts.get(&key).unwrap();
        }

        let finds_room = (0..300).any(|_| {
            asked.store(0, SeqCst);
            let result = parts.get(&10_000);
            assert!(asked.load(SeqCst) < 100, "a lookup should ask only a few components");
            result.is_ok()
        });
        assert!(finds_room && !keys(&parts).contains(&7_777));
    });
}

#[test]
fn a_key_that_is_invalid_or_too_long_evicts_nothing() {
    Sim::run(0, async |rt| {
        let make = |_: &DynRuntime, key: Option<&String>| match key {
            Some(key) if key.is_empty() => Err(ConfigError::new("tenant", "", "a name")),
            _ => Ok(()),
        };
        let parts = PerKey::builder(&rt).max_keys(1).build_with(|(): &()| false, make).unwrap();
        let longest = "x".repeat(1_024);
        parts.get(&longest).unwrap();

        assert_eq!(parts.get("").unwrap_err().field(), "tenant");
        assert_eq!(parts.get(&"x".repeat(1_100)).unwrap_err().field(), "key");
        assert_eq!(keys(&parts), [longest]);
    });
}

/// The component is used right after it has said that it isn't, as another thread might do.
#[test]
fn a_key_that_is_used_during_the_search_stays() {
    type Flags = PerKey<u32, (Option<u32>, AtomicBool)>;
    let uses: [fn(&Flags); 2] = [
        |parts| parts.get(&1).unwrap().1.store(true, SeqCst),
        |parts| parts.all_parts().iter().for_each(|part| part.1.store(true, SeqCst)),
    ];

    for use_it in uses {
        Sim::run(0, async |rt| {
            let this = Arc::new(OnceLock::<Flags>::new());
            let weak = Arc::downgrade(&this);
            let is_in_use = move |(key, flag): &(Option<u32>, AtomicBool)| {
                let was_in_use = flag.load(SeqCst);
                if let (Some(1), Some(parts)) = (key, weak.upgrade().unwrap().get()) {
                    use_it(parts);
                }
                was_in_use
            };
            let builder = PerKey::builder(&rt).max_keys(1);
            let parts = builder.build_with(is_in_use, |_, key| Ok((key.copied(), false.into())));
            let parts = parts.unwrap();
            parts.get(&1).unwrap();

            let parts = this.get_or_init(|| parts);
            assert_eq!(parts.get(&2).unwrap_err().field(), "max_keys");
            assert_eq!(keys(parts), [1]);
        });
    }
}

#[test]
fn threads_that_evict_concurrently_each_get_their_own_key() {
    Sim::run(0, async |rt| {
        let parts = flags(&rt, 32);
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for key in 0..2_000 {
                        // A paused thread can find that the others have evicted all that it saw.
                        if let Ok(part) = parts.get(&key) {
                            assert_eq!(part.key(), Some(&key));
                        }
                        assert!(parts.len() <= 32);
                    }
                });
            }
        });
        assert_eq!(keys(&parts).len(), parts.len());
    });
}
