//! `RedisNode` and the simulated Redis, whose hosts crash, go silent or reject writes.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};

use super::Connection;
use crate::world::{Error, World, ms};

const INSTANCES: [&str; 2] = ["first", "second"];
const HOSTS: [&str; 3] = ["redis-0", "redis-1", "redis-2"];
const PORT: u16 = 6379;

const FULL: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

struct Server {
    host: &'static str,
    redis: Redis,
}

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let net = Net::new(w.sim());
    let hosts = &HOSTS[..super::nodes(&w)];
    let servers = hosts.iter().map(|host| start(&net, host, Redis::new(w.sim())));
    let servers = servers.collect::<Result<Vec<_>, _>>()?;

    let connect = |instance: usize| {
        hosts.iter().map(|host| connection(&w, &net, INSTANCES[instance], host)).collect()
    };
    super::run(&w, &connect, Box::pin(outage(&w, &net, &servers))).await
}

fn start(net: &Net, host: &'static str, redis: Redis) -> Result<Server, Error> {
    redis.listen(&net.host(host).restart(), PORT)?;
    Ok(Server { host, redis })
}

fn connection(w: &World, net: &Net, instance: &str, server: &str) -> Result<Connection, Error> {
    let host = net.host(instance);
    let latency = w.about(ms(w.number("link_ms", "1 30")), (instance, server));
    net.set_link(instance, server, Link::new().latency(latency));

    let mut endpoint = Endpoint::new(server, PORT);
    if w.flag("resp2") {
        endpoint = endpoint.with_resp2();
    }
    let dial = move |to: Address| {
        let host = host.clone();
        async move { host.connect(&format!("{}:{}", to.host(), to.port())).await }
    };

    // The node runs on `w`, because a host's entropy depends on the order of the draws.
    let node = RedisNode::builder(endpoint).track("users:").build(w, dial)?;
    Ok(Connection { invalidations: node.invalidations(100)?, node: Arc::new(node) })
}

async fn outage(w: &World, net: &Net, servers: &[Server]) -> Result<(), Error> {
    let kind =
        w.choose("outage", "none crash crash restart_empty partition one_cut_off full replica");
    let failing = || servers.iter().take(super::failing_nodes(w));

    w.sleep(w.about(ms(700), "outage")).await;
    for Server { host, redis } in failing() {
        match kind {
            "crash" | "restart_empty" => net.host(host).crash(),
            "full" => reject(redis, &["SET", "EVAL"], FULL),
            "replica" => reject(redis, &["SET", "EVAL", "DEL", "UNLINK"], READ_ONLY),
            _ => {}
        }
    }
    match kind {
        "none" => return Ok(()),
        "partition" => net.partition(INSTANCES, failing().map(|server| server.host)),
        "one_cut_off" => net.partition([INSTANCES[0]], failing().map(|server| server.host)),
        _ => {}
    }

    w.sleep(super::down_time(w)).await;
    net.heal();
    for Server { host, redis } in failing() {
        match kind {
            "crash" => drop(start(net, host, redis.snapshot())?),
            "restart_empty" => drop(start(net, host, Redis::new(w.sim()))?),
            _ => redis.intercept(|_| None),
        }
    }
    Ok(())
}

fn reject(redis: &Redis, names: &'static [&str], error: &'static str) {
    redis.intercept(move |command| {
        let is_rejected = names.iter().any(|name| name.as_bytes() == command[0]);
        is_rejected.then(|| Reply::Error(error.into()))
    });
}
