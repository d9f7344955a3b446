//! Observables: watches always see the last value, and changes are complete or reported as missed.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod into_watch;
mod many_subscribers;
mod wait_for;

use std::assert_matches;
use std::cmp::Ordering;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use allocation_counter::measure;
use mtaio::observable::{Change, MapChange, Observable, ObservableMap, Watch};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{WORKER, Wakes, lets_others_run, on_every_runtime, poll_with, survives, watched};

on_every_runtime!(
    seeds = 50;
    a_watcher_sees_the_last_state,
    changes_are_complete_or_reset,
    updates_lose_nothing,
    derived_values_follow_their_sources,
    a_transaction_is_all_or_nothing,
    a_map_can_be_rebuilt_from_its_changes,
    a_value_is_final_once_all_setters_are_dropped,
    loops_that_never_wait_still_yield,
);

async fn a_watcher_sees_the_last_state<R: Runtime>(rt: R) {
    let value = Observable::new(0);
    let watching = [value.watch(), value.watch()].map(|mut watch| {
        rt.spawn(async move {
            let mut last = 0;
            while let Some(now) = watch.changed().await {
                assert!(*now > last, "a watcher should never see an older value");
                last = *now;
            }
            last
        })
    });
    for number in 1..=50 {
        value.set(number);
        if number % 7 == 0 {
            rt.yield_now().await;
        }
    }
    assert_eq!((value.get(), value.stats().version), (50, 50));
    drop(value);
    for watch in watching {
        assert_eq!(watch.await.unwrap(), 50);
    }
}

async fn changes_are_complete_or_reset<R: Runtime>(rt: R) {
    let value = Observable::new(0);
    assert!(value.changes(0).is_err());
    let mut changes = value.changes(3).unwrap();
    let reading = rt.spawn(async move {
        let (mut last, mut seen) = (0, 0);
        while let Some(change) = changes.next().await {
            match change {
                Change::Set { old, new } => {
                    assert_eq!((*old, *new), (last, last + 1));
                    (last, seen) = (*new, seen + 1);
                }
                Change::Reset(now) => last = *now,
            }
        }
        (last, seen + changes.missed())
    });
    for number in 1..=60 {
        value.set(number);
        if rt.entropy() % 3 == 1 {
            rt.yield_now().await;
        }
    }
    drop(value);
    assert_eq!(
        reading.await.unwrap(),
        (60, 60),
        "each change should be seen or reported as missed"
    );
}

async fn updates_lose_nothing<R: Runtime>(rt: R) {
    let value = Observable::new(0);
    let adding = [1, 2, 3].map(|_| {
        let (rt, value) = (rt.clone(), value.clone());
        rt.clone().spawn(async move {
            for _ in 0..20 {
                // The closure may use the observable.
                value.update(|number| *number += value.stats().watches + 1);
                rt.yield_now().await;
            }
        })
    });
    for add in adding {
        add.await.unwrap();
    }
    assert_eq!(value.get(), 60);
    assert!(!value.set_if_new(60) && value.set_if_new(61));
}

async fn derived_values_follow_their_sources<R: Runtime>(_rt: R) {
    let (one, two) = (Observable::new(1), Observable::new(10));
    let sum = one.zip(&two, |one, two| {
        assert!(*one != 5, "on purpose");
        one + two
    });
    let text = sum.then(|sum| format!("{sum}"));
    let mut watch = text.watch();
    one.set(2);
    two.set(20);
    assert_eq!((sum.get(), &*text.get(), &**watch.latest()), (22, "22", "22"));
    one.set(5);
    assert_eq!(sum.get(), 22, "a panic should leave the value unchanged");
    one.set(6);
    // A value that is computed from one source twice changes once.
    let twice = two.zip(&two, |one, other| one + other);
    let mut changes = twice.changes(4).unwrap();
    two.set(20);
    let Some(Change::Set { old, new }) = changes.next().await else {
        panic!("expected `Change::Set`")
    };
    assert_eq!((*old, *new), (40, 40));
    drop((one, two, sum));
    assert!(changes.next().await.is_none());
    assert_eq!(watch.changed().await.as_deref().map(String::as_str), Some("26"));
    assert!(watch.changed().await.is_none(), "a derived value should end with its sources");
}

async fn a_transaction_is_all_or_nothing<R: Runtime>(_rt: R) {
    let value = Observable::new(vec![1]);
    let (mut first, mut second) = (value.transaction(), value.transaction());
    first.push(2);
    second.push(3);
    first.commit().unwrap();
    let conflict = second.commit().expect_err("the commit should conflict");
    assert_eq!((conflict.0, value.get()), (vec![1, 3], vec![1, 2]));
    value.transaction().clear();
    assert_eq!((value.get(), value.stats().version), (vec![1, 2], 1));
}

async fn a_map_can_be_rebuilt_from_its_changes<R: Runtime>(rt: R) {
    let map = ObservableMap::new();
    let mut changes = map.changes(4).unwrap();
    let rebuilding = rt.spawn(async move {
        let mut copy = std::collections::BTreeMap::new();
        while let Some(change) = changes.next().await {
            match change {
                MapChange::Inserted { key, new } => {
                    let before = copy.insert(key, new);
                    assert!(before.is_none());
                }
                MapChange::Updated { key, old, new } => {
                    assert_eq!(copy.insert(key, new), Some(old));
                }
                MapChange::Removed { key, old } => {
                    let before = copy.remove(&key);
                    assert_eq!(before, Some(old));
                }
                MapChange::Reset(all) => copy = all,
            }
        }
        copy
    });
    for number in 0..80_u64 {
        let key = rt.entropy() % 5;
        match rt.entropy() % 4 {
            0 => drop(map.remove(&key)),
            1 => {
                let mut transaction = map.transaction();
                transaction.insert(key, number).remove(key + 1).insert(key + 2, number);
                transaction.commit();
            }
            2 if number % 20 == 0 => map.clear(),
            _ => drop(map.insert(key, number)),
        }
        if rt.entropy() % 2 == 1 {
            rt.yield_now().await;
        }
    }
    let last = map.snapshot();
    assert_eq!((map.len(), map.is_empty()), (last.len(), last.is_empty()));
    drop(map);
    assert_eq!(rebuilding.await.unwrap(), last);
}

async fn a_value_is_final_once_all_setters_are_dropped<R: Runtime>(_rt: R) {
    let value = Observable::new(1);
    let (mut watch, mut changes) = (value.watch(), value.changes(4).unwrap());
    let mut derived = value.map(|number| number + 1).watch();
    let mut transaction = value.transaction();
    drop(value);
    *transaction = 2;
    transaction.commit().unwrap();
    assert_eq!(
        watch.changed().await.as_deref(),
        Some(&2),
        "a transaction should still set the value"
    );
    assert!(changes.next().await.is_some());
    assert!(watch.changed().await.is_none() && changes.next().await.is_none());
    assert!(derived.changed().await.is_none(), "the watch should end with the last setter");
}

async fn loops_that_never_wait_still_yield<R: Runtime>(rt: R) {
    let (value, map) = (Observable::new(0), ObservableMap::new());
    let (mut watch, mut changes) = (value.watch(), value.changes(1).unwrap());
    let mut of_map = map.changes(1).unwrap();
    let watching = async {
        loop {
            value.set(1);
            watch.changed().await;
        }
    };
    lets_others_run(&rt, watching).await;
    let following = async {
        loop {
            value.set(1);
            changes.next().await;
        }
    };
    lets_others_run(&rt, following).await;
    let following = async {
        loop {
            map.insert(1, 1);
            of_map.next().await;
        }
    };
    lets_others_run(&rt, following).await;
}

#[test]
fn a_watch_that_is_dropped_leaves_the_others() {
    survives(|rt| async move {
        let value = Observable::new(0);
        let watch = |name| {
            let mut watch = value.watch();
            rt.spawn_named(name, async move {
                while let Some(now) = watch.changed().await {
                    if *now == 3 {
                        return Arc::clone(&now);
                    }
                }
                panic!("the watch ended too early")
            })
        };
        let (worker, other) = (watch(WORKER), watch("other"));
        for number in 1..=3 {
            value.set(number);
            rt.yield_now().await;
        }
        drop(worker.await);
        assert_eq!(*other.await.unwrap(), 3);
        assert_eq!(value.stats().watches, 0);
    });
}

/// A key that uses its map when it is dropped. This deadlocks if the lock of the map is held.
struct Key(u8, ObservableMap<Self, u8>);

impl Drop for Key {
    fn drop(&mut self) {
        let _ = self.1.len();
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[test]
fn a_key_is_dropped_outside_the_maps_lock() {
    let map = ObservableMap::new();
    let key = || Key(1, map.clone());
    assert_eq!(map.insert(key(), 1), None);
    assert_eq!(map.insert(key(), 2).as_deref(), Some(&1));
    let mut transaction = map.transaction();
    transaction.remove(key());
    transaction.commit();
    assert!(map.is_empty());
}

#[test]
fn a_derived_value_ends_with_its_last_handle() {
    let source = Observable::new(1);
    let derived = source.map(|number| number + 1);
    let (mut watch, mut changes) = (derived.watch(), derived.changes(1).unwrap());
    let then = derived.then(|number| number + 1);
    drop(derived.clone());
    drop(derived);
    source.set(2);
    assert_eq!(
        (then.get(), watch.latest()),
        (4, Arc::new(3)),
        "a derived value should keep its source alive"
    );
    drop(then);
    let wakes = Wakes::new();
    assert_matches!(poll_with(pin!(watch.changed()), &wakes), Poll::Ready(None));
    assert_matches!(poll_with(pin!(changes.next()), &wakes), Poll::Ready(Some(_)));
    assert_matches!(poll_with(pin!(changes.next()), &wakes), Poll::Ready(None));
}

#[test]
fn dropped_derived_values_take_no_memory() {
    let source = Observable::new(1);
    let kept = measure(|| (0..10_000).for_each(|_| drop(source.map(|number| number + 1))));
    assert!(kept.bytes_current < 4096, "{} bytes", kept.bytes_current);
}

#[test]
fn a_waker_may_subscribe_and_set_the_value_again() {
    /// When it is woken, it waits with another watch and sets the value.
    struct SetsAgain(Observable<u32>, Mutex<Option<Watch<u32>>>, Arc<Wakes>);

    impl Wake for SetsAgain {
        fn wake(self: Arc<Self>) {
            let mut watch = self.0.watch();
            assert!(poll_with(pin!(watch.changed()), &self.2).is_pending());
            self.0.set(2);
            *self.1.lock().unwrap() = Some(watch);
        }
    }

    watched("a_waker_may_subscribe_and_set_the_value_again", || {
        let (value, wakes) = (Observable::new(0), Wakes::new());
        let again = Arc::new(SetsAgain(value.clone(), Mutex::default(), Arc::clone(&wakes)));
        let (mut first, mut second) = (value.watch(), value.watch());
        let waker = Waker::from(Arc::clone(&again));
        assert!(pin!(first.changed()).poll(&mut Context::from_waker(&waker)).is_pending());
        assert!(poll_with(pin!(second.changed()), &wakes).is_pending());
        value.set(1);
        assert_eq!(wakes.count(), 2, "both remaining watches should be woken");
        let third = again.1.lock().unwrap().take().unwrap();
        for mut watch in [first, second, third] {
            assert_eq!(poll_with(pin!(watch.changed()), &wakes), Poll::Ready(Some(Arc::new(2))));
        }
    });
}
