//! A node connected to the simulated Redis.

use std::assert_matches;

use futures_util::StreamExt;
use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, Invalidation};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use mtaio_test::caches::node_contract;
use mtaio_test::ms;

use crate::common::limits::limits_are_shared;

/// A network with a server.
fn start(rt: &Sim, link: Link) -> Net {
    let net = Net::new(rt);
    net.set_all_links(link);
    Redis::new(rt).listen(&net.host("redis"), 6379).unwrap();
    net
}

fn node(net: &Net, host: &str) -> RedisNode {
    let (host, own) = (net.host(host), net.host(host));
    let connect = async move |to: Address| own.connect(&to.to_string()).await;
    let builder = RedisNode::builder(Endpoint::new("redis", 6379)).track("user:");
    builder.build(&host, connect).unwrap()
}

#[test]
fn it_passes_the_tests_of_real_servers() {
    Sim::run(0, |rt| async move {
        let net = start(&rt, Link::new());
        node_contract::everything_works(&net.host("a"), &node(&net, "a")).await;
    });
}

#[test]
fn clients_receive_invalidations_and_share_limits() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = start(&rt, Link::new().latency(ms(1)).partial_io(0.2));
        let (ours, theirs) = (node(&net, "a"), node(&net, "b"));
        let mut changes = theirs.invalidations(64).unwrap();
        theirs.ping().await.unwrap();
        assert!(ours.insert_if(b"user:ada", None, b"36", None).await.unwrap());
        assert!(ours.insert_if(b"user:ada", Some(b"36"), b"37", None).await.unwrap());
        while changes.next().await != Some(Invalidation::Key((*b"user:ada").into())) {}
        assert_eq!(theirs.get(b"user:ada").await.unwrap(), Some(b"37".to_vec()));
        limits_are_shared(&net.host("a"), &ours, &theirs).await;
    });
}

/// Twemproxy closes the connection on an unknown command.
#[test]
fn a_proxy_gets_only_commands_that_it_knows() {
    Sim::run(0, |rt| async move {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        redis.intercept(|command| {
            // A panic closes the connection.
            assert_matches!(command[0], b"PING" | b"GET" | b"SET" | b"UNLINK", "{command:?}");
            None
        });
        redis.listen(&net.host("redis"), 6379).unwrap();
        let host = net.host("a");
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let endpoint = Endpoint::new("redis", 6379).with_resp2();
        let node = RedisNode::builder(endpoint).track("").build(&rt, connect).unwrap();
        node.ping().await.unwrap();
        node_contract::values_of_all_kinds(&node).await;
    });
}

/// The new server reuses the old one's connection ids.
#[test]
fn a_node_connects_to_a_server_that_was_restarted() {
    Sim::explore(Explore::new(), |rt| async move {
        let net = start(&rt, Link::new().latency(ms(10)));
        let node = node(&net, "client");
        node.ping().await.unwrap();
        let lost = rt.spawn({
            let node = node.clone();
            async move { node.ping().await }
        });
        rt.sleep(ms(5)).await;
        let server = net.host("redis").restart();
        Redis::new(&rt).listen(&server, 6379).unwrap();
        assert!(lost.await.unwrap().is_err(), "a call to the old server should fail");
        node.ping().await.expect("the connection should stay open");
    });
}
