use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt;
use mtaio::queue::Latch;
use mtaio::{RuntimeExt, TtlCache};
use mtaio_threads::{Counter, MS, NEVER, Rt, check, on_threads, race, switch};

type Cache = TtlCache<u32, u32>;

fn cache(rt: &Rt) -> Cache {
    TtlCache::builder(8).build(rt).unwrap()
}

/// A load during which other threads may run.
async fn load<T>(value: T) -> Result<T, ()> {
    switch();
    Ok(value)
}

#[test]
fn concurrent_misses_share_one_load() {
    check(async |rt| {
        let cache = cache(&rt);
        let loads = Counter::default();

        let values = on_threads([(); 3], async |()| {
            cache.get_or_load(&1, || load(loads.increment())).await.unwrap()
        });
        assert_eq!(values, [1; 3]);
        Ok(())
    });
}

#[test]
fn a_waiter_takes_over_from_a_cancelled_load() {
    check(async |rt| {
        let cache = cache(&rt);
        let cancel =
            async |()| drop(cache.get_or_load(&1, pending::<Result<u32, ()>>).now_or_never());

        let (_, value) =
            race!(on_threads([(); 2], cancel), cache.get_or_load(&1, || load(7)).await);
        assert_eq!(value.unwrap(), 7);
        Ok(())
    });
}

#[test]
fn a_load_that_is_dropped_under_a_shard_lock_blocks_nobody() {
    check(async |rt| {
        let cache = cache(&rt);
        cache.insert(0, 0);
        let mut hung = Box::pin(cache.get_or_load(&1, pending::<Result<u32, ()>>));
        assert!(hung.as_mut().now_or_never().is_none());

        let (_, _, value) = race!(
            cache.with(&0, |_| drop(hung)),
            cache.stats(),
            cache.get_or_load(&1, || load(7)).await
        );
        assert_eq!((value.unwrap(), cache.get(&1)), (7, Some(7)));
        Ok(())
    });
}

/// Drops loads of key 1 for 4 s. Returns a caller that is running the next load, which hangs.
async fn keep_dropping_loads(rt: &Rt, cache: &Cache) -> impl Send {
    let call = || Box::pin(cache.get_or_load(&1, pending::<Result<u32, ()>>));
    let mut loading = call();
    for _ in 0..5 {
        let mut waiting = call();
        assert!(loading.as_mut().now_or_never().is_none());
        assert!(waiting.as_mut().now_or_never().is_none());
        rt.sleep(2_000 * MS).await;
        loading = waiting;
    }

    assert!(loading.as_mut().now_or_never().is_none());
    loading
}

#[test]
fn concurrent_callers_of_a_collapsed_key_share_one_extra_load() {
    check(async |rt| {
        let cache = cache(&rt);
        let loads = Counter::default();
        let _hung = keep_dropping_loads(&rt, &cache).await;

        let values = on_threads([(); 2], async |()| {
            cache.get_or_load(&1, || load(loads.increment())).await.unwrap()
        });
        assert_eq!(values, [1; 2]);
        Ok(())
    });
}

#[test]
fn a_waiter_takes_over_while_an_extra_load_is_cancelled() {
    check(async |rt| {
        let cache = cache(&rt);
        let hung = keep_dropping_loads(&rt, &cache).await;

        let (_, _, value) = race!(
            drop(hung),
            cache.get_or_load(&1, pending::<Result<u32, ()>>).now_or_never(),
            cache.get_or_load(&1, || load(7)).await
        );
        assert_eq!(value.unwrap(), 7);
        Ok(())
    });
}

#[test]
fn a_waiter_continues_an_abandoned_refresh() {
    check(async |rt| {
        let cache = Arc::new(cache(&rt));
        let slow_load = move || async move {
            rt.sleep(MS).await;
            load(7).await
        };
        let get = async || cache.get_or_refresh(&1, slow_load.clone()).await.unwrap();

        let (_, value) = race!(on_threads([(); 2], async |()| get().now_or_never()), get().await);
        assert_eq!(value, 7);
        Ok(())
    });
}

#[test]
fn the_removal_listener_sees_each_removal_and_never_overlaps() {
    check(async |rt| {
        let removals = Counter::default();
        let section = Counter::default();
        let seen = removals.clone();
        let listener = move |_: &u32, _: &u32, _| {
            section.assert_exclusive();
            seen.increment();
        };
        let cache = Cache::builder(1).on_removed(listener).build(&rt)?;

        on_threads([1, 2, 1], async |key| cache.insert(key, 0));
        assert_eq!(removals.get(), 2);
        Ok(())
    });
}

#[test]
fn a_load_is_counted_once_and_never_overwrites_a_concurrent_insert() {
    check(async |rt| {
        let cache = cache(&rt);
        let loads = Counter::default();
        let get = async |()| cache.get_or_load(&1, || load(loads.increment())).await.unwrap();

        race!(on_threads([(); 2], get), cache.insert(1, 7));
        assert_eq!(cache.get(&1), Some(7));
        let stats = cache.stats();
        assert_eq!((stats.loads, stats.load_failures), (loads.get().into(), 0));
        Ok(())
    });
}

#[test]
fn refreshes_stay_within_their_limit() {
    check(async |rt| {
        let cache = Cache::builder(8).default_ttl(MS).stale_while_revalidate(NEVER);
        let cache = Arc::new(cache.max_refreshes(1).build(&rt)?);
        cache.insert(1, 0);
        cache.insert(2, 0);
        rt.sleep(2 * MS).await;

        let section = Counter::default();
        let refreshed = Arc::new(Latch::new(1));
        let done = Arc::clone(&refreshed);
        let refresh = move || async move {
            section.assert_exclusive();
            done.count_down();
            load(7).await
        };

        on_threads([1, 2, 1], async |key| {
            cache.get_or_refresh(&key, refresh.clone()).await.unwrap()
        });
        refreshed.wait().await;
        Ok(())
    });
}
