//! Tags of shared values: one write invalidates them for all processes.

use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, Link, MemoryNode};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{ms, on_every_runtime};

use crate::cache::shared::{over, three};

on_every_runtime!(
    seeds = 10;
    invalidating_a_tag_removes_its_values_in_all_processes,
    a_running_load_does_not_restore_invalidated_values,
    a_node_that_missed_the_invalidation_restores_nothing,
    a_lost_generation_restores_nothing,
    a_value_with_tags_is_marked,
    an_invalidation_is_one_write,
    values_whose_tag_is_unreachable_are_kept_near,
);

/// Values have their last digit as a tag.
fn tag(value: u64) -> String {
    format!("digit:{}", value % 10)
}

/// A process with its own client.
fn process<R: Runtime>(rt: &R, node: &MemoryNode) -> LayeredCache<u32, u64> {
    let client = node.client();
    let told = client.invalidations(100).expect("valid settings");
    let shared = DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", client);
    let shared = shared.tags_of(|_, value| [tag(*value)]).build(rt);
    let builder = LayeredCache::builder(&shared.expect("valid settings"));
    builder.invalidations(told).build().expect("valid settings")
}

async fn invalidating_a_tag_removes_its_values_in_all_processes<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let [one, other] = [process(&rt, &node), process(&rt, &node)];
    let keys: Vec<u32> = (0..20).collect();
    let loads = AtomicU64::new(0);
    let load = async |keys: Vec<u32>| {
        loads.fetch_add(keys.len() as u64, Ordering::SeqCst);
        Ok::<_, ()>(keys.into_iter().map(|key| (key, u64::from(key))))
    };
    let all: Vec<_> = (0..20).map(Some).collect();
    for cache in [&one, &other, &one, &other] {
        assert_eq!(cache.get_or_load_many(&keys, &load).await.ok(), Some(all.clone()));
    }
    assert_eq!(loads.load(Ordering::SeqCst), 20);

    one.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
    one.invalidate_tag("digit").await.expect("`invalidate_tag` should succeed");
    for cache in [&other, &one] {
        let left: Vec<_> = (0..20).map(|value| (value % 10 != 7).then_some(value)).collect();
        assert_eq!(cache.get_many(&keys).await.ok(), Some(left.clone()));
        assert_eq!(cache.remote().get_many(&keys).await.ok(), Some(left));
        assert_eq!(cache.remote().get(&7).await.ok(), Some(None));
    }
    // New values are visible to all.
    other.insert(&7, &107).await.expect("`insert` should succeed");
    for cache in [&one, &other] {
        assert_eq!(
            cache.get_or_load_many(&keys, &load).await.ok().map(|all| all[7]),
            Some(Some(107))
        );
    }
    assert_eq!((loads.load(Ordering::SeqCst), one.get(&17).await.ok()), (21, Some(Some(17))));
}

async fn a_running_load_does_not_restore_invalidated_values<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let [one, other] = [process(&rt, &node), process(&rt, &node)];
    one.insert(&17, &17).await.expect("`insert` should succeed");
    for by in [&one, &other] {
        let load = async || {
            // So that the clock is later than at the beginning.
            rt.sleep(ms(2)).await;
            by.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
            Ok::<_, ()>(Some(7))
        };
        assert_eq!(one.get_or_load(&7, load).await.ok(), Some(Some(7)));
        assert_eq!((one.get(&7).await.ok(), other.get(&7).await.ok()), (Some(None), Some(None)));
    }
    assert_eq!(one.get_or_load(&7, async || Ok::<_, ()>(Some(27))).await.ok(), Some(Some(27)));
    assert_eq!(other.get(&7).await.ok(), Some(Some(27)));
}

async fn a_node_that_missed_the_invalidation_restores_nothing<R: Runtime>(rt: R) {
    for away in 0..3 {
        let nodes = three(&rt, ms(0));
        let cache = over(&nodes, 3).tags_of(|_, value| [tag(*value)]).build(&rt);
        let cache = cache.expect("valid settings");
        cache.insert(&1, &7).await.expect("`insert` should succeed");
        cache.settled().await;
        assert_eq!(cache.get(&1).await.ok(), Some(Some(7)));
        nodes[away].set_link(Link::Down);
        cache.invalidate_tag("digit:7").await.expect("two nodes should be a quorum");
        nodes[away].set_link(Link::Up);
        assert_eq!(cache.get(&1).await.ok(), Some(None));
        cache.settled().await;
        // A loaded value replaces the outdated one.
        let layered =
            LayeredCache::builder(&cache).local_ttl(ms(60_000)).build().expect("valid settings");
        let loaded = layered.get_or_load(&1, async || Ok::<_, ()>(Some(17))).await;
        assert_eq!((loaded.ok(), layered.stats().unkept), (Some(Some(17)), 0));
        assert_eq!(cache.get(&1).await.ok(), Some(Some(17)));
        cache.settled().await;
    }
}

async fn a_lost_generation_restores_nothing<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let one = process(&rt, &node);
    one.remote().insert(&7, &7).await.expect("`insert` should succeed");
    one.remote().insert(&8, &8).await.expect("`insert` should succeed");
    one.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
    // As an engine that is full may do.
    node.clear(b"mtaio:v1:\0tag:").await.expect("`clear` should succeed");
    assert_eq!(one.remote().get_many(&[7, 8]).await.ok(), Some(vec![None, None]));
    one.remote().insert(&17, &17).await.expect("`insert` should succeed");
    assert_eq!(one.remote().get_many(&[7, 17]).await.ok(), Some(vec![None, Some(17)]));
}

/// Releases without tag support reject the value because of its marker.
async fn a_value_with_tags_is_marked<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let cache = process(&rt, &node);
    cache.insert(&7, &7).await.expect("`insert` should succeed");
    let bytes = node.get(b"mtaio:v1:7").await.ok().flatten().expect("the key should exist");
    assert_eq!(bytes[..4], *b"mt\x01\x40");
    // A cache without tags reads it, and one with tags reads values without.
    let plain =
        DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", node.clone());
    let plain = plain.build(&rt).expect("valid settings");
    assert_eq!(plain.get(&7).await.ok(), Some(Some(7)));
    plain.insert(&7, &70).await.expect("`insert` should succeed");
    let bytes = node.get(b"mtaio:v1:7").await.ok().flatten().expect("the key should exist");
    assert_eq!((bytes[3], cache.get(&7).await.ok()), (0, Some(Some(70))));
}

/// However many values have the tag, nothing is scanned. Many values take as many requests as one.
async fn an_invalidation_is_one_write<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let node = &nodes[..1];
    let cache = over(node, 1).tags_of(|_, value| [tag(*value)]).build(&rt);
    let cache = cache.expect("valid settings");
    let calls = || node[0].stats().calls;
    let layered =
        LayeredCache::builder(&cache).local_ttl(ms(60_000)).build().expect("valid settings");
    let keys: Vec<u32> = (0..100).collect();
    let load =
        async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, u64::from(key))));
    layered.get_or_load_many(&keys, load).await.expect("the load should succeed");
    assert_eq!(calls(), 5, "expected two calls for values and three for new tags");
    cache.invalidate_tag("digit:7").await.expect("`invalidate_tag` should succeed");
    assert_eq!(calls(), 6);
    let left = cache.get_many(&keys).await.expect("`get_many` should succeed");
    assert_eq!((left.iter().flatten().count(), calls()), (90, 8));
}

/// All of them, not only the first one that needs the tag.
async fn values_whose_tag_is_unreachable_are_kept_near<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let shared = over(&nodes, 1).tags_of(|_, _| ["all"]).build(&rt);
    let shared = shared.expect("valid settings");
    shared.invalidate_tag("all").await.expect("`invalidate_tag` should succeed");
    let with_tag = nodes.iter().find(|node| node.stats().calls > 0).expect("expected a match");
    with_tag.set_link(Link::Down);
    let cache = LayeredCache::builder(&shared)
        .local_ttl(ms(60_000))
        .keep_near_while_unreachable(ms(60_000))
        .build();
    let cache = cache.expect("valid settings");
    let (keys, loads) = ((0..30).collect::<Vec<u32>>(), AtomicU64::new(0));
    let load = async |keys: Vec<u32>| {
        loads.fetch_add(keys.len() as u64, Ordering::SeqCst);
        Ok::<_, ()>(keys.into_iter().map(|key| (key, 7)))
    };
    for _ in 0..2 {
        assert_eq!(cache.get_or_load_many(&keys, &load).await.ok(), Some(vec![Some(7); 30]));
        assert_eq!(loads.load(Ordering::SeqCst), 30);
    }
}
