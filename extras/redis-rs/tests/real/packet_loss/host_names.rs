//! A cluster that announces host names, whose primary returns at another IP address.

use std::collections::HashMap;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mtaio::{Runtime, RuntimeExt};
use mtaio_test::ms;
use parking_lot::Mutex;
use redis::RedisFuture;
use redis::cluster::ClusterClientBuilder;
use redis::io::AsyncDNSResolver;

use super::{SECOND, Service, Shards};
use crate::common::hosts::{On, PATIENCE};
use crate::namespace::{Host, in_namespace};

#[derive(Clone, Default)]
struct Dns(Arc<Mutex<HashMap<String, IpAddr>>>);

impl Dns {
    /// Points the host's name at its current address.
    fn register(&self, host: &Host) {
        self.0.lock().insert(name(host), host.ip.parse().expect("valid address"));
    }
}

impl AsyncDNSResolver for Dns {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        host: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        let address = self.0.lock().get(host).map(|&ip| SocketAddr::new(ip, port));
        Box::pin(ready(Ok(Box::new(address.into_iter()) as _)))
    }
}

fn name(host: &Host) -> String {
    let (_, number) = host.ip.rsplit_once('.').expect("valid address");
    format!("redis-{number}.test")
}

struct NamedShards {
    shards: Shards,
    dns: Dns,
}

impl NamedShards {
    async fn start(on: &On) -> Self {
        let endpoint = |number: u8| {
            format!(
                "cluster-announce-hostname redis-{number}.test\n\
                 cluster-preferred-endpoint-type hostname"
            )
        };
        let named = Self { shards: Shards::announcing(on, 3, endpoint).await, dns: Dns::default() };

        for host in named.hosts() {
            named.dns.register(host);
            named.until_others_list(on, host, &name(host)).await;
        }
        named
    }

    fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.shards.primaries.iter().chain([&self.shards.replica])
    }

    async fn until_others_list(&self, on: &On, host: &Host, text: &str) {
        let lists = |other: &Host| other.server.say("CLUSTER NODES").contains(text);
        let all_list = async || self.hosts().filter(|other| other.ip != host.ip).all(lists);
        on.until("the news should spread", all_list).await;
    }

    async fn connect(&self, on: &On) -> Service {
        let url = |host: &Host| format!("redis://app:pw@{}:{}", name(host), host.server.port());
        let builder = ClusterClientBuilder::new(self.shards.primaries.iter().map(url));
        let client = builder.async_dns_resolver(self.dns.clone()).build().expect("valid URLs");
        Service::connect_with(on, client).await
    }

    /// Moves a primary that has no replica, and waits until the cluster has recovered.
    async fn move_primary(&mut self, on: &On, shard: usize) {
        self.shards.primaries[shard].move_away();
        let moved = &self.shards.primaries[shard];
        self.dns.register(moved);

        self.until_others_list(on, moved, &moved.address()).await;
        let is_up = |host: &Host| {
            let nodes = host.server.say("CLUSTER NODES");
            !nodes.contains("fail") && host.server.say("CLUSTER INFO").contains("cluster_state:ok")
        };
        on.until("the cluster should recover", async || self.hosts().all(is_up)).await;
    }
}

#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn a_primary_that_returns_at_another_address_is_followed() {
    in_namespace(async |on| {
        let mut named = NamedShards::start(&on).await;
        let [healthy, moved] = [1, 2].map(|shard| named.shards.key(shard));
        let service = named.connect(&on).await;
        let reader = service.read_steadily(healthy);

        named.move_primary(&on, 2).await;
        let began = on.rt.now();
        service.until_writable(&moved).await;

        println!("writes resumed {:?} after the first call", on.rt.now() - began);
        reader.assert_no_failure().await;
        assert_eq!(service.reconnects(), 1);
    });
}

/// A server that has moved keeps listing its old address, so the list depends on who replies.
#[test]
#[ignore = "needs redis-server, nftables and network namespaces"]
fn servers_that_disagree_about_an_address_cause_no_reconnect() {
    in_namespace(async |on| {
        let mut named = NamedShards::start(&on).await;
        let old_addresses = [1, 2].map(|shard| named.shards.primaries[shard].address());
        for (shard, old) in (1..).zip(old_addresses) {
            named.move_primary(&on, shard).await;
            assert!(named.shards.primaries[shard].server.say("CLUSTER NODES").contains(&old));
        }
        let [slow, healthy, dead] = [0, 1, 2].map(|shard| named.shards.key(shard));
        let service = named.connect(&on).await;
        let reader = service.read_steadily(healthy);

        // Dropped calls make the node list the primaries.
        for _ in 0..40 {
            named.shards.primaries[0].server.say("CLIENT PAUSE 300");
            service.call_for(ms(400), &slow, ms(20)).await;
        }
        assert_eq!(service.reconnects(), 0);

        named.shards.primaries[2].vanish();
        assert!(service.call_for(15 * SECOND, &dead, PATIENCE).await > 3);
        on.rt.sleep(SECOND).await;
        reader.assert_no_failure().await;
    });
}
