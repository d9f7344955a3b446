//! One stream per key.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::pin::pin;

use allocation_counter::measure;
use futures::{StreamExt as _, stream};
use mtaio::stream::Group;
use mtaio::{Runtime, RuntimeExt, StreamExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{block_on, ms, on_every_runtime};

use crate::stream::script::below;

async fn each_key_has_its_items_in_order<R: Runtime>(rt: R) {
    let mut groups = stream::iter(0..60_u32).group_by(|n| n % 5, 2).expect("valid capacity");
    let mut readers = Vec::new();
    while let Some(group) = groups.next().await {
        let clock = rt.clone();
        readers.push(rt.spawn(async move {
            let key = *group.key();
            let items: Vec<u32> = group
                .then(async |n| {
                    clock.yield_now().await;
                    n
                })
                .collect()
                .await;
            (key, items)
        }));
    }
    assert_eq!(readers.len(), 5);
    for reader in readers {
        let (key, items) = reader.await.expect("the task should finish");
        assert_eq!(items, (0..60).filter(|n| n % 5 == key).collect::<Vec<_>>());
    }
}

async fn a_full_group_holds_the_source_until_it_is_read_or_dropped<R: Runtime>(rt: R) {
    let source = stream::iter([1, 1, 1, 2, 1, 3]);
    let mut groups = source.group_by(|n| *n, 2).expect("valid capacity");
    let mut ones = groups.next().await.expect("expected a group");
    // The third 1 waits for room. Reading an item makes room, and the group of 2 comes.
    let (twos, one) = futures::join!(groups.next(), ones.next());
    assert_eq!((twos.map(|twos| *twos.key()), one), (Some(2), Some(1)));
    assert_eq!(ones.waiting(), 2);
    let next = rt.spawn(async move { groups.next().await.map(|group| (*group.key(), groups)) });
    rt.yield_now().await;
    drop(ones);
    let (key, mut groups) = next.await.expect("the task should finish").expect("expected a group");
    assert_eq!(key, 1, "the key should start a new group");
    assert_eq!(groups.next().await.map(|group| *group.key()), Some(3));
    assert!(groups.next().await.is_none());
}

on_every_runtime!(
    seeds = 20;
    each_key_has_its_items_in_order,
    a_full_group_holds_the_source_until_it_is_read_or_dropped,
);

#[test]
fn groups_end_with_their_parent_stream() {
    let mut groups = stream::iter(0..4).group_by(|n| n % 2, 4).unwrap();
    let even = block_on(groups.next()).unwrap();
    let odd = block_on(groups.next()).unwrap();
    drop(groups);
    assert_eq!(block_on(even.collect::<Vec<_>>()), [0]);
    assert_eq!(block_on(odd.collect::<Vec<_>>()), [1]);
}

#[test]
fn keys_without_a_group_handle_are_forgotten() {
    let mut groups = stream::iter(0..10_000_u32).group_by(|n| n / 2, 4).unwrap();
    let mut items: HashMap<u32, usize> = HashMap::new();
    let mut last: Option<Group<u32, u32>> = None;
    while let Some(group) = block_on(groups.next()) {
        *items.entry(*group.key()).or_default() += 1;
        last = Some(group);
    }
    assert_eq!((items.len(), last.map(|group| group.waiting())), (5_000, Some(2)));
    assert!(format!("{groups:?}").contains("groups: 0"), "{groups:?}");
}

#[test]
fn dropped_groups_take_no_memory() {
    let mut groups = stream::iter(0..30_000_u32).group_by(|n| *n, 4).unwrap();
    let left = measure(|| {
        let held: Vec<_> = (0..20_000).map(|_| block_on(groups.next())).collect();
        drop(held);
        // The next item frees their memory.
        block_on(groups.next());
    });
    assert!(left.bytes_current < 16_384, "{} bytes", left.bytes_current);
}

/// The guide's recipe, with a slow consumer and items that arrive just as their group expires.
#[test]
fn freeing_idle_groups_with_a_timeout_loses_nothing() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let updates = stream::iter(0..1_000).then(async |n| {
            rt.sleep(ms(below(&rt, 3))).await;
            (below(&rt, 10), n)
        });
        let saved = RefCell::new(Vec::new());
        let freed = Cell::new(0);
        let groups = updates.group_by(|(key, _)| *key, 16).unwrap();
        let reading = groups.for_each_concurrent(None, async |group| {
            let mut updates = pin!(group.timed(&rt).timeout_each(ms(5)).unwrap());
            while let Some(Ok((_, n))) = updates.next().await {
                rt.sleep(ms(below(&rt, 8))).await;
                saved.borrow_mut().push(n);
            }
            freed.set(freed.get() + 1);
        });
        reading.await;

        saved.borrow_mut().sort_unstable();
        assert!(saved.take().into_iter().eq(0..1_000));
        assert!(freed.get() > 100, "only {freed:?} groups were freed");
    });
}
