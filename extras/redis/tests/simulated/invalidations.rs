//! Removals and tag invalidations that the simulated Redis misses or rejects.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::caches::histories::{Cluster, Condition, INSTANCES, LAYOUTS, check};
use mtaio_test::ms;

const CLIENTS: [&str; INSTANCES] = ["a", "b", "c"];
const SERVERS: [&str; 3] = ["redis-0", "redis-1", "redis-2"];
const HOUR: Duration = Duration::from_hours(1);

struct Servers {
    rt: Sim,
    net: Net,
    /// Each server, and whether it is down.
    servers: RefCell<Vec<(Redis, bool)>>,
}

impl Servers {
    fn start(rt: &Sim, count: usize) -> Self {
        let net = Net::new(rt);
        net.set_all_links(Link::new().latency(ms(1)).jitter(ms(2)));
        let servers = SERVERS[..count].iter().map(|name| {
            let redis = Redis::new(rt);
            redis.listen(&net.host(name), 6379).unwrap();
            (redis, false)
        });
        Self { rt: rt.clone(), servers: RefCell::new(servers.collect()), net }
    }

    fn redis(&self, node: usize) -> Redis {
        self.servers.borrow()[node].0.clone()
    }

    fn client(&self, instance: usize, node: usize) -> RedisNode {
        let host = self.net.host(CLIENTS[instance]);
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let builder = RedisNode::builder(Endpoint::new(SERVERS[node], 6379)).track("");
        builder.build(&self.net.host(CLIENTS[instance]), connect).unwrap()
    }

    /// An instance's cache on all servers, with the guide's configuration.
    fn cache(&self, instance: usize) -> LayeredCache<u32, u32> {
        let count = self.servers.borrow().len();
        let nodes: Vec<_> = (0..count).map(|node| self.client(instance, node)).collect();
        let mut shared = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .replication(count)
            .default_ttl(HOUR)
            .tags_of(|key, _| (*key == 1).then_some("one"));
        for (node, name) in nodes.iter().zip(SERVERS) {
            shared = shared.node(name, node.clone());
        }

        let mut cache = LayeredCache::builder(&shared.build(&self.rt).unwrap());
        for node in nodes {
            cache = cache.invalidations(node.invalidations(1_000).unwrap());
        }
        cache.local_ttl(ms(60_000)).keep_near_while_unreachable(ms(1_000)).build().unwrap()
    }

    fn take_down(&self, down: Option<usize>) {
        let condition = |node| Condition { is_down: down == Some(node), ..Condition::default() };
        self.set(&[0, 1, 2].map(condition));
    }
}

impl Cluster for Servers {
    fn connect(&self, instance: usize, node: usize) -> (Arc<dyn CacheNode>, Vec<Invalidations>) {
        let client = self.client(instance, node);
        let invalidations = client.invalidations(1_000).unwrap();
        (Arc::new(client), vec![invalidations])
    }

    fn set(&self, conditions: &[Condition]) {
        self.net.heal();
        let mut servers = self.servers.borrow_mut();
        for (((redis, is_down), condition), name) in servers.iter_mut().zip(conditions).zip(SERVERS)
        {
            match (*is_down, condition.is_down) {
                (false, true) => self.net.host(name).crash(),
                (true, false) => redis.listen(&self.net.host(name).restart(), 6379).unwrap(),
                _ => {}
            }
            *is_down = condition.is_down;

            let cut_off = CLIENTS.into_iter().zip(condition.is_cut_off_from).filter(|(_, is)| *is);
            self.net.partition(cut_off.map(|(client, _)| client), [name]);

            // The next write is executed, and then the network fails before the reply.
            let net = self.net.clone();
            let loses_replies = condition.loses_replies;
            redis.intercept(move |command| {
                if loses_replies && is_write(command) {
                    net.partition(CLIENTS, [name]);
                }
                None
            });
        }
    }

    async fn wipe(&self, node: usize) {
        self.servers.borrow_mut()[node].0 = Redis::new(&self.rt);
    }
}

fn is_write(command: &[&[u8]]) -> bool {
    matches!(command[0], b"SET" | b"EVAL" | b"UNLINK")
}

#[test]
fn no_read_is_stale_ten_seconds_after_the_last_fault() {
    for layout in LAYOUTS {
        Sim::explore(Explore::new().seeds(0..4), |rt| async move {
            check(&rt, &Servers::start(&rt, layout.nodes()), layout).await;
        });
    }
}

/// Returns the caches of two instances, which both hold keys 0 and 1.
async fn warm(servers: &Servers) -> [LayeredCache<u32, u32>; 2] {
    let caches = [0, 1].map(|instance| servers.cache(instance));
    for key in [0, 1] {
        caches[0].insert(&key, &7).await.unwrap();
        assert_eq!(caches[1].get(&key).await.unwrap(), Some(7));
    }
    caches
}

#[test]
fn an_outage_of_two_seconds_only_delays_invalidations() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let servers = Servers::start(&rt, 1);
        let [a, b] = warm(&servers).await;

        servers.take_down(Some(0));
        a.remove(&0).await.unwrap_err();
        a.invalidate_tag("one").await.unwrap_err();
        rt.sleep(ms(2_000)).await;
        servers.take_down(None);

        rt.sleep(ms(5_000)).await;
        assert_eq!(b.get_many(&[0, 1]).await.unwrap(), [None, None]);
    });
}

#[test]
fn a_read_only_server_opens_no_breaker_and_gets_the_removal_later() {
    Sim::run(0, |rt| async move {
        let servers = Servers::start(&rt, 1);
        let [a, b] = warm(&servers).await;
        a.insert(&2, &7).await.unwrap();
        let is_read_only = Arc::new(AtomicBool::new(true));
        let rejects = Arc::clone(&is_read_only);
        servers.redis(0).intercept(move |command| {
            let error = "READONLY You can't write against a read only replica.";
            (rejects.load(Ordering::Relaxed) && is_write(command))
                .then(|| Reply::Error(error.into()))
        });

        a.remove(&0).await.unwrap_err();
        for _ in 0..120 {
            rt.sleep(ms(500)).await;
            assert_eq!(a.remote().stats().unreachable, 0);
        }
        assert_eq!(a.remote().get(&2).await.unwrap(), Some(7));

        is_read_only.store(false, Ordering::Relaxed);
        rt.sleep(ms(5_000)).await;
        assert_eq!(b.get(&0).await.unwrap(), None);
    });
}

#[test]
fn a_user_who_may_not_run_scripts_still_gets_removals_replayed() {
    Sim::run(0, |rt| async move {
        let servers = Servers::start(&rt, 1);
        let [a, b] = warm(&servers).await;
        let denied =
            |command: &[&[u8]]| (command[0] == b"EVAL").then(|| Reply::Error("NOPERM".into()));
        servers.redis(0).intercept(denied);

        servers.net.host(SERVERS[0]).crash();
        a.remove(&0).await.unwrap_err();
        servers.redis(0).listen(&servers.net.host(SERVERS[0]).restart(), 6379).unwrap();

        rt.sleep(ms(5_000)).await;
        assert_eq!(b.get(&0).await.unwrap(), None);
    });
}

#[test]
fn removing_many_keys_reaches_the_removers_near_cache() {
    Sim::run(0, |rt| async move {
        let servers = Servers::start(&rt, 1);
        let [a, b] = warm(&servers).await;
        assert_eq!(a.get_many(&[0, 1]).await.unwrap(), [Some(7); 2]);

        a.remove_many(&[0, 1]).await.unwrap();
        assert_eq!(a.get_many(&[0, 1]).await.unwrap(), [None, None]);
        rt.sleep(ms(10)).await;
        assert_eq!(b.get_many(&[0, 1]).await.unwrap(), [None, None]);
    });
}
