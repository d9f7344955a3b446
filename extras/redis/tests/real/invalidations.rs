//! Removals and tag invalidations that a server misses or rejects.

use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache};
use mtaio_redis::RedisNode;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol, patient};
use crate::full::fill;

on_tokio_and_smol!(
    an_outage_only_delays_invalidations,
    a_full_server_loses_removed_values,
    a_read_only_server_gets_removals_once_it_is_writable,
    a_removal_that_the_acl_denies_is_given_up,
);

/// The guide's configuration. Only key 1 has a tag.
fn cache(on: &On, node: &RedisNode) -> LayeredCache<u32, u32> {
    let shared = DistributedCache::<u32, u32>::builder()
        .node("cache-1", node.clone())
        .namespace("users")
        .default_ttl(Duration::from_hours(1))
        .node_timeout(PATIENCE)
        .tags_of(|key, _| (*key == 1).then_some("one"));
    LayeredCache::builder(&shared.build(&on.rt).expect("valid settings"))
        .local_ttl(Duration::from_hours(1))
        .invalidations(node.invalidations(1_000).expect("valid settings"))
        .keep_near_while_unreachable(Duration::from_secs(1))
        .build()
        .expect("valid settings")
}

fn node(on: &On, server: &Server) -> RedisNode {
    on.build(patient(server.endpoint()).track("users:"))
}

/// Inserts three values, and returns another instance that has read them.
async fn warm_reader(
    on: &On,
    server: &Server,
    writer: &LayeredCache<u32, u32>,
) -> LayeredCache<u32, u32> {
    let reader = cache(on, &node(on, server));
    for key in 0..3 {
        writer.insert(&key, &7).await.expect("`insert` should succeed");
    }
    until_it_reads(on, &reader, [Some(7); 3]).await;
    reader
}

async fn until_it_reads(on: &On, cache: &LayeredCache<u32, u32>, expected: [Option<u32>; 3]) {
    let is_so = async || cache.get_many(&[0, 1, 2]).await.is_ok_and(|values| values == expected);
    on.until("it reads other values", is_so).await;
}

async fn an_outage_only_delays_invalidations(on: On) {
    let server = Server::start();
    let refuses = Arc::new(AtomicBool::new(false));
    let is_refused = Arc::clone(&refuses);
    let connect = on.connect;
    let connector = async move |to| match is_refused.load(Ordering::Relaxed) {
        true => Err(Error::from(ErrorKind::ConnectionRefused)),
        false => connect(to).await,
    };
    let node = patient(server.endpoint()).track("users:").build(&on.rt, connector);
    let remover = cache(&on, &node.expect("valid settings"));
    let reader = warm_reader(&on, &server, &remover).await;

    refuses.store(true, Ordering::Relaxed);
    server.say("CLIENT KILL TYPE normal");
    remover.remove(&0).await.expect_err("should fail during the outage");
    remover.invalidate_tag("one").await.expect_err("should fail during the outage");
    on.rt.sleep(Duration::from_secs(2)).await;
    until_it_reads(&on, &reader, [Some(7); 3]).await;

    refuses.store(false, Ordering::Relaxed);
    until_it_reads(&on, &reader, [None, None, Some(7)]).await;
}

async fn a_full_server_loses_removed_values(on: On) {
    let server = Server::start();
    let remover = cache(&on, &node(&on, &server));
    let reader = warm_reader(&on, &server, &remover).await;
    fill(&server);

    remover.remove(&0).await.expect_err("a full server should reject the tombstone");
    remover.invalidate_tag("one").await.expect_err("a full server should reject the generation");
    until_it_reads(&on, &reader, [None, None, Some(7)]).await;

    remover.clear().await.expect_err("a full server should reject the marker");
    until_it_reads(&on, &reader, [None; 3]).await;
}

async fn a_read_only_server_gets_removals_once_it_is_writable(on: On) {
    let server = Server::start();
    let node = node(&on, &server);
    let remover = cache(&on, &node);
    let reader = warm_reader(&on, &server, &remover).await;

    server.say("CONFIG SET min-replicas-to-write 1");
    remover.remove(&0).await.expect_err("the server should reject writes");
    let breaker = remover.remote().node_stats()[0].breaker;
    let calls = node.stats().calls;
    on.until("it is not replayed", async || node.stats().calls >= calls + 2).await;
    assert_eq!(remover.remote().node_stats()[0].breaker, breaker);

    server.say("CONFIG SET min-replicas-to-write 0");
    until_it_reads(&on, &reader, [None, Some(7), Some(7)]).await;
}

async fn a_removal_that_the_acl_denies_is_given_up(on: On) {
    let server = Server::start();
    let remover = cache(&on, &node(&on, &server));
    warm_reader(&on, &server, &remover).await;

    server.say("ACL SETUSER default -@write");
    remover.remove(&0).await.expect_err("the ACL should deny the write");
    // The remover's reads hide the value only while its removal is pending.
    until_it_reads(&on, &remover, [Some(7); 3]).await;
}
