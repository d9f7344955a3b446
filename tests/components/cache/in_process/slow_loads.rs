//! Patience: if the loading caller doesn't finish in time, a waiting caller starts another load.

use std::assert_matches;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use mtaio::cache::{LoadError, TtlCache};
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{Census, Gate, eventually, ms, on_every_runtime};

use super::loading::{Cache, Origin, held_load};

/// Leaks the future of a caller that has started to load `key`, or to wait.
async fn forget(cache: &Cache, key: u32) {
    let cache = Arc::clone(cache);
    let mut caller =
        Box::pin(async move { cache.get_or_load(&key, pending::<Result<u32, Infallible>>).await });
    poll_fn(|cx| {
        assert!(caller.as_mut().poll(cx).is_pending());
        Poll::Ready(())
    })
    .await;
    std::mem::forget(caller);
}

fn patient<R: Runtime>(rt: &R, patience: impl Into<Option<Duration>>) -> Cache {
    let cache = TtlCache::builder(100).load_patience(patience).build(rt);
    Arc::new(cache.expect("valid settings"))
}

async fn a_leaked_leader_is_superseded<R: Runtime>(rt: R) {
    let (cache, origin) = (patient(&rt, ms(30)), Origin::default());
    forget(&cache, 7).await;
    let begun = rt.now();
    let callers: Vec<_> = (0..5)
        .map(|_| {
            let (rt, cache, origin) = (rt.clone(), Arc::clone(&cache), origin.clone());
            rt.clone().spawn(async move {
                let load = || async { Ok::<_, Infallible>(origin.next()) };
                cache.get_or_load(&7, load).await.expect("the load should succeed")
            })
        })
        .collect();
    for caller in callers {
        assert_eq!(caller.await.expect("the task should finish"), 1);
    }
    assert!(rt.now() - begun >= ms(30));
    assert_eq!((origin.loads(), cache.get(&7)), (1, Some(1)));
}

async fn a_waiter_may_be_leaked_too<R: Runtime>(rt: R) {
    let (cache, origin) = (patient(&rt, ms(30)), Origin::default());
    let (gate, leads) = held_load::<_, Infallible, _>(&rt, &cache, || panic!("on purpose")).await;
    // The next caller that would load, and another waiting one.
    forget(&cache, 7).await;
    let waits = rt.spawn({
        let (cache, origin) = (Arc::clone(&cache), origin.clone());
        async move { cache.get_or_load(&7, || async { Ok::<_, Infallible>(origin.next()) }).await }
    });
    eventually(&rt, "both ask", || cache.stats().misses == 3).await;
    gate.open();
    assert!(leads.await.expect_err("expected a panic").is_panicked());
    assert_eq!(waits.await.expect("the task should finish").expect("the load should succeed"), 1);
}

async fn the_first_who_succeeds_is_for_all<R: Runtime>(rt: R) {
    // The first load fails, or succeeds before the second one.
    for fails in [true, false] {
        let cache = patient(&rt, ms(20));
        let second = Gate::default();
        let (gate, leads) =
            held_load(&rt, &cache, move || if fails { Err("down") } else { Ok(1) }).await;
        let waiting = |number: u32| {
            let (rt, cache, second) = (rt.clone(), Arc::clone(&cache), second.clone());
            rt.clone().spawn(async move {
                let load = || async {
                    second.open();
                    // Waits for the end of the first load.
                    rt.sleep(ms(40)).await;
                    Ok::<_, &str>(number)
                };
                cache.get_or_load(&7, load).await.expect("the load should succeed")
            })
        };
        let waiting = [waiting(2), waiting(2), waiting(2)];
        second.passed().await;
        gate.open();
        let landed = leads.await.expect("the task should finish");
        assert_eq!(landed.is_err(), fails);
        let mut got = Vec::new();
        for waits in waiting {
            got.push(waits.await.expect("the task should finish"));
        }
        got.sort_unstable();
        if fails {
            // Only its own caller gets the error of the first load.
            assert_eq!((got, cache.get(&7)), (vec![2, 2, 2], Some(2)));
        } else {
            // The value of the second load is only for its own caller.
            assert_eq!((got, cache.get(&7)), (vec![1, 1, 2], Some(1)));
        }
    }
}

async fn the_watch_is_handed_on<R: Runtime>(rt: R) {
    let (cache, origin) = (patient(&rt, ms(60)), Origin::default());
    forget(&cache, 7).await;
    let caller = || {
        let (cache, origin) = (Arc::clone(&cache), origin.clone());
        rt.spawn(async move {
            cache.get_or_load(&7, || async { Ok::<_, Infallible>(origin.next()) }).await
        })
    };
    // When the waiting callers are dropped, their waiting time counts for later ones.
    let begun = rt.now();
    let early = [caller(), caller(), caller()];
    eventually(&rt, "all ask", || cache.stats().misses == 4).await;
    rt.sleep(ms(20)).await;
    let late = caller();
    eventually(&rt, "all ask", || cache.stats().misses == 5).await;
    drop(early);
    assert_eq!(late.await.expect("the task should finish").expect("the load should succeed"), 1);
    assert!(rt.now() - begun >= ms(60));
}

async fn without_patience_a_leader_is_never_superseded<R: Runtime>(rt: R) {
    let cache = patient(&rt, None);
    forget(&cache, 7).await;
    let deadline = rt.now() + ms(20);
    let waits = cache.get_or_load(&7, || async { Ok::<_, Infallible>(1) });
    let waited = Ambient::current().with_deadline(deadline).attach(waits).await;
    assert_matches!(waited, Err(LoadError::Elapsed(_)));
    // After a change, the next caller may load.
    cache.invalidate(&7);
    let loaded = cache.get_or_load(&7, || async { Ok::<_, Infallible>(2) }).await;
    assert_eq!(loaded.expect("the load should succeed"), 2);
}

async fn dropping_a_superseded_leader_starts_no_new_load<R: Runtime>(rt: R) {
    // Long enough for the second load to end before a third one begins, on a busy machine too.
    let (cache, begun, origin) = (patient(&rt, ms(300)), Gate::default(), Origin::default());
    let hangs = rt.spawn({
        let (cache, begun) = (Arc::clone(&cache), begun.clone());
        async move {
            let load = || async {
                begun.open();
                pending::<Result<u32, Infallible>>().await
            };
            cache.get_or_load(&7, load).await
        }
    });
    begun.passed().await;
    let (gate, second) = (Gate::default(), Gate::default());
    let waiting = [(); 3].map(|()| {
        let (cache, origin) = (Arc::clone(&cache), origin.clone());
        let (gate, second) = (gate.clone(), second.clone());
        rt.spawn(async move {
            let load = || async {
                let number = origin.next();
                second.open();
                gate.passed().await;
                Ok::<_, Infallible>(number)
            };
            cache.get_or_load(&7, load).await.expect("the load should succeed")
        })
    });
    second.passed().await;
    drop(hangs);
    eventually(&rt, "it is dropped", || cache.stats().load_failures == 1).await;
    rt.sleep(ms(2)).await;
    gate.open();
    for waits in waiting {
        assert_eq!(waits.await.expect("the task should finish"), 1);
    }
    assert_eq!(origin.loads(), 1, "no further load should start");
}

async fn a_superseding_leader_can_be_superseded_too<R: Runtime>(rt: R) {
    let cache = patient(&rt, ms(20));
    forget(&cache, 7).await;
    let hangs = rt.spawn({
        let cache = Arc::clone(&cache);
        async move { cache.get_or_load(&7, pending::<Result<u32, Infallible>>).await }
    });
    eventually(&rt, "it asks", || cache.stats().misses == 2).await;
    // Another waiting caller.
    forget(&cache, 7).await;
    let waits = cache.get_or_load(&7, || async { Ok::<_, Infallible>(1) }).await;
    assert_eq!(waits.expect("the load should succeed"), 1);
    drop(hangs);
}

/// An origin that takes 70 s, and refuses a second call in that time.
async fn exclusive_load<R: Runtime>(rt: R, running: Census) -> Result<u32, &'static str> {
    if running.now() > 0 {
        return Err("busy");
    }
    let _running = running.enter();
    rt.sleep(ms(70_000)).await;
    Ok(1)
}

async fn a_slow_load_is_cached_although_a_second_one_failed<R: Runtime>(rt: R) {
    for owns_its_data in [false, true] {
        let cache = patient(&rt, ms(60_000));
        let running = Census::default();
        let mut callers = Vec::new();
        for _ in 0..40 {
            let cache = Arc::clone(&cache);
            let load = exclusive_load(rt.clone(), running.clone());
            callers.push(rt.spawn(async move {
                match owns_its_data {
                    true => cache.get_or_refresh(&7, || load).await,
                    false => cache.get_or_load(&7, || load).await,
                }
            }));
            rt.sleep(ms(5_100)).await;
        }

        let mut failed = Vec::new();
        for (number, caller) in callers.into_iter().enumerate() {
            if caller.await.expect("the task should finish").is_err() {
                failed.push(number);
            }
        }
        assert_eq!(failed, Vec::from_iter(1..=13), "only calls before 70 s should fail");
        assert_eq!((cache.stats().loads, cache.get(&7)), (1, Some(1)));
    }
}

async fn a_change_keeps_a_slow_load_out_after_a_second_one_failed<R: Runtime>(rt: R) {
    type Change = fn(&Cache);
    let changes: [(Change, _); 6] = [
        (|cache| assert_eq!(cache.remove(&7), None), None),
        (|cache| cache.clear(), None),
        (|cache| cache.retain(|_, _| false), None),
        (|cache| assert_eq!(cache.update(&7, |value| *value), None), None),
        (|cache| cache.insert(7, 2), Some(2)),
        (|cache| assert!(cache.lease(&7).fill(2)), Some(2)),
    ];
    for (change, expected) in changes {
        let cache = patient(&rt, ms(20));
        let (gate, slow) = held_load(&rt, &cache, || Ok::<_, &str>(1)).await;
        assert!(cache.get_or_load(&7, || async { Err("busy") }).await.is_err());
        // The key now has two flights.
        let lease = cache.lease(&7);

        change(&cache);
        gate.open();
        assert_eq!(slow.await.expect("the task should finish").ok(), Some(1));
        assert_eq!((cache.get(&7), lease.is_valid()), (expected, false));
    }
}

async fn only_its_own_tag_keeps_a_slow_load_out<R: Runtime>(rt: R) {
    for (tag, expected) in [("1", None), ("2", Some(1))] {
        let builder = TtlCache::<u32, u32>::builder(100).load_patience(ms(20));
        let builder = builder.tags_of(|_, value| [value.to_string()]);
        let cache = Arc::new(builder.build(&rt).expect("valid settings"));
        let (gate, slow) = held_load(&rt, &cache, || Ok::<_, &str>(1)).await;
        assert!(cache.get_or_load(&7, || async { Err("busy") }).await.is_err());

        cache.invalidate_tag(tag);
        gate.open();
        assert_eq!(slow.await.expect("the task should finish").ok(), Some(1));
        assert_eq!(cache.get(&7), expected);
    }
}

async fn a_slow_load_does_not_replace_a_later_value<R: Runtime>(rt: R) {
    let cache = patient(&rt, ms(20));
    let (gate, slow) = held_load(&rt, &cache, || Ok::<_, &str>(1)).await;
    assert!(cache.get_or_load(&7, || async { Err("busy") }).await.is_err());
    assert_eq!(cache.get_or_load(&7, || async { Ok::<_, &str>(2) }).await.ok(), Some(2));

    gate.open();
    assert_eq!(slow.await.expect("the task should finish").ok(), Some(1));
    assert_eq!(cache.get(&7), Some(2));
}

on_every_runtime!(
    seeds = 20;
    without_patience_a_leader_is_never_superseded,
    a_superseding_leader_can_be_superseded_too,
);

mtaio_test::in_virtual_time!(
    seeds = 20;
    the_first_who_succeeds_is_for_all,
    the_watch_is_handed_on,
    a_leaked_leader_is_superseded,
    a_waiter_may_be_leaked_too,
    dropping_a_superseded_leader_starts_no_new_load,
    a_slow_load_is_cached_although_a_second_one_failed,
    a_change_keeps_a_slow_load_out_after_a_second_one_failed,
    only_its_own_tag_keeps_a_slow_load_out,
    a_slow_load_does_not_replace_a_later_value,
);
