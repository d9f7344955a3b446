//! What an `IdempotencyLayer` learns about a cluster in which one shard evicts keys.

use mtaio::cache::CacheNode;
use mtaio_test::redis::Cluster;

use crate::common::hosts::{on_tokio, watched};
use crate::{connect_to, node_with};

#[test]
#[ignore = "needs redis-server"]
fn one_full_shard_shows_in_the_check_of_any_key() {
    watched("one_full_shard_shows_in_the_check_of_any_key", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            let node = node_with(&on, connect_to(&cluster).await).await;
            let report = node.record_risk(b"key").await.expect("the check should succeed");
            assert!(!report.evicts_soon, "{report:?}");

            for shard in &cluster.0 {
                shard.say_all(&[
                    "CONFIG SET maxmemory-policy volatile-lru",
                    "CONFIG SET maxmemory 1",
                ]);
                let is_noticed =
                    async || node.record_risk(b"key").await.is_ok_and(|report| report.evicts_soon);
                on.until("the full shard isn't noticed", is_noticed).await;
                shard.say("CONFIG SET maxmemory 0");
            }
        });
    });
}
