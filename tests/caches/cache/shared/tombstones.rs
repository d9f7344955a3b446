//! With replication, a tombstone outlives the value that it hides.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCacheBuilder, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::{Node, over, three};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

fn sessions(nodes: &[Node], replicas: usize) -> DistributedCacheBuilder<u32, u64> {
    over(nodes, replicas).namespace("sessions")
}

async fn a_removal_holds_after_its_replay_is_lost<R: Runtime>(rt: R) {
    // The sessions' TTL, and when they are read again.
    for (ttl, later) in [(Some(5 * MINUTE), 4 * MINUTE), (Some(DAY), DAY - MINUTE), (None, 9 * DAY)]
    {
        let nodes = three(&rt, ms(2));
        let process = || sessions(&nodes, 3).build(&rt).expect("valid settings");
        let writer = process();
        for id in 0..30 {
            writer.insert_with_ttl(&id, &1, ttl).await.expect("all nodes are up");
        }
        writer.settled().await;

        let remover = process();
        assert_eq!(remover.get(&0).await.ok(), Some(Some(1)));
        nodes[0].set_link(Link::Down);
        remover.remove_many(&Vec::from_iter(0..30)).await.expect("two nodes are up");
        remover.settled().await;
        drop(remover);
        nodes[0].set_link(Link::Up);
        rt.sleep(later).await;

        let reader = process();
        let mut returned = 0;
        for id in 0..30 {
            returned += reader.get(&id).await.expect("all nodes are up").unwrap_or(0);
        }
        reader.settled().await;
        assert_eq!(returned, 0, "no session should return, with a TTL of {ttl:?}");
    }
}

async fn a_tombstone_expires_once_it_has_nothing_to_hide<R: Runtime>(rt: R) {
    for (replicas, lifetime) in [(1, MINUTE), (3, 6 * MINUTE)] {
        let nodes = three(&rt, Duration::ZERO);
        let cache = sessions(&nodes[..replicas], replicas).build(&rt).expect("valid settings");
        cache.remove(&7).await.expect("all nodes are up");

        for (wait, is_kept) in [(lifetime - ms(2_000), true), (ms(4_000), false)] {
            rt.sleep(wait).await;
            let stored = nodes[0].get(b"sessions:v1:7").await.expect("the node is up");
            assert_eq!(stored.is_some(), is_kept, "with {replicas} replicas");
        }
    }
}

mtaio_test::in_virtual_time!(
    seeds = 10;
    a_removal_holds_after_its_replay_is_lost,
    a_tombstone_expires_once_it_has_nothing_to_hide,
);

#[test]
fn replicas_without_a_ttl_require_keep_removals() {
    Sim::run(0, async |rt| {
        let nodes = three(&rt, Duration::ZERO);
        let forever = |replicas| sessions(&nodes, replicas).default_ttl(None);
        let error = forever(3).build(&rt).expect_err("`keep_removals` should be required");
        assert_eq!(error.field(), "keep_removals");
        assert!(forever(3).keep_removals(MINUTE).build(&rt).is_ok());
        assert!(forever(1).build(&rt).is_ok());
    });
}
