//! A shared cache's replays, through rejections and restarts of the simulated Redis.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, DistributedCacheBuilder};
use mtaio::time::timeout;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, scaled};

const SECOND: Duration = Duration::from_secs(1);
const SERVERS: [&str; 3] = ["redis-1", "redis-2", "redis-3"];

fn start(rt: &Sim, count: usize) -> (Net, Vec<Redis>) {
    let net = Net::new(rt);
    net.set_all_links(Link::new().latency(ms(1)));
    let start = |name: &&str| {
        let redis = Redis::new(rt);
        redis.listen(&net.host(name), 6379).unwrap();
        redis
    };
    let servers = SERVERS[..count].iter().map(start).collect();
    (net, servers)
}

/// A cache with new connections to `count` servers, each of which holds every key.
fn connect(net: &Net, count: usize) -> DistributedCache<u32, u32> {
    let add = |builder: DistributedCacheBuilder<u32, u32>, name: &&str| {
        let host = net.host("api");
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let node = RedisNode::builder(Endpoint::new(*name, 6379)).build(&net.host("api"), connect);
        builder.node(*name, node.unwrap())
    };
    let builder = DistributedCache::builder()
        .namespace("mtaio")
        .replication(count)
        .default_ttl(3_600 * SECOND);
    let builder = SERVERS[..count].iter().fold(builder, add);
    builder.tags_of(|key, _| (*key == 1).then_some("one")).build(&net.host("api")).unwrap()
}

#[test]
fn removals_outlast_a_passing_rejection() {
    for (error, reconnects) in [
        ("WRONGPASS invalid username-password pair or user is disabled.", true),
        ("NOAUTH Authentication required.", false),
        ("MOVED 3999 redis-2:6379", false),
        ("ERR Connection refused", false), // Twemproxy
        ("no upstream host", false),       // Envoy
    ] {
        Sim::run(0, |rt| async move {
            let (net, servers) = start(&rt, 1);
            let remover = connect(&net, 1);
            remover.insert_many([(&0, &7), (&1, &7), (&2, &7)]).await.unwrap();

            if reconnects {
                servers[0].listen(&net.host(SERVERS[0]).restart(), 6379).unwrap();
            }
            servers[0].intercept(move |_| Some(Reply::Error(error.into())));
            remover.remove(&0).await.unwrap_err();
            remover.invalidate_tag("one").await.unwrap_err();
            rt.sleep(20 * SECOND).await;
            servers[0].intercept(|_| None);

            assert_eq!(timeout(&rt, 10 * SECOND, remover.replayed()).await.unwrap(), Ok(()));
            let values = connect(&net, 1).get_many(&[0, 1, 2]).await.unwrap();
            assert_eq!(values, [None, None, Some(7)], "{error}");
        });
    }
}

/// A rolling restart without gaps, with the client's default backoff between reconnects.
#[test]
fn new_sessions_survive_a_rolling_restart() {
    Sim::explore(Explore::new().seeds(0..scaled(15)), |rt| async move {
        let (net, servers) = start(&rt, 3);
        let writer = connect(&net, 3);
        let keys: Vec<u32> = (2..122).collect();

        for (number, (name, redis)) in SERVERS.iter().zip(&servers).enumerate() {
            net.host(name).crash();
            for key in &keys {
                if number == 0 {
                    writer.insert(key, &7).await.unwrap();
                }
                rt.sleep(ms(250)).await;
            }
            let reader = connect(&net, 3);
            assert_eq!(reader.get_many(&keys).await.unwrap(), [Some(7); 120], "{name}");
            reader.settled().await;

            redis.listen(&net.host(name).restart(), 6379).unwrap();
        }
    });
}
