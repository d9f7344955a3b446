//! `RedisNode` and the simulated Redis, whose hosts crash, go silent or reject writes.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};

use super::cluster::{self, Cluster, Connection};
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

pub(super) fn cluster(w: &World) -> Result<Cluster, Error> {
    let net = Net::new(w.sim());
    let hosts = &HOSTS[..cluster::nodes(w)];
    let servers = hosts.iter().map(|host| start(&net, host, Redis::new(w.sim())));
    let servers = servers.collect::<Result<Vec<_>, _>>()?;

    let connect = |instance| {
        hosts.iter().map(|host| connection(w, &net, instance, host)).collect::<Result<_, _>>()
    };
    let connections = [connect(INSTANCES[0])?, connect(INSTANCES[1])?];
    Ok(Cluster { connections, outages: Box::pin(outages(w.clone(), net, servers)) })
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

async fn outages(w: World, net: Net, mut servers: Vec<Server>) -> Result<(), Error> {
    let kinds = "none crash crash restart_empty partition one_cut_off full replica";
    for outage in cluster::outages(&w, kinds) {
        let failing = &mut servers[outage.nodes];

        w.sleep(outage.after).await;
        fail(&net, failing, outage.kind);

        w.sleep(outage.lasts).await;
        net.heal();
        for server in failing {
            match outage.kind {
                "crash" => *server = start(&net, server.host, server.redis.snapshot())?,
                "restart_empty" => *server = start(&net, server.host, Redis::new(w.sim()))?,
                _ => server.redis.intercept(|_| None),
            }
        }
    }
    Ok(())
}

fn fail(net: &Net, servers: &[Server], kind: &str) {
    for Server { host, redis } in servers {
        match kind {
            "partition" => net.partition(INSTANCES, [*host]),
            "one_cut_off" => net.partition([INSTANCES[0]], [*host]),
            "full" => reject(redis, &["SET", "EVAL"], FULL),
            "replica" => reject(redis, &["SET", "EVAL", "DEL", "UNLINK"], READ_ONLY),
            _ => net.host(host).crash(),
        }
    }
}

fn reject(redis: &Redis, names: &'static [&str], error: &'static str) {
    redis.intercept(move |command| {
        let is_rejected = names.iter().any(|name| name.as_bytes() == command[0]);
        is_rejected.then(|| Reply::Error(error.into()))
    });
}
