//! The program of "Serverless and paused processes", and its claims about a stall.
//!
//! The 20 ms of the shared limiters and of the server are tested in their own crates.

mod caches;
mod calls;
mod holders;
mod refreshes;
#[cfg(unix)]
mod sigstop;
mod usage;

use std::collections::BTreeSet;

use mtaio_redis::{RedisBuilder, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

/// A network with a latency of 1 ms, and a Redis server.
struct World {
    rt: Sim,
    net: Net,
    redis: Redis,
    /// The host that stalls.
    api: Host,
}

/// Returns the results of a scenario, with enough seeds for both timers and sockets to come first.
fn outcomes<T: Ord>(scenario: impl AsyncFn(World) -> T) -> Vec<T> {
    let run = |seed| {
        Sim::run(seed, async |rt| {
            let net = Net::new(&rt);
            net.set_all_links(Link::new().latency(ms(1)));
            let redis = Redis::new(&rt);
            redis.listen(&net.host("redis"), 6379).unwrap();
            let api = net.host("api");
            scenario(World { rt, net, redis, api }).await
        })
    };
    BTreeSet::from_iter((0..8).map(run)).into_iter().collect()
}

fn node() -> RedisBuilder {
    RedisNode::builder("redis://redis".parse().unwrap())
}
