//! The deploys that take a cache from two copies of each key to one or three.

use std::time::Duration;

use mtaio::cache::{DistributedCache, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

use crate::cache::shared::replays::{HOUR, builder};
use crate::cache::shared::{Node, alone, three};

const MINUTE: Duration = Duration::from_mins(1);
const KEYS: [u32; 20] = [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21];

type Cache = DistributedCache<u32, u64>;

/// An instance that keeps `copies` of each key, on two nodes unless it needs three.
fn instance(rt: &impl Runtime, nodes: &[Node], copies: usize) -> Cache {
    builder(&nodes[..copies.max(2)]).replication(copies).build(rt).expect("valid settings")
}

async fn store(cache: &Cache, value: u64) {
    let entries = KEYS.iter().map(|key| (key, &value));
    cache.insert_many(entries).await.expect("`insert_many` should succeed");
    cache.settled().await;
}

async fn found(cache: &Cache) -> Vec<u64> {
    let values = cache.get_many(&KEYS).await.expect("`get_many` should succeed");
    cache.settled().await;
    values.into_iter().flatten().collect()
}

in_virtual_time!(
    seeds = 10;
    a_removal_that_two_nodes_have_confirmed_holds,
    two_copies_hide_what_one_node_has_missed,
    instances_with_different_copies_see_each_others_changes,
    a_clear_removes_the_copies_that_a_deploy_has_left_behind,
);

async fn a_removal_that_two_nodes_have_confirmed_holds<R: Runtime>(rt: R) {
    for copies in [1, 2] {
        let nodes = three(&rt, ms(2));
        let remover = instance(&rt, &nodes, copies);
        store(&remover, 7).await;

        nodes[0].set_link(Link::Down);
        let mut confirmed = Vec::new();
        for key in KEYS {
            confirmed.extend(remover.remove(&key).await.map(|()| key));
        }
        remover.settled().await;
        drop(remover);
        nodes[0].set_link(Link::Up);

        rt.sleep(10 * MINUTE).await;
        let reader = instance(&rt, &nodes, copies);
        assert_eq!(reader.get_many(&confirmed).await.ok(), Some(vec![None; confirmed.len()]));
    }
}

/// A release that writes to either of two nodes leaves them like this.
async fn two_copies_hide_what_one_node_has_missed<R: Runtime>(rt: R) {
    for current in 0..2 {
        let nodes = three(&rt, ms(2));
        let new = instance(&rt, &nodes, 2);
        store(&new, 7).await;

        let old = alone(&rt, &nodes, current);
        store(&old, 8).await;
        old.remove_many(&KEYS[..10]).await.expect("the node is up");

        assert_eq!(found(&new).await, [8; 10]);
        assert_eq!(found(&alone(&rt, &nodes, 1 - current)).await, [8; 10], "it should be repaired");
    }
}

async fn instances_with_different_copies_see_each_others_changes<R: Runtime>(rt: R) {
    for copies in [[2, 1], [1, 2], [2, 3], [3, 2]] {
        let nodes = three(&rt, ms(2));
        let [first, second] = copies.map(|copies| instance(&rt, &nodes, copies));
        store(&first, 7).await;
        assert_eq!(found(&second).await, [7; 20], "{copies:?}");
        store(&second, 8).await;
        assert_eq!(found(&first).await, [8; 20], "{copies:?}");

        second.remove_many(&KEYS).await.expect("all nodes are up");
        for later in [Duration::ZERO, HOUR / 2] {
            rt.sleep(later).await;
            assert_eq!(found(&first).await, [0; 0], "{copies:?}");
        }
    }
}

async fn a_clear_removes_the_copies_that_a_deploy_has_left_behind<R: Runtime>(rt: R) {
    for (copies, clears) in [(1, false), (1, true), (3, false), (3, true)] {
        let nodes = three(&rt, ms(2));
        let [old, new] = [2, copies].map(|copies| instance(&rt, &nodes, copies));
        store(&new, 6).await;
        store(&old, 7).await;

        // Each removal misses a copy, and its tombstone is gone before that copy has expired.
        let remover = if copies == 1 { &new } else { &old };
        remover.remove_many(&KEYS).await.expect("all nodes are up");
        if copies == 3 {
            old.insert_absent(&KEYS[0], MINUTE).await.expect("all nodes are up");
        }
        rt.sleep(2 * MINUTE).await;

        if clears {
            new.clear().await.expect("all nodes are up");
        }
        // One copy needs a rollback to find the old values, and three need only an outage.
        nodes[0].set_link(if copies == 3 { Link::Down } else { Link::Up });
        let reader = if copies == 1 { &old } else { &new };
        assert_eq!(found(reader).await.is_empty(), clears, "{copies}");
    }
}
