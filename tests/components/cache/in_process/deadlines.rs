//! A caller's deadline ends only its own wait, not the load that others wait for.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{LoadError, TtlCache};
use mtaio::time::{Deadline, Elapsed, sleep};
use mtaio::{Ambient, Runtime, RuntimeExt, Task};
use mtaio_test::{
    Census, Gate, LONG, WORKER, done_or_dropped, eventually, ms, on_every_runtime, survives,
};

use crate::cache::in_process::below;
use crate::cache::in_process::loading::Cache;

type Loaded = Result<u32, LoadError<Elapsed>>;

/// Runs `future` in a task that has inherited a deadline in `limit`.
fn spawn_with_deadline<R: Runtime, T: Send + 'static>(
    rt: &R,
    limit: Duration,
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let deadline = rt.now() + limit;
    Ambient::current().with_deadline(deadline).enter(|| rt.spawn(future))
}

/// Spawns a caller that has started a load and has a deadline in 20 ms. The load takes `takes`, and would stop
/// at an inherited deadline.
async fn short_leader<R: Runtime>(rt: &R, cache: &Cache, takes: Duration) -> Task<Loaded> {
    let begun = Gate::default();
    let leader = spawn_with_deadline(rt, ms(20), {
        let (rt, cache, begun) = (rt.clone(), Arc::clone(cache), begun.clone());
        async move {
            let load = || async {
                begun.open();
                sleep(&rt, takes).await.map(|()| 1)
            };
            cache.get_or_load(&7, load).await
        }
    });
    begun.passed().await;
    leader
}

async fn the_next_waiter_loads_after_a_leaders_deadline<R: Runtime>(rt: R) {
    let cache: Cache = Arc::new(TtlCache::builder(100).build(&rt).expect("valid capacity"));
    let begun = rt.now();
    let leader = short_leader(&rt, &cache, LONG).await;
    let waits = rt.spawn({
        let cache = Arc::clone(&cache);
        async move { cache.get_or_load(&7, || async { Ok::<_, Elapsed>(2) }).await }
    });
    eventually(&rt, "both ask", || cache.stats().misses == 2).await;

    let late = leader.await.expect("the task should finish").expect_err("should time out");
    assert_matches!(late, LoadError::Elapsed(elapsed) if elapsed.is_inherited());
    assert!(rt.now() - begun >= ms(20));
    assert_eq!(waits.await.expect("the task should finish").expect("the load should succeed"), 2);
    assert!(rt.now() - begun < LONG);
    assert_eq!((cache.get(&7), cache.stats().load_failures), (Some(2), 1));
}

/// The first caller times out or is dropped. Its load continues for the caller that still has time.
async fn a_load_is_continued_by_the_next_waiter<R: Runtime>(rt: R) {
    for is_dropped in [false, true] {
        let cache: Cache = Arc::new(TtlCache::builder(100).build(&rt).expect("valid capacity"));
        let (begun, gate) = (Gate::default(), Gate::default());
        let limit = if is_dropped { LONG } else { ms(20) };
        let first = spawn_with_deadline(&rt, limit, {
            let (cache, begun, gate) = (Arc::clone(&cache), begun.clone(), gate.clone());
            async move {
                let load = || async move {
                    begun.open();
                    gate.passed().await;
                    Ok::<_, Elapsed>(1)
                };
                cache.get_or_refresh(&7, load).await
            }
        });
        begun.passed().await;
        let waits = |value| {
            let cache = Arc::clone(&cache);
            rt.spawn(async move { cache.get_or_load(&7, async || Ok::<_, Elapsed>(value)).await })
        };
        let others = [waits(2), waits(3)];
        eventually(&rt, "all ask", || cache.stats().misses == 3).await;
        // On another thread they may still be between the miss and the wait.
        rt.sleep(ms(10)).await;
        if is_dropped {
            drop(first);
        } else {
            first.await.expect("the task should finish").expect_err("should time out");
        }
        rt.sleep(ms(10)).await;
        gate.open();
        for other in others {
            assert_eq!(
                other.await.expect("the task should finish").expect("the load should succeed"),
                1
            );
        }
        let stats = cache.stats();
        assert_eq!((cache.get(&7), stats.loads, stats.load_failures), (Some(1), 1, 0));
    }
}

async fn a_load_that_finishes_in_time_serves_all_callers<R: Runtime>(rt: R) {
    let cache: Cache = Arc::new(TtlCache::builder(100).build(&rt).expect("valid capacity"));
    // Timers of a real runtime may be late, but by less than the caller's deadline.
    let load = || async {
        assert_eq!(Deadline::current(), None, "a shared load should have no deadline");
        Ok::<_, Elapsed>(1)
    };
    let loaded = spawn_with_deadline(&rt, LONG, {
        let cache = Arc::clone(&cache);
        async move { cache.get_or_load(&7, load).await }
    });
    assert_eq!(loaded.await.expect("the task should finish").expect("the load should succeed"), 1);
    // Even with a deadline in the past, since the load is polled before the clock is read.
    let loaded = Ambient::current().with_deadline(rt.now());
    let loaded = loaded.attach(cache.get_or_load(&8, || async { Ok::<_, Elapsed>(8) })).await;
    assert_eq!(loaded.expect("the load should succeed"), 8);
}

async fn a_stale_value_is_returned_at_the_deadline<R: Runtime>(rt: R) {
    let cache =
        TtlCache::<u32, u32>::builder(100).default_ttl(ms(1)).stale_on_error(10 * LONG).build(&rt);
    let cache: Cache = Arc::new(cache.expect("valid settings"));
    cache.insert(7, 70);
    rt.sleep(ms(2)).await;
    let leader = short_leader(&rt, &cache, LONG).await;
    let waits = spawn_with_deadline(&rt, ms(10), {
        let cache = Arc::clone(&cache);
        async move { cache.get_or_load(&7, std::future::pending::<Result<u32, Elapsed>>).await }
    });
    for caller in [waits, leader] {
        assert_eq!(
            caller.await.expect("the task should finish").expect("expected the stale value"),
            70
        );
    }
}

async fn a_refresh_inherits_no_deadline<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100)
        .default_ttl(10 * LONG)
        .refresh_ahead(0.000_01)
        .build(&rt);
    let cache: Cache = Arc::new(cache.expect("valid settings"));
    cache.insert(7, 1);
    rt.sleep(ms(2)).await;
    let refreshed = spawn_with_deadline(&rt, ms(5), {
        let (rt, cache) = (rt.clone(), Arc::clone(&cache));
        async move {
            let load = move || async move { sleep(&rt, ms(20)).await.map(|()| 2) };
            cache.get_or_refresh(&7, load).await
        }
    });
    assert_eq!(
        refreshed.await.expect("the task should finish").expect("the call should succeed"),
        1
    );
    eventually(&rt, "it is loaded anew", || cache.get(&7) == Some(2)).await;
    assert_eq!(cache.stats().load_failures, 0);
}

on_every_runtime!(
    seeds = 20;
    the_next_waiter_loads_after_a_leaders_deadline,
    a_load_that_finishes_in_time_serves_all_callers,
    a_stale_value_is_returned_at_the_deadline,
    a_refresh_inherits_no_deadline,
);

mtaio_test::in_virtual_time!(
    seeds = 20;
    a_load_is_continued_by_the_next_waiter,
);

/// Callers with random deadlines, one of which is dropped at any point. Callers without a deadline get a
/// value, and there is only one load at a time.
#[test]
fn deadlines_and_drops_in_any_order() {
    survives(|rt| async move {
        let cache: Cache = Arc::new(TtlCache::builder(100).build(&rt).unwrap());
        let census = Census::default();
        let callers: Vec<_> = (0..6)
            .map(|number| {
                let limit = if number % 2 == 0 { ms(below(&rt, 12) as u64) } else { LONG };
                let end = rt.now() + limit;
                let (clock, cache, census) = (rt.clone(), Arc::clone(&cache), census.clone());
                let caller = async move {
                    let load = || async {
                        let _alive = census.enter();
                        sleep(&clock, ms(4)).await.map(|()| number)
                    };
                    match cache.get_or_load(&7, load).await {
                        Ok(value) => assert!(value < 6),
                        Err(error) => {
                            assert_matches!(error, LoadError::Elapsed(_));
                            assert!(limit < LONG && clock.now() >= end);
                        }
                    }
                };
                let name = if number < 2 { WORKER } else { "other" };
                let deadline = Ambient::current().with_deadline(end);
                deadline.enter(|| rt.spawn_named(name, caller))
            })
            .collect();
        for caller in callers {
            done_or_dropped(caller.await);
        }
        assert_eq!((census.now(), census.most()), (0, 1), "loads should not overlap");
        assert!(cache.get(&7).is_some());
    });
}

/// The same with loads that the next waiter continues: however many callers time out, there is one load as
/// long as any caller waits.
#[test]
fn a_load_outlives_its_callers_in_any_order() {
    survives(|rt| async move {
        let cache: Cache = Arc::new(TtlCache::builder(100).build(&rt).unwrap());
        let census = Census::default();
        let callers: Vec<_> = (0..6)
            .map(|number| {
                let limit = if number % 2 == 0 { ms(below(&rt, 12) as u64) } else { LONG };
                let (clock, cache, census) = (rt.clone(), Arc::clone(&cache), census.clone());
                let caller = async move {
                    let load = move || async move {
                        let _alive = census.enter();
                        clock.sleep(ms(4)).await;
                        Ok::<_, Elapsed>(number)
                    };
                    match cache.get_or_refresh(&7, load).await {
                        Ok(value) => assert!(value < 6),
                        Err(error) => assert!(limit < LONG, "{error}"),
                    }
                };
                let name = if number < 2 { WORKER } else { "other" };
                let deadline = Ambient::current().with_deadline(rt.now() + limit);
                deadline.enter(|| rt.spawn_named(name, caller))
            })
            .collect();
        for caller in callers {
            done_or_dropped(caller.await);
        }
        assert_eq!((census.now(), census.most()), (0, 1), "loads should not overlap");
        assert!(cache.get(&7).is_some());
    });
}
