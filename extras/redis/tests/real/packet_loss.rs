//! Real Sentinel, with packets that vanish. The `failovers` stage runs these tests.
//!
//! The nodes have the default timeouts, since how fast they recover is the point.

use std::assert_matches;
use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_test::log::Recorder;
use mtaio_test::redis::IS_VALKEY;
use mtaio_tokio::Tokio;

use crate::common::hosts::On;
use crate::namespace::{Host, heal, in_namespace};

const SECOND: Duration = Duration::from_secs(1);

struct Deployment {
    primary: Host,
    replicas: Vec<Host>,
    sentinels: [Host; 3],
}

impl Deployment {
    async fn start(on: &On, replicas: u8, settings: &str) -> Self {
        let primary = Host::redis(10, settings);
        let settings = format!("{settings}\nreplicaof {}", primary.ip_and_port());
        let replicas: Vec<_> = (0..replicas).map(|i| Host::redis(11 + i, &settings)).collect();
        on.until("no replication", async || replicas.iter().all(Host::is_replicating)).await;

        let settings = format!(
            "sentinel monitor main {} 2\n\
             sentinel down-after-milliseconds main 3000\n\
             sentinel failover-timeout main 5000\n",
            primary.ip_and_port()
        );
        let sentinels = [20, 21, 22].map(|number| Host::sentinel(number, &settings));
        let all = format!("slaves={},sentinels=3", replicas.len());
        let knows_all = |sentinel: &Host| sentinel.server.say("INFO sentinel").contains(&all);
        on.until("the sentinels don't meet", async || sentinels.iter().all(knows_all)).await;
        Self { primary, replicas, sentinels }
    }

    fn node(&self) -> RedisNode {
        let sentinels = self.sentinels.iter().map(|one| Endpoint::new(&one.ip, one.server.port()));
        let builder = RedisNode::builder("redis://app:pw@main".parse().expect("valid URL"));
        let rt = Tokio::current().expect("this should run on tokio");
        builder.sentinels(sentinels).connect(&rt).expect("valid settings")
    }

    /// Waits until the sentinels from `first` on name the same replica, and returns it.
    async fn promoted(&self, on: &On, first: usize) -> &Host {
        let is_named = |replica: &&Host| {
            let address = format!("address={},", replica.address());
            let names_it = |one: &Host| one.server.say("INFO sentinel").contains(&address);
            self.sentinels[first..].iter().all(names_it)
        };
        let mut promoted = None;
        on.until("no failover", async || {
            promoted = self.replicas.iter().find(is_named);
            promoted.is_some()
        })
        .await;
        promoted.expect("a replica was promoted")
    }
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn the_first_call_succeeds_while_the_first_sentinel_is_down() {
    in_namespace(async |on| {
        let deployment = Deployment::start(&on, 1, "").await;
        deployment.sentinels[0].vanish();

        let began = on.rt.now();
        deployment.node().ping().await.expect("it should connect within `connect_timeout`");
        println!("connected after {:?}", on.rt.now() - began);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn the_clients_of_a_sentinel_that_is_cut_off_follow_the_others() {
    in_namespace(async |on| {
        let deployment = Deployment::start(&on, 1, "").await;
        let node = deployment.node();
        node.insert(b"ada", b"36", None).await.unwrap();

        deployment.sentinels[0].cut_off();
        deployment.primary.vanish();
        let promotion = async { (deployment.promoted(&on, 1).await, on.rt.now()) };
        let writes = async || node.insert(b"ada", b"37", None).await.is_ok();
        let writing = on.until("the node should follow the other sentinels", writes);
        let ((new, promoted_at), ()) = futures_util::future::join(promotion, writing).await;

        let delay = on.rt.now() - promoted_at;
        println!("writes resumed {delay:?} after the promotion");
        assert!(delay < 10 * SECOND, "{delay:?}");
        assert_eq!(new.server.say("GET ada"), "37");
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_failover_is_logged_with_the_new_primary() {
    in_namespace(async |on| {
        // This process runs no other test.
        let log = Recorder::new(|event| event.target() == "mtaio::redis");
        tracing::subscriber::set_global_default(log.clone()).unwrap();
        let deployment = Deployment::start(&on, 1, "").await;
        let node = deployment.node();
        node.ping().await.unwrap();

        deployment.primary.vanish();
        let new = deployment.promoted(&on, 0).await;
        on.until_reachable(&node).await;

        let events = log.events();
        let [event] = &events[..] else { panic!("expected one event, found {events:?}") };
        assert!(event.field("primary").unwrap().contains(&new.address()), "{event:?}");
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn min_replicas_to_write_stops_all_writes_after_a_failover_to_the_only_replica() {
    in_namespace(async |on| {
        let deployment = Deployment::start(&on, 1, "min-replicas-to-write 1").await;
        deployment.primary.vanish();
        deployment.promoted(&on, 0).await;
        on.rt.sleep(5 * SECOND).await;

        let node = deployment.node();
        let error = node.insert(b"ada", b"36", None).await.unwrap_err();
        assert!(mtaio::with_causes(&error).contains("NOREPLICAS"), "{error}");

        heal();
        let writes = async || node.insert(b"ada", b"36", None).await.is_ok();
        on.until("writes should resume with the old primary as a replica", writes).await;
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn min_replicas_to_write_with_two_replicas_shortens_the_loss_of_writes() {
    in_namespace(async |on| {
        let deployment = Deployment::start(&on, 2, "min-replicas-to-write 1").await;
        let node = deployment.node();
        let writes = async || node.insert(b"ada", b"36", None).await.is_ok();
        on.until("the primary should accept writes", writes).await;

        deployment.primary.cut_off();
        node.insert(b"lost", b"1", None).await.expect("the old primary should still accept it");
        let new = deployment.promoted(&on, 0).await;
        let follows = async || {
            node.insert(b"ada", b"37", None).await.is_ok() && new.server.say("GET ada") == "37"
        };
        on.until("the node should move to the new primary", follows).await;
        assert_eq!(new.server.say("EXISTS lost"), ":0");
    });
}

/// Writes new keys throughout a planned failover, and counts the confirmed ones that are lost.
async fn writes_lost_by(on: &On, failover: &str) -> usize {
    IS_VALKEY.set(true);
    let deployment = Deployment::start(on, 1, "").await;
    let node = deployment.node();
    on.until_reachable(&node).await;
    let sentinel = &deployment.sentinels[0].server;
    let new_address = format!("address={},", deployment.replicas[0].address());
    // The sentinels disconnect the servers' clients, which `Server::say` doesn't survive.
    let new = on.node(&deployment.replicas[0].server);

    let mut confirmed = Vec::new();
    let mut has_started = false;
    on.until("writes should reach the new primary", async || {
        has_started = has_started || sentinel.say(failover) == "+OK";
        let is_promoted = sentinel.say("INFO sentinel").contains(&new_address);

        let key = format!("key-{}", confirmed.len()).into_bytes();
        if node.insert(&key, b"1", None).await.is_err() {
            return false;
        }
        let has_moved = is_promoted && matches!(new.get(&key).await, Ok(Some(_)));
        confirmed.push(key);
        has_moved && confirmed.len() >= 400
    })
    .await;

    let keys = Vec::from_iter(confirmed.iter().map(Vec::as_slice));
    let mut lost = 0;
    on.until("the new primary should reply", async || {
        let Ok(values) = new.get_many(&keys).await else { return false };
        lost = values.iter().filter(|value| value.is_none()).count();
        true
    })
    .await;
    println!("`{failover}` lost {lost} of {} writes", confirmed.len());
    lost
}

#[test]
#[ignore = "needs Valkey 9, nftables and network namespaces"]
fn a_coordinated_failover_on_valkey_9_loses_no_write() {
    in_namespace(async |on| {
        assert_eq!(writes_lost_by(&on, "SENTINEL FAILOVER main COORDINATED").await, 0);
    });
}

#[test]
#[ignore = "needs Valkey 9, nftables and network namespaces"]
fn a_plain_failover_on_valkey_9_loses_writes() {
    in_namespace(async |on| {
        assert!(writes_lost_by(&on, "SENTINEL FAILOVER main").await > 0);
    });
}

/// What the guide says about leases and claims in a partition.
#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_partition_has_two_leaders_and_only_a_new_token_is_the_greatest() {
    const TTL: Duration = Duration::from_secs(5);

    in_namespace(async |on| {
        let deployment = Deployment::start(&on, 1, "").await;
        let lease = |node: &RedisNode| Lease::builder(node, "work").ttl(TTL).build(&on.rt).unwrap();
        let on_old = deployment.node();
        let first = lease(&on_old).acquire().await.unwrap();

        deployment.primary.cut_off();
        deployment.promoted(&on, 0).await;
        let on_new = deployment.node();
        let survivor = lease(&on_new).acquire().await.unwrap();
        let both = first.run(survivor.run(on.rt.sleep(2 * TTL))).await;
        assert_matches!(both, Ok(Ok(())), "both should keep the lease for longer than its TTL");
        for node in [&on_old, &on_new] {
            let once = Once::builder(node, "reports").build(&on.rt).unwrap();
            assert!(once.claim("monday").await.unwrap().is_some(), "each side should get a claim");
        }

        // The side that is about to lose grants the lease once more.
        first.release().await;
        let doomed = lease(&on_old).acquire().await.unwrap();
        heal();
        let lost = survivor.run(doomed.run(on.rt.sleep(60 * SECOND))).await;
        assert_matches!(lost, Ok(Err(_)), "only the old primary's lease should end: {lost:?}");
        assert!(survivor.fence() < doomed.fence());

        survivor.release().await;
        assert!(lease(&on_new).acquire().await.unwrap().fence() > doomed.fence());
    });
}
