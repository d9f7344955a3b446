//! A real cluster, with packets that vanish. The `failovers` stage runs these tests.
//!
//! The node has the default timeouts, and its user has only the permissions that the guide lists.

mod host_names;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use mtaio::cache::CacheNode;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime, RuntimeExt, Task};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis_rs::RedisRsNode;
use mtaio_runtime::Instant;
use mtaio_test::caches::node_contract;
use mtaio_test::ms;
use mtaio_test::redis::Cluster;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;

use crate::common::hosts::{On, PATIENCE};
use crate::common::limits::limits_are_shared;
use crate::namespace::{Host, heal, in_namespace};

const SECOND: Duration = Duration::from_secs(1);
const SLOTS: usize = 16_384;

struct Shards {
    primaries: Vec<Host>,
    /// The first primary's replica. The others have none.
    replica: Host,
}

impl Shards {
    async fn start(on: &On, count: u8) -> Self {
        Self::announcing(on, count, |number| format!("cluster-announce-ip 127.0.0.{number}")).await
    }

    /// `endpoint` returns the settings that say how clients reach the host with that number.
    async fn announcing(on: &On, count: u8, endpoint: fn(u8) -> String) -> Self {
        let start = |number| {
            let settings = format!(
                "cluster-enabled yes\n{}\n\
                 cluster-node-timeout 5000\ncluster-require-full-coverage no",
                endpoint(number)
            );
            Host::redis(number, &settings)
        };
        let primaries: Vec<_> = (10..10 + count).map(start).collect();
        let replica = start(30);
        for (i, Host { server, .. }) in primaries.iter().enumerate() {
            let [first, end] = [i, i + 1].map(|i| i * SLOTS / primaries.len());
            server.say(&format!("CLUSTER SET-CONFIG-EPOCH {}", i + 1));
            assert_eq!(server.say(&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1)), "+OK");
            assert_eq!(server.say(&format!("CLUSTER MEET {}", replica.ip_and_port())), "+OK");
        }

        let replicate = format!("CLUSTER REPLICATE {}", primaries[0].server.say("CLUSTER MYID"));
        on.until("the replica doesn't join", async || replica.server.say(&replicate) == "+OK")
            .await;
        let is_ready = |Host { server, .. }: &Host| {
            let info = server.say("CLUSTER INFO");
            info.contains("cluster_state:ok")
                && info.contains(&format!("cluster_slots_ok:{SLOTS}"))
                && server.say("CLUSTER NODES").contains("slave")
        };
        on.until("the cluster doesn't start", async || {
            replica.is_replicating() && primaries.iter().chain([&replica]).all(is_ready)
        })
        .await;
        Self { primaries, replica }
    }

    /// A key on that shard. A job queue of this name is on the same shard.
    fn key(&self, shard: usize) -> String {
        let server = &self.primaries[shard].server;
        let mut keys = (0..1_000).map(|i| format!("key-{i}"));
        keys.find(|key| server.say(&format!("EXISTS {key}")) == ":0").expect("it should have slots")
    }

    /// Waits until the replica is a primary, and returns that time.
    async fn promotion(&self, on: &On) -> Instant {
        on.until("no failover", async || self.replica.is_primary()).await;
        on.rt.now()
    }

    /// How often the servers have answered `CLUSTER SLOTS`.
    fn listings(&self) -> u32 {
        let count = |host: &Host| {
            let stats = host.server.say("INFO commandstats");
            let (_, rest) = stats.split_once("cmdstat_cluster|slots:calls=")?;
            rest.split(',').next()?.parse::<u32>().ok()
        };
        self.primaries.iter().chain([&self.replica]).filter_map(count).sum()
    }
}

struct Service {
    on: On,
    node: RedisRsNode<ClusterConnection>,
    connects: Arc<AtomicU32>,
}

impl Service {
    async fn connect(on: &On, shards: &Shards) -> Self {
        let urls = shards.primaries.iter().map(|host| format!("redis://app:pw@{}", host.address()));
        Self::connect_with(on, ClusterClient::new(urls).expect("valid URLs")).await
    }

    async fn connect_with(on: &On, client: ClusterClient) -> Self {
        let connects = Arc::<AtomicU32>::default();
        let counted = Arc::clone(&connects);
        let connect = async move || {
            counted.fetch_add(1, Ordering::Relaxed);
            client.get_async_connection().await
        };
        let node = RedisRsNode::connect(&on.rt, connect).await.expect("should connect");

        // The node lists the primaries in the background.
        on.rt.sleep(SECOND).await;
        Self { on: on.clone(), node, connects }
    }

    fn reconnects(&self) -> u32 {
        self.connects.load(Ordering::Relaxed) - 1
    }

    /// Reads a key of a healthy shard ten times a second.
    fn read_steadily(&self, key: String) -> Reader {
        let rt = self.on.rt.clone();
        let node = self.node.clone();
        let stop = CancellationToken::new();
        let token = stop.clone();
        let task = self.on.rt.spawn(async move {
            let mut errors = Vec::new();
            while !token.is_cancelled() {
                errors.extend(node.get(key.as_bytes()).await.err().map(|error| error.to_string()));
                rt.sleep(ms(100)).await;
            }
            errors
        });
        Reader { stop, task }
    }

    /// Reads `key` for `time`, and drops each call after `patience`. Returns how many got no reply.
    async fn call_for(&self, time: Duration, key: &str, patience: Duration) -> u32 {
        let rt = &self.on.rt;
        let end = rt.now() + time;
        let mut unanswered = 0;
        while rt.now() < end {
            let result = timeout(rt, patience, self.node.get(key.as_bytes())).await;
            unanswered += u32::from(!matches!(result, Ok(Ok(_))));
            rt.sleep(ms(50)).await;
        }
        unanswered
    }

    async fn until_writable(&self, key: &str) {
        let writes = async || self.node.insert(key.as_bytes(), b"1", None).await.is_ok();
        self.on.until("the shard should be usable again", writes).await;
    }
}

struct Reader {
    stop: CancellationToken,
    task: Task<Vec<String>>,
}

impl Reader {
    async fn assert_no_failure(self) {
        self.stop.cancel();
        let errors = self.task.await.expect("the reader should not panic");
        assert_eq!(errors, [""; 0], "calls to a healthy shard should not fail");
    }
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn pushes_resume_within_ten_seconds_of_the_promotion() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let service = Service::connect(&on, &shards).await;
        let store = RedisJobs::new(&service.node);
        let queue = JobQueue::<u32>::builder(shards.key(0)).build(&on.rt, store).unwrap();
        queue.push(&0).await.unwrap();
        let reader = service.read_steadily(shards.key(1));

        // The healthy shard replies between any two pushes that time out.
        shards.primaries[0].vanish();
        let pushing = on.until("a push should succeed", async || queue.push(&1).await.is_ok());
        let (promoted_at, ()) = join(shards.promotion(&on), pushing).await;

        let delay = on.rt.now() - promoted_at;
        println!("a push succeeded {delay:?} after the promotion");
        assert!(delay < 10 * SECOND, "{delay:?}");
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 1);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn jobs_resume_within_ten_seconds_of_the_promotion() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let service = Service::connect(&on, &shards).await;
        let store = RedisJobs::new(&service.node);
        let queue = JobQueue::<u32>::builder(shards.key(0)).build(&on.rt, store).unwrap();
        let reader = service.read_steadily(shards.key(1));

        shards.primaries[0].vanish();
        let has_run = CancellationToken::new();
        let run = queue.run(1, async |_job: Job<u32>| {
            has_run.cancel();
            Ok::<(), String>(())
        });
        let pushing = on.until("a push should succeed", async || queue.push(&1).await.is_ok());
        let working = timeout(&on.rt, PATIENCE, run.until(&has_run).into_future());
        let (promoted_at, ((), report)) = join(shards.promotion(&on), join(pushing, working)).await;

        let delay = on.rt.now() - promoted_at;
        println!("a job ran {delay:?} after the promotion");
        assert!(has_run.is_cancelled() && delay < 10 * SECOND, "{delay:?}, {report:?}");
        reader.assert_no_failure().await;
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_node_that_was_idle_during_the_failover_follows_it() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let key = shards.key(0);
        let service = Service::connect(&on, &shards).await;
        shards.primaries[0].vanish();
        shards.promotion(&on).await;
        on.rt.sleep(SECOND).await;

        let began = on.rt.now();
        let reader = service.read_steadily(shards.key(1));
        service.until_writable(&key).await;
        let delay = on.rt.now() - began;
        println!("writes resumed {delay:?} after the first call");
        assert!(delay < 10 * SECOND, "{delay:?}");
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 1);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_failover_while_another_shard_is_dead_is_followed_when_that_shard_returns() {
    in_namespace(async |on| {
        // The other three are a majority.
        let shards = Shards::start(&on, 5).await;
        let [replaced, dead, healthy] = [0, 1, 2].map(|shard| shards.key(shard));
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(healthy);

        shards.primaries[0].vanish();
        shards.primaries[1].vanish();
        shards.promotion(&on).await;
        service.call_for(15 * SECOND, &dead, PATIENCE).await;

        heal();
        shards.primaries[0].vanish();
        service.until_writable(&replaced).await;
        reader.assert_no_failure().await;
    });
}

/// What the guide advises for a service that doesn't use the dead shard.
#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_restart_follows_a_failover_while_another_shard_is_dead() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 5).await;
        let [replaced, healthy] = [0, 2].map(|shard| shards.key(shard));
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(healthy.clone());

        shards.primaries[0].vanish();
        shards.primaries[1].vanish();
        shards.promotion(&on).await;
        service.call_for(15 * SECOND, &replaced, PATIENCE).await;
        let stuck = service.node.get(replaced.as_bytes()).await;
        assert!(stuck.is_err(), "the guide says that the node doesn't follow this failover");
        reader.assert_no_failure().await;

        let restarted = Service::connect(&on, &shards).await;
        let reader = restarted.read_steadily(healthy);
        restarted.node.insert(replaced.as_bytes(), b"1", None).await.unwrap();
        assert_eq!(restarted.call_for(10 * SECOND, &replaced, PATIENCE).await, 0);
        reader.assert_no_failure().await;
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_dead_shard_causes_no_reconnect() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let dead = shards.key(2);
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(shards.key(1));

        shards.primaries[2].vanish();
        assert!(service.call_for(20 * SECOND, &dead, PATIENCE).await > 3);
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 0);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn many_callers_of_a_dead_shard_fail_no_call_to_a_healthy_one() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let dead = shards.key(2);
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(shards.key(1));

        // Their calls time out together, without a reply in between.
        shards.primaries[2].vanish();
        join_all((0..10).map(|_| service.call_for(20 * SECOND, &dead, PATIENCE))).await;
        reader.assert_no_failure().await;
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn many_callers_replace_a_connection_that_a_firewall_drops() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let dropped = shards.key(2);
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(shards.key(1));

        shards.primaries[2].forget_connections();
        join_all((0..10).map(|_| service.until_writable(&dropped))).await;
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 1);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_slow_shard_causes_no_reconnect() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let slow = shards.key(0);
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(shards.key(1));

        // The server keeps talking to the other servers.
        assert_eq!(shards.primaries[0].server.say("CLIENT PAUSE 10000"), "+OK");
        assert!(service.call_for(12 * SECOND, &slow, PATIENCE).await > 3);
        service.until_writable(&slow).await;
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 0);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn hedged_calls_cause_no_reconnect_and_few_listings() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let slow = shards.key(0);
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(shards.key(1));

        let before = shards.listings();
        let began = on.rt.now();
        let mut dropped = 0;
        for _ in 0..20 {
            shards.primaries[0].server.say("CLIENT PAUSE 300");
            dropped += service.call_for(ms(400), &slow, ms(20)).await;
        }

        // One check every 2 s, which may repeat a slow request.
        let listings = u64::from(shards.listings() - before);
        assert!(dropped > 20 && listings <= (on.rt.now() - began).as_secs(), "{listings}");
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 0);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_planned_failover_causes_at_most_one_reconnect() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let [moved, slow, healthy] = [0, 1, 2].map(|shard| shards.key(shard));
        let service = Service::connect(&on, &shards).await;
        let reader = service.read_steadily(healthy);

        assert_eq!(shards.replica.server.say("CLUSTER FAILOVER"), "+OK");
        shards.promotion(&on).await;
        service.until_writable(&moved).await;
        for _ in 0..25 {
            shards.primaries[1].server.say("CLIENT PAUSE 300");
            service.call_for(ms(400), &slow, ms(20)).await;
        }

        reader.assert_no_failure().await;
        assert!(service.reconnects() <= 1, "{}", service.reconnects());
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn resharding_causes_no_reconnect() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let [moving, healthy] = [0, 1].map(|shard| shards.key(shard));
        let service = Service::connect(&on, &shards).await;
        service.until_writable(&moving).await;
        let readers = [healthy, moving.clone()].map(|key| service.read_steadily(key));

        // Dropped calls make the node list the primaries between the moves.
        let cluster = Cluster(shards.primaries.into_iter().map(|host| host.server).collect());
        for _ in 0..4 {
            cluster.move_slots(std::slice::from_ref(&moving));
            for server in &cluster.0 {
                server.say("CLIENT PAUSE 300");
            }
            assert!(service.call_for(2 * SECOND, &moving, ms(20)).await > 0);
        }

        for reader in readers {
            reader.assert_no_failure().await;
        }
        assert_eq!(service.reconnects(), 0);
    });
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn answered_calls_need_only_the_documented_permissions_and_no_listing() {
    in_namespace(async |on| {
        let shards = Shards::start(&on, 3).await;
        let service = Service::connect(&on, &shards).await;
        assert!(shards.listings() <= 2, "expected one by the `redis` crate, and one by the node");

        let before = shards.listings();
        assert_eq!(service.call_for(5 * SECOND, &shards.key(0), PATIENCE).await, 0);
        assert_eq!(shards.listings(), before);

        let node = service.node.with_timeout(PATIENCE);
        node_contract::everything_works(&on.rt, &node).await;
        limits_are_shared(&on.rt, &node, &node).await;
    });
}
