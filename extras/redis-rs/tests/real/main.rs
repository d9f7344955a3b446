//! Tests with real servers, which need `redis-server`, and with a stand-in in `leaving_callers`.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod busy_shard;
mod caches;
#[path = "../../../redis/tests/common/mod.rs"]
mod common;
mod eviction;
mod filled;
mod leaving_callers;
#[cfg(target_os = "linux")]
#[path = "../../../redis/tests/common/namespace.rs"]
mod namespace;
#[cfg(target_os = "linux")]
mod packet_loss;
mod passwords;
#[cfg(target_os = "linux")]
#[path = "../../../redis/tests/common/permissions.rs"]
mod permissions;
mod streams;

use std::assert_matches;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use mtaio::cache::{CacheNode, DistributedCache, NodeError};
use mtaio::time::Deadline;
use mtaio::{CancellationToken, Retryable, RuntimeExt};
use mtaio_jobs::conformance::Suite;
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis_rs::RedisRsNode;
use mtaio_test::caches::node_contract;
use mtaio_test::ms;
use mtaio_test::redis::{Cluster, Network, Server};
use redis::aio::{ConnectionLike, ConnectionManager, MultiplexedConnection};
use redis::cluster::{ClusterClient, ClusterClientBuilder};
use redis::cluster_async::ClusterConnection;
use redis::{Client, Cmd, RedisFuture, Value};

use crate::common::hosts::{On, PATIENCE, on_tokio, watched};
use crate::common::limits::limits_are_shared;

/// Returns a node that gets the same connection whenever it reconnects.
async fn node_with<C>(on: &On, connection: C) -> RedisRsNode<C>
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    let connect = async move || Ok::<_, Infallible>(connection.clone());
    let Ok(node) = RedisRsNode::connect(&on.rt, connect).await;
    node.with_timeout(PATIENCE)
}

async fn connect(server: &Server, parameters: &str) -> ConnectionManager {
    connect_to_port(server.port(), parameters).await
}

async fn connect_to_port(port: u16, parameters: &str) -> ConnectionManager {
    let url = format!("redis://127.0.0.1:{port}{parameters}");
    let client = Client::open(url).expect("valid URL");
    let config = redis::aio::ConnectionManagerConfig::new()
        .set_response_timeout(Some(PATIENCE))
        .set_connection_timeout(Some(PATIENCE))
        .set_number_of_retries(2);
    ConnectionManager::new_with_config(client, config).await.expect("should connect")
}

#[test]
#[ignore = "needs redis-server"]
fn one_server() {
    watched("one_server", || {
        on_tokio(async |on| {
            let mut server = Server::start();
            for parameters in ["", "?protocol=resp3"] {
                let node = node_with(&on, connect(&server, parameters).await).await;
                node_contract::everything_works(&on.rt, &node).await;
            }
            let network = Network::to(server.port(), ms(10));
            let node = node_with(&on, connect_to_port(network.port, "").await).await;
            node_contract::many_keys_are_loaded_together(&on.rt, node).await;
            let one = node_with(&on, connect(&server, "").await).await;
            let other = node_with(&on, connect(&server, "").await).await;
            limits_are_shared(&on.rt, &one, &other).await;

            let node = node_with(&on, connect(&server, "").await).await.with_max_size(4_000_000);
            let error = node
                .insert(b"key", &[1; 4_000_000], None)
                .await
                .expect_err("the size limit should apply");
            assert_matches!(error, NodeError::TooLarge { limit: 4_000_000, .. });
            server.say("CONFIG SET proto-max-bulk-len 2mb");
            let error = node
                .insert(b"key", &[1; 3_000_000], None)
                .await
                .expect_err("the size limit should apply");
            assert_matches!(error, NodeError::TooLarge { limit: 2_097_152, .. });

            server.say("LPUSH list 1");
            let error =
                node.get(b"list").await.expect_err("a key of another type should be an error");
            assert_matches!(&error, NodeError::Refused { reason } if reason.starts_with("WRONGTYPE"));
            server.say("CONFIG SET maxmemory 1");
            let error = node.insert(b"key", b"1", None).await.unwrap_err();
            assert_matches!(error, NodeError::Full { .. });

            server.kill();
            let error = node.get(b"key").await.unwrap_err();
            assert!(error.is_fault() && error.is_retryable(), "{error}");
            server.restart();
            on.until_reachable(&node).await;
        });
    });
}

fn client(cluster: &Cluster) -> ClusterClient {
    let urls = cluster.0.iter().map(|server| format!("redis://127.0.0.1:{}", server.port()));
    let client = ClusterClientBuilder::new(urls).retries(1).response_timeout(PATIENCE).build();
    client.expect("valid settings")
}

async fn connect_to(cluster: &Cluster) -> ClusterConnection {
    client(cluster).get_async_connection().await.expect("should connect")
}

/// A connection that can die silently.
#[derive(Clone)]
struct Mortal {
    connection: MultiplexedConnection,
    is_dead: Arc<AtomicBool>,
}

impl ConnectionLike for Mortal {
    fn req_packed_command<'a>(&'a mut self, cmd: &'a Cmd) -> RedisFuture<'a, Value> {
        if self.is_dead.load(Ordering::Relaxed) {
            return Box::pin(std::future::pending());
        }
        self.connection.req_packed_command(cmd)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a redis::Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.connection.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}

/// Connects to the server's current port, and tracks whether each connection is alive.
#[derive(Clone, Default)]
struct Opener {
    port: Arc<AtomicU16>,
    lives: Arc<Mutex<Vec<Arc<AtomicBool>>>>,
}

impl Opener {
    async fn open(self) -> redis::RedisResult<Mortal> {
        let client = Client::open(("127.0.0.1", self.port.load(Ordering::Relaxed)))?;
        let connection = client.get_multiplexed_async_connection().await?;
        let is_dead = Arc::<AtomicBool>::default();
        self.lives.lock().expect("the lock should not be poisoned").push(Arc::clone(&is_dead));
        Ok(Mortal { connection, is_dead })
    }

    fn count(&self) -> usize {
        self.lives.lock().expect("the lock should not be poisoned").len()
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_dead_connection_is_replaced() {
    watched("a_dead_connection_is_replaced", || {
        on_tokio(async |on| {
            let (mut server, opener) = (Server::start(), Opener::default());
            opener.port.store(server.port(), Ordering::Relaxed);
            let connect = {
                let opener = opener.clone();
                move || opener.clone().open()
            };
            // In a task, to check that the future is `Send`.
            let rt = on.rt.clone();
            let node = on.rt.spawn(async move { RedisRsNode::connect(&rt, connect).await });
            let node = node.await.unwrap().unwrap();
            let node = node.with_timeout(PATIENCE);
            node.insert(b"ada", b"36", None).await.unwrap();
            let node = node.with_timeout(ms(200));

            opener.lives.lock().unwrap()[0].store(true, Ordering::Relaxed);
            for _ in 0..2 {
                // A caller with a shorter deadline drops its call, which counts too.
                let patience = Deadline::after(&on.rt, ms(150));
                let error = patience.run(&on.rt, node.get(b"ada")).await;
                assert!(!matches!(error, Ok(Ok(_))), "{error:?}");
                assert_eq!(opener.count(), 1, "a slow connection should not be replaced");
            }
            on.until("it stays", async || node.get(b"ada").await.is_ok()).await;
            let connections = opener.count();
            assert!(connections > 1);

            // So does a connection that does not reconnect by itself.
            server.restart();
            on.until("it stays", async || node.get(b"ada").await.is_ok()).await;
            assert!(opener.count() > connections);

            // After a failover, the connection may point to a replica.
            let primary = Server::start();
            server.say(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
            opener.port.store(primary.port(), Ordering::Relaxed);
            let error =
                node.insert(b"ada", b"37", None).await.expect_err("a replica should reject writes");
            assert!(error.is_retryable(), "{error}");
            on.until("it stays", async || node.insert(b"ada", b"37", None).await.is_ok()).await;
            assert_eq!(primary.say("GET ada"), "37");
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_manager_whose_login_has_failed_is_replaced() {
    watched("a_manager_whose_login_has_failed_is_replaced", || {
        on_tokio(async |on| {
            let server = Server::start();
            server.say("ACL SETUSER shop on >secret ~* +@all");
            let client = Client::open(format!("redis://shop:secret@127.0.0.1:{}", server.port()));
            let client = client.unwrap();
            let config = redis::aio::ConnectionManagerConfig::new().set_number_of_retries(1);
            let connect =
                move || ConnectionManager::new_with_config(client.clone(), config.clone());
            let node = RedisRsNode::connect(&on.rt, connect).await.unwrap().with_timeout(ms(500));
            on.until_reachable(&node).await;

            server.say_all(&["ACL SETUSER shop off", "CLIENT KILL USER shop"]);
            let is_refused = async || matches!(node.ping().await, Err(NodeError::Refused { .. }));
            on.until("the login should fail", is_refused).await;

            server.say("ACL SETUSER shop on");
            on.until_reachable(&node).await;
        });
    });
}

/// In some versions of the `redis` crate, this kills the connection.
#[test]
#[ignore = "needs redis-server"]
fn slots_move_under_load() {
    watched("slots_move_under_load", || {
        let cluster = Arc::new(Cluster::start(3));
        let _replicas = cluster.add_replicas();
        on_tokio(async |on| {
            let client = client(&cluster);
            let connect = async move || client.get_async_connection().await;
            let node = RedisRsNode::connect(&on.rt, connect).await.unwrap();
            let keys: Vec<String> = (0..30).map(|i| format!("key-{i}")).collect();
            for key in &keys {
                node.insert(key.as_bytes(), b"0", None).await.unwrap();
            }
            let is_over = Arc::<AtomicBool>::default();
            let callers: Vec<_> = (0..50)
                .map(|i| {
                    let (node, keys, is_over) = (node.clone(), keys.clone(), Arc::clone(&is_over));
                    on.rt.spawn(async move {
                        let (mut done, mut failed) = (0_u32, 0_u32);
                        for key in keys.iter().cycle().skip(i) {
                            // On a busy machine, a caller may make few calls while the slots move.
                            if is_over.load(Ordering::Relaxed) && done >= 30 {
                                break;
                            }
                            match node.insert(key.as_bytes(), key.as_bytes(), None).await {
                                Ok(()) => done += 1,
                                Err(error) => {
                                    assert!(error.is_retryable(), "{error}");
                                    failed += 1;
                                }
                            }
                        }
                        (done, failed)
                    })
                })
                .collect();
            let moving = Arc::clone(&cluster);
            let moved = keys.clone();
            let moving = on.rt.unblock(move || (0..3).for_each(|_| moving.move_slots(&moved)));
            moving.await.unwrap();
            let all_work = async || {
                let reads = keys.iter().map(|key| node.get(key.as_bytes()));
                futures_util::future::join_all(reads).await.iter().all(Result::is_ok)
            };
            on.until("the connection is dead", all_work).await;
            is_over.store(true, Ordering::Relaxed);
            let (mut done, mut failed) = (0, 0);
            for caller in callers {
                let (of_caller, errors) = caller.await.unwrap();
                (done, failed) = (done + of_caller, failed + errors);
            }
            println!("{done} calls succeeded, {failed} failed");
            assert!(done > failed, "{done} calls succeeded, {failed} failed");
            for key in &keys {
                let value = node.get(key.as_bytes()).await.unwrap();
                assert_eq!(value.as_deref(), Some(key.as_bytes()));
            }
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_cluster() {
    watched("a_cluster", || {
        let mut cluster = Cluster::start(3);
        on_tokio(async |on| {
            let node = node_with(&on, connect_to(&cluster).await).await;
            node_contract::everything_works(&on.rt, &node).await;

            let cache = DistributedCache::<u32, String>::builder().node("cache", node.clone());
            let cache = cache.namespace("users").build(&on.rt).unwrap();
            for user in 0..100 {
                cache.insert(&user, &user.to_string()).await.unwrap();
            }
            assert_eq!(cache.get(&7).await.unwrap().as_deref(), Some("7"));
            for server in &cluster.0 {
                assert_ne!(server.say("DBSIZE"), ":0", "each shard should have keys");
            }
            cache.clear().await.unwrap();
            for server in &cluster.0 {
                let left = server.say("DBSIZE");
                assert!(
                    left == ":0" || left == ":1",
                    "only the marker of `clear` should remain, found {left} keys"
                );
            }

            let other = node_with(&on, connect_to(&cluster).await).await;
            limits_are_shared(&on.rt, &node, &other).await;
            node_contract::values_leave_with_their_tag(&on.rt, [node.clone(), other]).await;

            let prefixed = node.clone().with_key_prefix("app:").unwrap();
            let prefixed = prefixed.with_max_size(8 << 20);
            node.insert(b"other", b"1", None).await.unwrap();
            prefixed.insert(b"ada", b"36", None).await.unwrap();
            assert!(node.get(b"app:ada").await.unwrap().is_some());
            prefixed.clear(b"").await.unwrap();
            let left = node.get_many(&[b"app:ada", b"other"]).await.unwrap();
            assert_eq!(left, [None, Some(b"1".to_vec())]);

            // A connection to one shard is not enough.
            let shard = node_with(&on, connect(&cluster.0[0], "").await).await;
            let text = shard.clear(b"").await.unwrap_err().to_string();
            assert!(text.contains("one of 3 shards"), "{text}");

            cluster.0[2].kill();
            for prefix in [&b""[..], b"users"] {
                let error = node.clear(prefix).await.unwrap_err();
                assert!(error.is_retryable(), "{error}");
            }
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn jobs_are_on_a_cluster_whose_slots_move() {
    const JOBS: u32 = 400;

    watched("jobs_are_on_a_cluster_whose_slots_move", || {
        let cluster = Arc::new(Cluster::start(3));
        on_tokio(async |on| {
            let client = client(&cluster);
            let connect = async move || client.get_async_connection().await;
            let node = RedisRsNode::connect(&on.rt, connect).await.unwrap();
            Suite::new(&on.rt).steps(40).check(async || RedisJobs::new(&node)).await;

            let builder = JobQueue::<u32>::builder("moving").max_attempts(1_000);
            let queue = builder.build(&on.rt, RedisJobs::new(&node)).unwrap();
            let (stop, done) = (CancellationToken::new(), Mutex::new(Vec::new()));
            let run = queue.run(8, async |job: Job<u32>| {
                let mut done = done.lock().unwrap();
                done.push((*job % 4, *job));
                if done.len() == JOBS as usize {
                    stop.cancel();
                }
                Ok::<(), String>(())
            });
            let pushing = async {
                for job in 0..JOBS {
                    // The call fails while the slot moves.
                    while let Err(error) = queue.push(&job).id(job).key(job % 4).await {
                        assert!(error.is_retryable(), "{error}");
                        on.rt.sleep(ms(10)).await;
                    }
                    on.rt.sleep(ms(5)).await;
                }
            };
            let moving = Arc::clone(&cluster);
            let moving = on.rt.unblock(move || {
                let parts = [
                    "",
                    ":jobs",
                    ":payloads",
                    ":lines",
                    ":ready",
                    ":delayed",
                    ":running",
                    ":dead",
                    ":ended",
                    ":succeeded",
                ];
                let keys = parts.map(|part| format!("mtaio:jobs:{{moving}}{part}"));
                (0..6).for_each(|_| moving.move_slot(&keys));
            });
            let all = futures_util::future::join3(run.until(&stop).into_future(), pushing, moving);
            let (report, (), moved) = all.await;
            moved.unwrap();
            assert!(report.error.is_none() && report.lost == 0, "{report:?}");
            let mut done = done.into_inner().unwrap();
            done.sort_by_key(|(key, _)| *key);
            assert!(done.is_sorted(), "the order was lost: {done:?}");
            assert_eq!(done.len(), JOBS as usize, "a job ran twice");
        });
    });
}
