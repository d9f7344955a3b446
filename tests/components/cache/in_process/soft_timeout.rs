//! The soft timeout: callers get the expired value when a reload is slow, and the reload continues.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{LoadError, TtlCache};
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Gate, LONG, eventually, ms, on_every_runtime};

use crate::cache::in_process::loading::Cache;

/// A cache with an expired value 1 of key 7. Its callers wait for 20 ms.
async fn cache<R: Runtime>(rt: &R) -> Cache {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(Duration::from_secs(1_000))
        .stale_on_error(Duration::from_secs(1_000))
        .soft_timeout(ms(20))
        .build(rt);
    let cache = Arc::new(cache.expect("valid settings"));
    cache.insert_with_ttl(7, 1, ms(1));
    rt.sleep(ms(2)).await;
    cache
}

async fn a_slow_reload_goes_on<R: Runtime>(rt: R) {
    let (cache, gate) = (cache(&rt).await, Gate::default());
    let load = |value: u32| {
        let gate = gate.clone();
        move || async move {
            gate.passed().await;
            Ok::<_, &str>(value)
        }
    };
    let begun = rt.now();
    let old = cache.get_maybe_stale(&7, load(2)).await.expect("expected the stale value");
    assert!(old.is_stale() && old.value == 1 && old.expired >= Some(ms(1)), "{old:?}");
    assert!(rt.now() - begun >= ms(20));
    // Later callers don't wait, and don't load.
    rt.sleep(ms(20)).await;
    for _ in 0..3 {
        assert_eq!(cache.get_or_refresh(&7, load(3)).await.expect("expected the stale value"), 1);
    }
    assert_eq!((cache.stats().stale, cache.stats().loads), (4, 0));
    gate.open();
    eventually(&rt, "it is loaded", || cache.stats().loads == 1).await;
    let new = cache.get_maybe_stale(&7, load(4)).await.expect("`get_maybe_stale` should succeed");
    assert_eq!((new.value, new.expired, cache.stats().stale), (2, None, 4));
}

async fn callers_wait_for_a_quick_reload<R: Runtime>(rt: R) {
    let cache = cache(&rt).await;
    let new = cache
        .get_maybe_stale(&7, async || Ok::<_, &str>(2))
        .await
        .expect("the load should succeed");
    assert_eq!((new.value, new.is_stale(), cache.stats().stale), (2, false, 0));
    // Without an expired value, callers wait for the load, however long it takes.
    let slow = rt.clone();
    let load = move || async move {
        slow.sleep(ms(50)).await;
        Ok::<_, &str>(8)
    };
    assert_eq!(cache.get_or_refresh(&8, load).await.expect("the load should succeed"), 8);
}

async fn a_failed_reload_is_not_a_slow_one<R: Runtime>(rt: R) {
    let cache = cache(&rt).await;
    for stale in 1..=2 {
        let old = cache.get_maybe_stale(&7, async || Err::<u32, _>("down")).await;
        assert_eq!(old.expect("expected the stale value").value, 1);
        assert_eq!((cache.stats().stale, cache.stats().load_failures), (stale, stale));
    }
}

async fn a_removed_value_is_not_returned<R: Runtime>(rt: R) {
    let (cache, begun, gate) = (cache(&rt).await, Gate::default(), Gate::default());
    let caller = rt.spawn({
        let (cache, begun, gate) = (Arc::clone(&cache), begun.clone(), gate.clone());
        async move {
            let load = move || async move {
                begun.open();
                gate.passed().await;
                Ok::<_, &str>(2)
            };
            cache.get_or_refresh(&7, load).await
        }
    });
    begun.passed().await;
    cache.invalidate(&7);
    rt.sleep(ms(30)).await;
    gate.open();
    let value = caller.await.expect("the task should finish").expect("the load should succeed");
    // On a busy machine the 20 ms may have passed before the removal.
    assert!(value == 2 || cache.stats().stale == 1);
    assert_eq!(cache.get(&7), None, "a load should not restore a removed value");
}

async fn a_deadline_ends_the_wait_and_not_the_reload<R: Runtime>(rt: R) {
    let cache = cache(&rt).await;
    let slow = rt.clone();
    let load = move || async move {
        slow.sleep(ms(60)).await;
        Ok::<_, &str>(2)
    };
    let deadline = Ambient::current().with_deadline(rt.now() + ms(5));
    let old =
        deadline.attach(cache.get_maybe_stale(&7, load)).await.expect("expected the stale value");
    assert_eq!(old.value, 1);
    eventually(&rt, "it is loaded", || cache.get(&7) == Some(2)).await;

    // Without a stale value, the caller times out.
    let never = std::future::pending::<Result<u32, &str>>;
    let deadline = Ambient::current().with_deadline(rt.now() + ms(5));
    let late = deadline.attach(cache.get_maybe_stale(&8, never)).await;
    assert_matches!(late, Err(LoadError::Elapsed(elapsed)) if elapsed.is_inherited());
}

async fn a_stale_value_is_counted_even_without_waiters<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(ms(1))
        .stale_while_revalidate(LONG * 9)
        .build(&rt);
    let cache = Arc::new(cache.expect("valid settings"));
    cache.insert(7, 1);
    rt.sleep(ms(2)).await;
    let old = cache.get_maybe_stale(&7, async || Ok::<_, &str>(2)).await;
    assert!(old.expect("expected the stale value").is_stale());
    assert_eq!((cache.stats().stale, cache.stats().misses), (1, 1));
    eventually(&rt, "it is loaded", || cache.stats().loads == 1).await;
}

on_every_runtime!(
    seeds = 10;
    only_the_caller_that_loads_waits_for_a_hung_origin,
    a_removed_value_is_not_returned,
    a_stale_value_is_counted_even_without_waiters,
);

mtaio_test::in_virtual_time!(
    seeds = 10;
    a_deadline_ends_the_wait_and_not_the_reload,
    a_slow_reload_goes_on,
    callers_wait_for_a_quick_reload,
    a_failed_reload_is_not_a_slow_one,
);

/// The timeout counts from the start of the reload, so only the first caller waits.
#[test]
fn later_callers_get_the_old_value_immediately() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let cache = cache(&rt).await;
        let begun = rt.now();
        for _ in 0..3 {
            let slow = rt.clone();
            let load = move || async move {
                slow.sleep(ms(3_000)).await;
                Ok::<_, &str>(2)
            };
            let old = cache.get_maybe_stale(&7, load).await.expect("expected the stale value");
            assert_eq!((old.value, rt.now() - begun), (1, ms(20)));
        }
        rt.sleep(ms(3_000)).await;
        assert_eq!((cache.get(&7), cache.stats().loads), (Some(2), 1));
    });
}

/// The caller that started it is gone, and the second one didn't start it.
#[test]
fn a_continued_reload_goes_on() {
    Sim::run(0, |rt| async move {
        let cache = cache(&rt).await;
        let get = async |value| {
            let slow = rt.clone();
            let load = move || async move {
                slow.sleep(ms(100)).await;
                Ok::<_, &str>(value)
            };
            cache.get_maybe_stale(&7, load).await.map(|found| found.value)
        };
        let second = async {
            rt.sleep(ms(5)).await;
            get(3).await
        };
        let first = async {
            // Dropped after 10 ms.
            let (get, sleep) = (std::pin::pin!(get(2)), std::pin::pin!(rt.sleep(ms(10))));
            futures::future::select(get, sleep).await;
        };
        assert_eq!(futures::join!(first, second).1.ok(), Some(1), "expected the stale value");
        rt.sleep(ms(100)).await;
        assert_eq!((cache.get(&7), cache.stats().loads), (Some(2), 1));
    });
}

async fn only_the_caller_that_loads_waits_for_a_hung_origin<R: Runtime>(rt: R) {
    let cache = cache(&rt).await;
    let gate = Gate::default();
    let hung = async || {
        gate.passed().await;
        Ok::<_, &str>(2)
    };
    let waiters = async {
        let one = cache.get_or_load(&7, async || Ok::<_, &str>(3));
        let many = cache.get_or_load_many(&[7], async |_| Ok::<_, &str>([(7, 4)]));
        let served = mtaio::time::timeout(&rt, LONG, async { futures::join!(one, many) }).await;
        gate.open();
        served.expect("the waiters should get the stale value")
    };

    let (loaded, (one, many)) = futures::join!(cache.get_or_load(&7, hung), waiters);
    assert_eq!((loaded.ok(), one.ok(), many.ok()), (Some(2), Some(1), Some(vec![Some(1)])));
    assert_eq!((cache.get(&7), cache.stats().stale, cache.stats().loads), (Some(2), 2, 1));
}

#[test]
fn a_waiter_counts_from_the_start_of_the_load_and_replaces_one_that_hangs() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let cache = cache(&rt).await;
        let hung = cache.get_or_load(&7, std::future::pending::<Result<u32, &str>>);
        let get = async |after| {
            rt.sleep(after).await;
            let begun = rt.now();
            (cache.get_or_load(&7, async || Ok::<_, &str>(2)).await.ok(), rt.now() - begun)
        };
        let waiters = async {
            assert_eq!(get(ms(5)).await, (Some(1), ms(15)));
            assert_eq!(get(ms(5)).await, (Some(1), Duration::ZERO));
            // This is longer than `load_patience`.
            assert_eq!(get(Duration::from_secs(100)).await, (Some(2), Duration::ZERO));
        };
        futures::future::select(std::pin::pin!(hung), std::pin::pin!(waiters)).await;
    });
}

#[test]
fn a_waiter_keeps_waiting_if_the_stale_value_is_removed() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        for is_batch in [false, true] {
            let cache = cache(&rt).await;
            let slow = async || {
                rt.sleep(ms(10)).await;
                cache.invalidate(&7);
                rt.sleep(ms(100)).await;
                Ok::<_, &str>(2)
            };
            let waiter = async {
                rt.sleep(ms(1)).await;
                if is_batch {
                    cache.get_or_load_many(&[7], async |_| Ok::<_, &str>([(7, 3)])).await.ok()?[0]
                } else {
                    cache.get_or_load(&7, async || Ok::<_, &str>(3)).await.ok()
                }
            };
            let (_, waited) = futures::join!(cache.get_or_load(&7, slow), waiter);
            assert_matches!(waited, Some(2 | 3));
        }
    });
}
