//! What replicas keep through rolling restarts and deploys.

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, Link};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::replays::{HOUR, REPLAY, SECOND, builder, cache};
use crate::cache::shared::three;

async fn store(cache: &DistributedCache<u32, u64>, keys: &[u32], value: u64) -> bool {
    cache.insert_many(keys.iter().map(|key| (key, &value))).await.is_ok()
}

/// How many of the keys have a value.
async fn found(cache: &DistributedCache<u32, u64>, keys: &[u32]) -> usize {
    let values = cache.get_many(keys).await.expect("`get_many` should succeed");
    cache.settled().await;
    values.into_iter().flatten().count()
}

/// Restarts each node in turn, and creates 120 sessions while the first is down. Returns the fewest
/// that another instance finds at the end of any node's downtime, or afterwards.
fn sessions_in_a_rolling_restart() -> usize {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(2));
        let writer = cache(&rt, nodes);
        let keys: Vec<u32> = (2..122).collect();

        let mut fewest = keys.len();
        for (number, node) in nodes.iter().enumerate() {
            node.set_link(Link::Down);
            if number == 0 {
                assert!(store(&writer, &keys, 7).await);
            }
            rt.sleep(ms(20_500)).await;
            fewest = fewest.min(found(&cache(&rt, nodes), &keys).await);

            node.set_link(Link::Up);
        }
        rt.sleep(REPLAY).await;
        fewest.min(found(&cache(&rt, nodes), &keys).await)
    })
}

#[test]
fn three_replicas_need_no_gap_between_restarts() {
    assert_eq!(sessions_in_a_rolling_restart(), 120);
}

#[test]
fn a_tombstone_covers_an_outage_followed_by_a_deploy() {
    // With `keep_removals`, the remover never sees the value, so a setting has to cover its TTL.
    for (default_ttl, keep_removals) in [(HOUR, 60 * SECOND), (60 * SECOND, HOUR)] {
        Sim::run(0, |rt| async move {
            let nodes = three(&rt, ms(0));
            let settings = || builder(&nodes).default_ttl(default_ttl).keep_removals(keep_removals);
            let build = || settings().build(&rt).unwrap();
            let writer = build();
            writer.insert_with_ttl(&0, &7, HOUR).await.unwrap();
            writer.settled().await;

            let remover = build();
            nodes[0].set_link(Link::Down);
            remover.remove(&0).await.unwrap();
            drop(remover);

            rt.sleep(600 * SECOND).await;
            nodes[0].set_link(Link::Up);
            nodes[1].set_link(Link::Down);
            let reader = build();
            assert_eq!(reader.get(&0).await.unwrap(), None);
            reader.settled().await;
        });
    }
}
