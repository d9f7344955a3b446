//! The replay of a tag keeps later values, resurrects no earlier ones, and ends.

use futures::future::join_all;
use mtaio::cache::{CacheNode, DistributedCache, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, in_virtual_time, ms, scaled};

use crate::cache::shared::picky::{Picky, READ_ONLY};
use crate::cache::shared::replays::{REPLAY, SECOND, builder};
use crate::cache::shared::skewed::ahead_by;
use crate::cache::shared::{Node, below, three};

/// A cache in which all values have the tag `all`.
fn cache(rt: &impl Runtime, nodes: &[Node]) -> DistributedCache<u32, u64> {
    builder(nodes).tags_of(|_, _| ["all"]).build(rt).expect("valid settings")
}

async fn evict_tags(node: &Node) {
    node.node().clear(b"mtaio:v1:\0tag:").await.expect("`clear` should succeed");
}

in_virtual_time!(
    seeds = 10;
    concurrent_inserts_after_a_failed_invalidation_all_remain,
    an_expired_invalidation_does_not_hide_later_values,
);

async fn concurrent_inserts_after_a_failed_invalidation_all_remain<R: Runtime>(rt: R) {
    // The first replay is due after a second.
    for (count, is_evicted, delay) in
        [(1, false, 0), (1, true, 0), (1, false, 997), (1, true, 997), (3, false, 0)]
    {
        let nodes = &three(&rt, ms(2))[..count];
        let [writer, reader] = [(); 2].map(|()| cache(&rt, nodes));
        writer.insert(&20, &7).await.expect("`insert` should succeed");
        writer.settled().await;

        nodes.iter().for_each(|node| node.set_link(Link::Down));
        writer.invalidate_tag("all").await.expect_err("should fail during the outage");
        nodes.iter().for_each(|node| node.set_link(Link::Up));
        if is_evicted {
            evict_tags(&nodes[0]).await;
        }

        rt.sleep(ms(delay)).await;
        let keys: Vec<u32> = (0..20).collect();
        let inserted = join_all(keys.iter().map(|key| writer.insert(key, &8))).await;
        assert!(inserted.iter().all(Result::is_ok));
        for cache in [&writer, &reader] {
            let values = cache.get_many(&keys).await.expect("`get_many` should succeed");
            assert_eq!(values, [Some(8); 20], "{count}, {is_evicted}, {delay}");
            assert_eq!(cache.get(&20).await.ok(), Some(None));
            rt.sleep(REPLAY).await;
        }
    }
}

/// One instance's invalidation stays pending while two instances insert, invalidate and read, and
/// the node evicts the tag. Either clock may be ahead. Each value is its step's number.
#[test]
fn a_pending_invalidation_never_resurrects_a_value() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(500))), |rt| async move {
        let nodes = &three(&rt, ms(2))[..1];
        let caches = [(); 2].map(|()| cache(&ahead_by(&rt, 60 * below(&rt, 2) as u64), nodes));
        if below(&rt, 2) == 0 {
            caches[1].insert(&0, &0).await.unwrap();
        }
        // Either the request or the reply is lost.
        nodes[0].cut_after(below(&rt, 2) as u64, Link::Down);
        caches[0].invalidate_tag("all").await.unwrap_err();
        nodes[0].set_link(Link::Up);

        let mut invalidated_at = None;
        for step in 1..30 {
            rt.sleep(ms(1 + below(&rt, 60) as u64)).await;
            let cache = &caches[below(&rt, 2)];
            match below(&rt, 4) {
                0 => evict_tags(&nodes[0]).await,
                1 => {
                    caches[1].invalidate_tag("all").await.unwrap();
                    invalidated_at = Some(step);
                }
                _ => cache.insert(&(below(&rt, 4) as u32), &step).await.unwrap(),
            }
            for value in cache.get_many(&[0, 1, 2, 3]).await.unwrap().into_iter().flatten() {
                assert!(Some(value) > invalidated_at, "{value} is back at step {step}");
            }
        }
        rt.sleep(REPLAY).await;
    });
}

#[test]
fn the_replay_of_an_expired_tag_ends() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(2));
        let build = || builder(nodes).default_ttl(20 * SECOND).build(&rt);
        let [remover, cache] = [build().unwrap(), build().unwrap()];
        nodes[0].set_link(Link::Down);
        remover.invalidate_tag("one").await.unwrap();
        rt.sleep(300 * SECOND).await;

        let loads_in_five_seconds = async || {
            let mut loads = 0;
            for _ in 0..250 {
                if cache.get(&1).await.unwrap().is_none() {
                    cache.insert(&1, &7).await.unwrap();
                    loads += 1;
                }
                rt.sleep(ms(20)).await;
            }
            loads
        };
        nodes[0].set_link(Link::Up);
        assert!(loads_in_five_seconds().await > 0);
        cache.insert(&1, &7).await.unwrap();
        assert_eq!(loads_in_five_seconds().await, 0);
        assert_eq!(remover.stats().removals_pending, 0);
    });
}

async fn an_expired_invalidation_does_not_hide_later_values<R: Runtime>(rt: R) {
    for (away, is_readable) in (0..3).flat_map(|away| [(away, false), (away, true)]) {
        let nodes = &[(); 3].map(|()| Picky::new(&rt)[0].clone());
        let [remover, other] = [(); 2]
            .map(|()| builder(nodes).default_ttl(20 * SECOND).build(&rt).expect("valid settings"));
        nodes[away].reject(READ_ONLY);
        nodes[away].node.set_link(if is_readable { Link::Up } else { Link::Down });
        remover.invalidate_tag("one").await.expect("two nodes are up");
        rt.sleep(300 * SECOND).await;

        for (writer, reader, value) in [(&other, &remover, 7), (&remover, &other, 8)] {
            writer.insert(&1, &value).await.expect("two nodes are up");
            assert_eq!(reader.get(&1).await.ok(), Some(Some(value)), "{away}, {is_readable}");
            join_all([writer.settled(), reader.settled()]).await;
        }
    }
}
