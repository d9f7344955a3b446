//! Services on a Redis that an operator has misconfigured, or that serves only reads.

use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use mtaio::cache::{DistributedCache, LayeredCache};
use mtaio::pipeline::pipeline;
use mtaio::time::timeout;
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::stream::{Consumer, Entry};
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::{Redis, Reply};

use super::background::{Mails, jobs};
use super::service::{Fault, Service, TICK};
use crate::support::MINUTE;

const MAY_EVICT: &str = include_str!("../../../extras/redis/src/may_evict.lua");

const LATENCY: Duration = Duration::from_millis(2);

/// A `maxmemory-policy`, as the script that asks for it reports it.
#[derive(Clone, Copy)]
pub(super) enum Eviction {
    Never = 0,
    AnyKey = 1,
    KeysWithTtl = 3,
}

fn connect(service: &Service, redis: &Redis) -> Result<(Host, RedisNode)> {
    let net = Net::new(&service.rt);
    redis.listen(&net.host("redis"), 6379)?;
    net.set_link("app", "redis", Link::new().latency(LATENCY));

    let host = net.host("app");
    let node = RedisNode::builder("redis://redis".parse()?).connect(&host)?;
    Ok((host, node))
}

/// Returns a server that evicts keys only during the event.
fn evicting(service: &Service, eviction: Eviction) -> Redis {
    let redis = Redis::new(&service.rt);
    let clock = service.clone();
    redis.script(MAY_EVICT, "any hash", move |_| {
        let policy = if clock.is_in_event() { eviction } else { Eviction::Never };
        Reply::Array(vec![Reply::Integer(policy as i64)])
    });
    redis
}

pub(super) fn job_queue(service: &Service, eviction: Eviction) -> Result<()> {
    let (host, node) = connect(service, &evicting(service, eviction))?;
    let mails = Mails::builder("mails").build(&host, RedisJobs::new(&node))?;
    jobs(service, mails, |_| Fault::None)
}

/// The stream has no entries, so the consumer only waits.
pub(super) fn consumer(service: &Service, eviction: Eviction) -> Result<()> {
    let (host, node) = connect(service, &evicting(service, eviction))?;
    let orders = Consumer::builder(&node, "orders", "billing").build(&host)?;
    let watched = orders.clone();
    service.registry.watch("orders", move || watched.stats())?;

    let bill = service.dependency(Fault::None);
    let billing = pipeline::<anyhow::Error>().then(move |_: Entry| bill()).build()?;
    service.spawn(async move { drop(billing.serve(&host, &orders).await) }.boxed());
    Ok(())
}

/// Reads a key at each tick.
fn users(service: &Service, redis: &Redis) -> Result<LayeredCache<u32, u32>> {
    let (host, node) = connect(service, redis)?;
    let shared = DistributedCache::<u32, u32>::builder().node("cache-1", node);
    // A removal is kept only until the value would have expired.
    let shared = shared.namespace("users").default_ttl(60 * MINUTE).build(&host)?;
    let users = LayeredCache::builder(&shared).local_ttl(MINUTE).build()?;
    let watched = users.clone();
    service.registry.watch("users", move || watched.clone())?;

    let read = users.clone();
    service.every(TICK, move |id| {
        let users = read.clone();
        async move { users.get_or_load(&id, || async { anyhow::Ok(Some(id)) }).await }
    });
    Ok(users)
}

/// The server can't save its snapshots during the event, so it rejects all writes. A key is removed
/// in every period.
pub(super) fn cache_on_a_full_disk(service: &Service, period: Duration) -> Result<()> {
    let redis = Redis::new(&service.rt);
    let clock = service.clone();
    redis.intercept(move |command| {
        let is_write = matches!(command[0], b"SET" | b"EVAL" | b"EVALSHA" | b"UNLINK");
        let error = "MISCONF Redis is unable to persist to disk";
        (is_write && clock.is_in_event()).then(|| Reply::Error(error.into()))
    });

    let users = users(service, &redis)?;
    service.every(period, move |id| {
        let users = users.clone();
        async move { users.remove(&id).await }
    });
    Ok(())
}

/// Each caller that removes a key is cancelled before the server replies, so the cache keeps
/// replaying removals.
pub(super) fn cancelled_removals(service: &Service) -> Result<()> {
    let users = users(service, &Redis::new(&service.rt))?;
    let rt = service.rt.clone();
    service.every(TICK / 10, move |id| {
        let users = users.clone();
        let rt = rt.clone();
        async move { timeout(&rt, LATENCY / 2, users.remove(&id)).await }
    });
    Ok(())
}
