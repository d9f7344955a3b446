//! `get_or_load_many`: the origin is called once, even if it fails or callers cancel.

use std::assert_matches;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mtaio::cache::{LoadError, TtlCache};
use mtaio::{Ambient, Runtime, RuntimeExt, Task};
use mtaio_test::{
    Gate, LONG, WORKER, done_or_dropped, eventually, in_virtual_time, ms, on_every_runtime,
    survives,
};

use crate::cache::in_process::below;
use crate::cache::in_process::loading::{Cache, held_load};

type Loaded = Result<Vec<Option<u32>>, LoadError<&'static str>>;

/// An origin that maps each key below 10 to ten times its value, and records its requests.
#[derive(Clone, Default)]
struct Origin(Arc<Mutex<Vec<Vec<u32>>>>);

impl Origin {
    fn load(&self, keys: Vec<u32>) -> Result<Vec<(u32, u32)>, &'static str> {
        let found = keys.iter().filter(|key| **key < 10).map(|key| (*key, key * 10)).collect();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(keys);
        Ok(found)
    }

    /// The requests since the last call.
    fn asked(&self) -> Vec<Vec<u32>> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn cache<R: Runtime>(rt: &R) -> Cache {
    Arc::new(TtlCache::builder(100).build(rt).expect("valid capacity"))
}

/// Starts a call whose load returns the result of `end` when the gate is opened.
async fn held<R: Runtime>(
    rt: &R,
    cache: &Cache,
    keys: &'static [u32],
    end: impl Fn(Vec<u32>) -> Result<Vec<(u32, u32)>, &'static str> + Send + Sync + 'static,
) -> (Gate, Task<Loaded>) {
    let (gate, begun) = (Gate::default(), Gate::default());
    let caller = rt.spawn({
        let (cache, gate, begun) = (Arc::clone(cache), gate.clone(), begun.clone());
        async move {
            let load = async |missing| {
                begun.open();
                gate.passed().await;
                end(missing)
            };
            cache.get_or_load_many(keys, load).await
        }
    });
    begun.passed().await;
    (gate, caller)
}

/// Starts a call, and returns when it waits for the loads of others.
async fn waiting<R: Runtime>(
    rt: &R,
    cache: &Cache,
    keys: &'static [u32],
    origin: &Origin,
) -> Task<Loaded> {
    let misses = cache.stats().misses + keys.len() as u64;
    let (caller, origin) = (Arc::clone(cache), origin.clone());
    let caller = rt.spawn(async move {
        caller.get_or_load_many(keys, async |missing| origin.load(missing)).await
    });
    eventually(rt, "it asks", || cache.stats().misses == misses).await;
    // On another thread it may still be between the miss and the wait.
    rt.sleep(ms(20)).await;
    caller
}

async fn missing_keys_are_loaded_in_one_call<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    cache.insert(2, 21);
    for expected in [vec![vec![3, 1]], vec![]] {
        let values = cache.get_or_load_many(&[3, 2, 1, 3], async |keys| origin.load(keys)).await;
        assert_eq!(
            values.expect("the load should succeed"),
            [Some(30), Some(21), Some(10), Some(30)]
        );
        assert_eq!(origin.asked(), expected);
    }
    assert_eq!((cache.get(&1), cache.get(&3), cache.stats().loads), (Some(10), Some(30), 2));
    let none = cache.get_or_load_many(&[0; 0], async |keys| origin.load(keys)).await;
    assert_eq!((none.expect("the load should succeed"), origin.asked()), (vec![], vec![]));
}

/// Even if another caller changes the key while this call looks it up.
async fn a_key_that_comes_twice_is_loaded_once<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let keys: [u32; 2] = [1, 1];
    let keys = keys.iter().inspect(|_| cache.clear());
    let values = cache.get_or_load_many(keys, async |keys| origin.load(keys)).await;
    assert_eq!(values.expect("the load should succeed"), [Some(10), Some(10)]);
    assert_eq!(origin.asked(), [[1]]);
}

async fn a_loader_may_return_missing_extra_and_unrelated_keys<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let load = async |_| Ok::<_, &str>([(3, 30), (9, 90), (1, 10), (1, 11)]);
    let values = cache.get_or_load_many(&[1, 2, 3], load).await;
    assert_eq!(values.expect("the load should succeed"), [Some(10), None, Some(30)]);
    assert_eq!(cache.get_many(&[1, 2, 3, 9]), [Some(10), None, Some(30), None]);
    assert_eq!((cache.stats().loads, cache.stats().load_failures), (2, 0));
}

async fn absence_is_remembered_as_a_value<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, Option<u32>>::builder(100)
        .ttl_of(|_, value| value.is_none().then_some(ms(10)))
        .build(&rt)
        .expect("valid settings");
    let load = async |keys: Vec<u32>| Ok::<_, &str>(keys.into_iter().map(|key| (key, None)));
    let values = cache.get_or_load_many(&[1, 2], load).await;
    assert_eq!(values.expect("the load should succeed"), [Some(None), Some(None)]);
    assert_eq!(cache.get(&1), Some(None));
    rt.sleep(ms(11)).await;
    assert_eq!(cache.get(&1), None);
}

async fn loads_in_flight_are_joined<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let (gate, single) = held_load(&rt, &cache, || Ok::<_, &str>(71)).await;
    let many = waiting(&rt, &cache, &[6, 7, 8], &origin).await;
    assert_eq!(origin.asked(), [[6, 8]]);
    gate.open();
    assert_eq!(single.await.expect("the task should finish").expect("the load should succeed"), 71);
    assert_eq!(
        many.await.expect("the task should finish").expect("the load should succeed"),
        [Some(60), Some(71), Some(80)]
    );

    // A caller that waits for a single key loads it if the others found no value.
    cache.clear();
    let (gate, many) = held(&rt, &cache, &[7, 70], move |keys| origin.load(keys)).await;
    let misses = cache.stats().misses;
    let singles = [7, 70].map(|key| {
        let cache = Arc::clone(&cache);
        rt.spawn(async move { cache.get_or_load(&key, async || Ok::<_, &str>(1)).await })
    });
    eventually(&rt, "both ask", || cache.stats().misses == misses + 2).await;
    rt.sleep(ms(20)).await;
    gate.open();
    assert_eq!(
        many.await.expect("the task should finish").expect("the load should succeed"),
        [Some(70), None]
    );
    let mut values = Vec::new();
    for single in singles {
        values
            .push(single.await.expect("the task should finish").expect("the load should succeed"));
    }
    assert_eq!(values, [70, 1]);
}

async fn callers_share_errors_and_absence<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let (gate, first) = held(&rt, &cache, &[70, 80], |_| Ok(Vec::new())).await;
    let second = waiting(&rt, &cache, &[80, 70], &origin).await;
    gate.open();
    for caller in [first, second] {
        assert_eq!(
            caller.await.expect("the task should finish").expect("the load should succeed"),
            [None, None]
        );
    }
    let (gate, first) = held(&rt, &cache, &[1, 2], |_| Err("down")).await;
    let second = waiting(&rt, &cache, &[2, 3], &origin).await;
    assert_eq!(origin.asked(), [[3]]);
    gate.open();
    for caller in [first, second] {
        let error =
            caller.await.expect("the task should finish").expect_err("the call should fail");
        assert_eq!(error.failure(), Some(&"down"));
    }
    // The loaded values are cached, and the failure is not.
    let values = cache.get_or_load_many(&[1, 2, 3], async |keys| origin.load(keys)).await;
    assert_eq!(values.expect("the load should succeed"), [Some(10), Some(20), Some(30)]);
    assert_eq!((origin.asked(), cache.stats().load_failures), (vec![vec![1, 2]], 2));
}

async fn an_expired_value_is_returned_on_error<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100).default_ttl(ms(5)).stale_on_error(LONG * 9);
    let cache = cache.build(&rt).expect("valid settings");
    cache.insert_many([(1, 11), (2, 21)]);
    rt.sleep(ms(6)).await;
    let fails = async |_| Err::<Vec<_>, _>("down");
    let values = cache.get_or_load_many(&[1, 2], fails).await;
    assert_eq!(
        (values.expect("the load should succeed"), cache.stats().stale),
        (vec![Some(11), Some(21)], 2)
    );
    assert!(cache.get_or_load_many(&[1, 2, 3], fails).await.is_err());
}

async fn the_next_caller_takes_over_an_abandoned_load<R: Runtime>(rt: R) {
    for is_dropped in [true, false] {
        let (cache, origin) = (cache(&rt), Origin::default());
        let (gate, first) = held(&rt, &cache, &[1, 2], |_| panic!("on purpose")).await;
        let second = waiting(&rt, &cache, &[2, 1], &origin).await;
        if is_dropped {
            drop(first);
        } else {
            gate.open();
            assert!(first.await.expect_err("expected a panic").is_panicked());
        }
        let values =
            second.await.expect("the task should finish").expect("the load should succeed");
        assert_eq!((values, cache.stats().load_failures), (vec![Some(20), Some(10)], 2));
        assert_eq!(origin.asked(), [[2, 1]], "both keys should be loaded in one call");
    }
}

async fn a_deadline_ends_the_wait_of_its_caller_alone<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let (gate, first) = held(&rt, &cache, &[1, 2], move |keys| origin.load(keys)).await;
    let deadline = Ambient::current().with_deadline(rt.now() + ms(10));
    let load = async |_| Ok::<Vec<(u32, u32)>, &str>(Vec::new());
    let late = deadline.attach(cache.get_or_load_many(&[1, 2], load)).await;
    assert_matches!(late, Err(LoadError::Elapsed(elapsed)) if elapsed.is_inherited());
    gate.open();
    assert_eq!(
        first.await.expect("the task should finish").expect("the call should succeed"),
        [Some(10), Some(20)]
    );

    // The load itself inherits none, but ends with its caller.
    let deadline = Ambient::current().with_deadline(rt.now() + ms(10));
    let load = async |_| {
        assert_eq!(Ambient::current().deadline(), None);
        rt.sleep(10 * LONG).await;
        Ok::<Vec<(u32, u32)>, &str>(Vec::new())
    };
    assert!(deadline.attach(cache.get_or_load_many(&[3], load)).await.is_err());
}

async fn a_key_that_changes_during_the_load_is_not_cached<R: Runtime>(rt: R) {
    let (cache, origin) = (cache(&rt), Origin::default());
    let (gate, many) = held(&rt, &cache, &[1, 2, 3], move |keys| origin.load(keys)).await;
    cache.invalidate(&1);
    cache.insert(2, 22);
    gate.open();
    assert_eq!(
        many.await.expect("the task should finish").expect("the load should succeed"),
        [Some(10), Some(20), Some(30)]
    );
    assert_eq!(cache.get_many(&[1, 2, 3]), [None, Some(22), Some(30)]);
}

on_every_runtime!(
    seeds = 10;
    missing_keys_are_loaded_in_one_call,
    a_key_that_comes_twice_is_loaded_once,
    a_loader_may_return_missing_extra_and_unrelated_keys,
    an_expired_value_is_returned_on_error,
    a_deadline_ends_the_wait_of_its_caller_alone,
    a_key_that_changes_during_the_load_is_not_cached,
);

in_virtual_time!(
    seeds = 10;
    absence_is_remembered_as_a_value,
    loads_in_flight_are_joined,
    callers_share_errors_and_absence,
    the_next_caller_takes_over_an_abandoned_load,
);

/// Callers with overlapping keys in different orders, some of which are dropped at any point. No caller
/// waits for another caller that is itself waiting.
#[test]
fn callers_never_wait_for_each_other() {
    survives(|rt| async move {
        let (cache, origin) = (cache(&rt), Origin::default());
        let callers: Vec<_> = (0..6)
            .map(|number| {
                let (clock, cache, origin) = (rt.clone(), Arc::clone(&cache), origin.clone());
                let caller = async move {
                    let mut keys: Vec<u32> = (0..4).map(|_| below(&clock, 6) as u32).collect();
                    keys.rotate_left(number % 4);
                    let load = async |missing| {
                        clock.sleep(ms(below(&clock, 3) as u64)).await;
                        origin.load(missing)
                    };
                    let values = cache.get_or_load_many(&keys, load).await.unwrap();
                    assert!(keys.iter().zip(values).all(|(key, value)| value == Some(key * 10)));
                };
                rt.spawn_named(if number < 2 { WORKER } else { "other" }, caller)
            })
            .collect();
        for caller in callers {
            done_or_dropped(caller.await);
        }
        assert!(
            rt.now().as_nanos() < Duration::from_secs(1).as_nanos() as u64,
            "no caller should wait for `patience` to elapse"
        );
    });
}
