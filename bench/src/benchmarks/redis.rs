//! Calls to a Redis server, which this program starts locally.

use std::sync::Arc;

use mtaio::cache::CacheNode;
use mtaio::limit::Rate;
use mtaio_bench::redis_server::RedisServer;
use mtaio_redis::limit::SharedRateLimiter;
use mtaio_redis_rs::RedisRsNode;
use redis::aio::MultiplexedConnection;

use super::jobs;
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Target, TokioHost};

const SCRIPT: &str = include_str!("../../../extras/redis/src/limit/take_tokens.lua");
/// A limit that is never reached, either as a rate or as a burst.
const MANY: u32 = 1_000_000_000;

/// Compares our calls with the bare client's, on the same kind of connection.
pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add_optional("shared rate check", || with_server(host, rate_check));
    catalog.add_optional("shared cache call", || with_server(host, cache_call));
    catalog.add_optional("job on Redis", || with_server(host, jobs::benchmark));
}

/// Starts a server for one benchmark. Returns `None` if `redis-server` is not installed.
fn with_server(
    host: &TokioHost,
    set_up: fn(&TokioHost, &Arc<RedisServer>) -> Outcome<Benchmark>,
) -> Outcome<Option<Benchmark>> {
    RedisServer::start()?.map(|server| set_up(host, &Arc::new(server))).transpose()
}

fn rate_check(host: &TokioHost, server: &Arc<RedisServer>) -> Outcome<Benchmark> {
    let node = connect_node(host, server)?;
    let builder = SharedRateLimiter::builder(&node, "ours", Rate::per_second(MANY)?, MANY);
    let (limiter, running) = (builder.build(&host.adapter)?, Arc::clone(server));
    let ours = host.side(move |count| {
        let (limiter, running) = (limiter.clone(), Arc::clone(&running));
        async move {
            for _ in 0..count {
                limiter.acquire().await?;
            }
            drop(running);
            Ok(())
        }
    });

    let mut connection = connect(host, server)?;
    let load = redis::cmd("SCRIPT").arg("LOAD").arg(SCRIPT).to_owned();
    let sha1: String = host.runtime.block_on(load.query_async(&mut connection))?;
    let theirs = host.side(move |count| {
        let (mut connection, sha1) = (connection.clone(), sha1.clone());
        async move {
            for _ in 0..count {
                let mut call = redis::cmd("EVALSHA");
                call.arg(&sha1).arg(1).arg("theirs").arg(MANY / 1_000_000).arg(MANY);
                let _: (i64, i64, i64) =
                    call.arg(1).arg(1).arg(0).arg(200_000).query_async(&mut connection).await?;
            }
            Ok(())
        }
    });
    let benchmark = Benchmark::new(ours);
    Ok(benchmark.peer("`EVALSHA` with `redis`", Some(Target::Wall(1.25)), theirs))
}

fn cache_call(host: &TokioHost, server: &Arc<RedisServer>) -> Outcome<Benchmark> {
    let (node, running) = (connect_node(host, server)?, Arc::clone(server));
    host.runtime.block_on(node.insert(b"key", &[b'x'; 100], None))?;
    let ours = host.side(move |count| {
        let (node, running) = (node.clone(), Arc::clone(&running));
        async move {
            for _ in 0..count {
                node.get(b"key").await?;
            }
            drop(running);
            Ok(())
        }
    });

    let connection = connect(host, server)?;
    let theirs = host.side(move |count| {
        let mut connection = connection.clone();
        async move {
            for _ in 0..count {
                let _: Option<Vec<u8>> =
                    redis::cmd("GET").arg("key").query_async(&mut connection).await?;
            }
            Ok(())
        }
    });
    let benchmark = Benchmark::new(ours);
    Ok(benchmark.peer("`GET` with `redis`", Some(Target::Wall(1.15)), theirs))
}

fn connect_node(
    host: &TokioHost,
    server: &RedisServer,
) -> Outcome<RedisRsNode<MultiplexedConnection>> {
    let client = redis::Client::open(server.url())?;
    let connect = async move || client.get_multiplexed_async_connection().await;
    Ok(host.runtime.block_on(RedisRsNode::connect(&host.adapter, connect))?)
}

fn connect(host: &TokioHost, server: &RedisServer) -> Outcome<MultiplexedConnection> {
    let client = redis::Client::open(server.url())?;
    Ok(host.runtime.block_on(client.get_multiplexed_async_connection())?)
}
