//! Loads: one for each key, even when callers are dropped; shared errors; stale values; and changes during
//! a load.

use std::assert_matches;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio::cache::{LoadError, TtlCache, cached};
use mtaio::error::AsError;
use mtaio::{Ambient, Instant, Retryable, Runtime, RuntimeExt, Task};
use mtaio_test::{Gate, eventually, ms, on_every_runtime};

pub type Cache = Arc<TtlCache<u32, u32>>;

/// A loader's error, with a number that identifies the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("load {0} failed")]
pub struct Failed(pub u32);

fn cache<R: Runtime>(rt: &R) -> Cache {
    Arc::new(TtlCache::builder(100).build(rt).expect("valid capacity"))
}

/// Counts the loads. Each load returns its number.
#[derive(Clone, Default)]
pub struct Origin(Arc<AtomicUsize>);

impl Origin {
    pub fn loads(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    pub fn next(&self) -> u32 {
        u32::try_from(self.0.fetch_add(1, Ordering::SeqCst) + 1).expect("the number should fit")
    }
}

/// Starts a load of key 7, which returns the result of `end` when the gate is opened.
pub async fn held_load<R: Runtime, E: AsError<Via> + Send + Sync + 'static, Via: 'static>(
    rt: &R,
    cache: &Cache,
    end: impl FnOnce() -> Result<u32, E> + Send + 'static,
) -> (Gate, Task<Result<u32, LoadError<E>>>) {
    let (gate, begun) = (Gate::default(), Gate::default());
    let caller = rt.spawn({
        let (cache, gate, begun) = (Arc::clone(cache), gate.clone(), begun.clone());
        async move {
            let load = || async {
                begun.open();
                gate.passed().await;
                end()
            };
            cache.get_or_load(&7, load).await
        }
    });
    begun.passed().await;
    (gate, caller)
}

async fn many_callers_load_once<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let callers: Vec<_> = (0..100)
        .map(|_| {
            let (rt, cache, origin) = (rt.clone(), Arc::clone(&cache), origin.clone());
            rt.clone().spawn(async move {
                let load = || async {
                    rt.sleep(ms(5)).await;
                    Ok::<_, Infallible>(origin.next())
                };
                cache.get_or_load(&7, load).await.expect("the load should succeed")
            })
        })
        .collect();
    for caller in callers {
        assert_eq!(caller.await.expect("the task should finish"), 1);
    }
    let stats = cache.stats();
    assert_eq!((origin.loads(), stats.loads, stats.load_failures), (1, 1, 0));
    assert_eq!((stats.gets(), stats.len), (100, 1));
}

async fn an_error_is_shared_and_not_cached<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let (gate, begun) = (Gate::default(), Gate::default());
    let callers: Vec<_> = (0..3)
        .map(|_| {
            let (cache, origin) = (Arc::clone(&cache), origin.clone());
            let (gate, begun) = (gate.clone(), begun.clone());
            rt.spawn(async move {
                let load = || async {
                    begun.open();
                    gate.passed().await;
                    Err::<u32, _>(Failed(origin.next()))
                };
                cache.get_or_load(&7, load).await.expect_err("the call should fail")
            })
        })
        .collect();
    begun.passed().await;
    eventually(&rt, "all ask", || cache.stats().misses == 3).await;
    // A caller on another thread may still be between the miss and the wait.
    rt.sleep(ms(20)).await;
    gate.open();
    for caller in callers {
        assert_eq!(caller.await.expect("the task should finish").failure(), Some(&Failed(1)));
    }
    assert_eq!(cache.stats().load_failures, 1);
    let again = cache.get_or_load(&7, || async { Ok::<_, Failed>(origin.next()) }).await;
    assert_eq!(again.expect("the load should succeed"), 2);
}

async fn a_waiter_with_another_error_type_loads_again<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let (gate, first) = held_load(&rt, &cache, || Err("words")).await;
    let second = rt.spawn({
        let cache = Arc::clone(&cache);
        async move {
            cache
                .get_or_load(&7, || async { Ok::<_, Failed>(5) })
                .await
                .expect("the load should succeed")
        }
    });
    eventually(&rt, "both ask", || cache.stats().misses == 2).await;
    gate.open();
    match first.await.expect("the task should finish") {
        Err(error) => assert_eq!(error.failure(), Some(&"words")),
        // The other load was faster.
        Ok(value) => assert_eq!(value, 5),
    }
    assert_eq!(second.await.expect("the task should finish"), 5);
}

async fn a_panic_reaches_only_its_caller_and_another_caller_loads<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let (gate, panics) = held_load::<_, Infallible, _>(&rt, &cache, || panic!("on purpose")).await;
    let waits = rt.spawn({
        let cache = Arc::clone(&cache);
        async move {
            cache
                .get_or_load(&7, || async { Ok::<_, Failed>(5) })
                .await
                .expect("the load should succeed")
        }
    });
    eventually(&rt, "both ask", || cache.stats().misses == 2).await;
    gate.open();
    assert!(panics.await.expect_err("expected a panic").is_panicked());
    assert_eq!(waits.await.expect("the task should finish"), 5);
    assert_eq!((cache.stats().loads, cache.stats().load_failures), (1, 1));
}

async fn a_change_overtakes_a_load<R: Runtime>(rt: R) {
    let changes: [fn(&Cache); 4] = [
        |cache| assert_eq!(cache.remove(&7), None),
        |cache| assert!(!cache.invalidate(&7)),
        |cache| cache.clear(),
        |cache| cache.insert(7, 70),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let cache = cache(&rt);
        let (gate, loads) = held_load(&rt, &cache, || Ok::<_, Infallible>(1)).await;
        change(&cache);
        let after = rt.spawn({
            let cache = Arc::clone(&cache);
            async move { cache.get_or_load(&7, || async { Ok::<_, Infallible>(2) }).await }
        });
        // Callers after the change don't get the value of the earlier load.
        let expected = if number == 3 { 70 } else { 2 };
        assert_eq!(
            after.await.expect("the task should finish").expect("the load should succeed"),
            expected
        );
        gate.open();
        assert_eq!(
            loads.await.expect("the task should finish").expect("the load should succeed"),
            1
        );
        assert_eq!(cache.get(&7), Some(expected));
    }
}

async fn a_change_in_place_overtakes_a_refresh<R: Runtime>(rt: R) {
    let changes: [fn(&Cache); 2] = [
        |cache| assert_eq!(cache.update(&7, |value| std::mem::replace(value, 70)), Some(1)),
        |cache| cache.retain(|key, _| *key != 7),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let cache = TtlCache::<u32, u32>::builder(100)
            .default_ttl(Duration::from_secs(100))
            .refresh_ahead(0.000_01)
            .build(&rt)
            .expect("valid settings");
        let cache = Arc::new(cache);
        cache.insert(7, 1);
        rt.sleep(ms(2)).await;
        let (gate, begun) = (Gate::default(), Gate::default());
        let load = {
            let (gate, begun) = (gate.clone(), begun.clone());
            move || async move {
                begun.open();
                gate.passed().await;
                Ok::<_, Infallible>(1)
            }
        };
        assert_eq!(cache.get_or_refresh(&7, load).await.expect("the load should succeed"), 1);
        begun.passed().await;
        change(&cache);
        gate.open();
        eventually(&rt, "it is loaded", || cache.stats().loads == 1).await;
        assert_eq!(cache.get(&7), if number == 0 { Some(70) } else { None });
    }
}

async fn a_waiter_times_out_at_its_deadline<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let begun = Gate::default();
    let stuck = rt.spawn({
        let (cache, begun) = (Arc::clone(&cache), begun.clone());
        async move {
            let load = || async {
                begun.open();
                pending::<Result<u32, Infallible>>().await
            };
            let _ = cache.get_or_load(&7, load).await;
        }
    });
    begun.passed().await;
    let deadline = rt.now() + ms(10);
    let waits = cache.get_or_load(&7, pending::<Result<u32, Infallible>>);
    let answer = Ambient::current().with_deadline(deadline).attach(waits).await;
    let error = answer.expect_err("the call should fail");
    assert_matches!(error, LoadError::Elapsed(_));
    assert!(rt.now() >= deadline);
    // The caller's own deadline has passed, so a retry makes no sense.
    assert_matches!(&error, LoadError::Elapsed(elapsed) if elapsed.is_inherited());
    assert!(!error.is_retryable());
    // The next caller starts its own load.
    drop(stuck);
    let value = cache.get_or_load(&7, || async { Ok::<_, Infallible>(3) }).await;
    assert_eq!(value.expect("the load should succeed"), 3);
}

async fn a_value_is_refreshed_before_it_expires<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(Duration::from_secs(100))
        .refresh_ahead(0.000_2)
        .build(&rt)
        .expect("valid settings");
    let (cache, origin) = (Arc::new(cache), Origin::default());
    let load = |origin: &Origin| {
        let origin = origin.clone();
        move || async move { Ok::<_, Infallible>(origin.next()) }
    };
    assert_eq!(cache.get_or_refresh(&7, load(&origin)).await.expect("the load should succeed"), 1);
    assert_eq!(origin.loads(), 1);
    rt.sleep(ms(20)).await;
    // The stale value is returned immediately.
    assert_eq!(cache.get_or_refresh(&7, load(&origin)).await.expect("the load should succeed"), 1);
    eventually(&rt, "it is loaded anew", || cache.get(&7) == Some(2)).await;
    assert_eq!((origin.loads(), cache.stats().misses), (2, 1));
}

async fn a_stale_value_is_returned_while_it_is_reloaded<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(ms(10))
        .stale_while_revalidate(Duration::from_secs(50))
        .build(&rt)
        .expect("valid settings");
    let cache = Arc::new(cache);
    cache.insert(7, 1);
    rt.sleep(ms(10)).await;
    assert_eq!((cache.get(&7), cache.contains(&7)), (None, false));
    let (gate, origin) = (Gate::default(), Origin::default());
    for _ in 0..5 {
        let (gate, origin) = (gate.clone(), origin.clone());
        let load = move || async move {
            gate.passed().await;
            Ok::<_, Infallible>(origin.next() + 1)
        };
        assert_eq!(cache.get_or_refresh(&7, load).await.expect("the load should succeed"), 1);
    }
    gate.open();
    eventually(&rt, "it is loaded anew", || cache.stats().loads == 1).await;
    assert_eq!(origin.loads(), 1);
    assert_eq!(cache.stats().expirations, 1);
}

async fn a_stale_value_is_returned_on_error<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(ms(10))
        .stale_on_error(Duration::from_secs(50))
        .build(&rt)
        .expect("valid settings");
    cache.insert(7, 1);
    rt.sleep(ms(10)).await;
    let fails = || async { Err::<u32, _>("down") };
    assert_eq!(cache.get_or_load(&7, fails).await.expect("expected the stale value"), 1);
    assert_eq!(
        cache.get_or_load(&8, fails).await.expect_err("the call should fail").failure(),
        Some(&"down")
    );
    let value = cache.get_or_load(&7, || async { Ok::<_, &str>(2) }).await;
    assert_eq!((value.expect("the load should succeed"), cache.get(&7)), (2, Some(2)));
}

async fn absence_has_a_time_of_its_own<R: Runtime>(rt: R) {
    let planes = TtlCache::<u32, Option<u32>>::builder(100)
        .ttl_of(|_, plane| plane.is_none().then_some(ms(10)))
        .build(&rt)
        .expect("valid settings");
    let unknown = || async { Ok::<_, Infallible>(None) };
    assert_eq!(planes.get_or_load(&7, unknown).await.expect("the load should succeed"), None);
    assert_eq!(planes.get(&7), Some(None));
    planes.insert(8, Some(1));
    rt.sleep(ms(10)).await;
    assert_eq!((planes.get(&7), planes.get(&8)), (None, Some(Some(1))));
}

async fn a_cached_function_is_called_once_per_argument<R: Runtime>(rt: R) {
    let (lengths, origin) =
        (Arc::new(TtlCache::builder(100).build(&rt).expect("valid settings")), Origin::default());
    let calls = origin.clone();
    let length = cached(
        &lengths,
        |word: &String| word.clone(),
        async move |word: String| {
            calls.next();
            Ok::<_, Infallible>(word.len())
        },
    );
    for word in ["one", "three", "one"] {
        let length = length.clone().call(word.to_owned()).await;
        assert_eq!(length.expect("the load should succeed"), word.len());
    }
    assert_eq!((origin.loads(), length.cache().len()), (2, 2));
}

async fn a_loader_may_use_the_cache<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let load = || async {
        cache.insert(8, 80);
        let eight = cache.get_or_load(&8, || async { Ok::<_, Infallible>(0) }).await;
        Ok::<_, Infallible>(eight.expect("the load should succeed") + 1)
    };
    assert_eq!(cache.get_or_load(&7, load).await.expect("the load should succeed"), 81);
}

async fn maintenance_frees_expired_entries<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(2_000)
        .default_ttl(ms(500))
        .build(&rt)
        .expect("valid settings");
    let cache = Arc::new(cache);
    cache.insert_many((0..1_000).map(|key| (key, key)));
    let held = cache.len();
    assert!(held > 800);
    let task = cache.maintain_every(ms(5)).expect("valid period");
    eventually(&rt, "all are freed", || cache.is_empty()).await;
    assert_eq!(cache.stats().expirations + cache.stats().evictions, 1_000);
    drop(cache);
    task.await.expect("the task should end with the cache");
    assert!(rt.now() < Instant::MAX);
}

on_every_runtime!(
    seeds = 20;
    many_callers_load_once,
    a_waiter_with_another_error_type_loads_again,
    a_panic_reaches_only_its_caller_and_another_caller_loads,
    a_change_overtakes_a_load,
    a_change_in_place_overtakes_a_refresh,
    a_waiter_times_out_at_its_deadline,
    a_value_is_refreshed_before_it_expires,
    a_cached_function_is_called_once_per_argument,
    a_loader_may_use_the_cache,
);

mtaio_test::in_virtual_time!(
    seeds = 20;
    absence_has_a_time_of_its_own,
    an_error_is_shared_and_not_cached,
    a_stale_value_is_returned_while_it_is_reloaded,
    a_stale_value_is_returned_on_error,
    maintenance_frees_expired_entries,
);
