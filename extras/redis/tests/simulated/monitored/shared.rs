//! Redis, and the components that keep their state there.

use std::future::pending;

use futures_util::future::join;
use mtaio::Runtime;
use mtaio::cache::CacheNode;
use mtaio::lease::Lease;
use mtaio::limit::Rate;
use mtaio::pipeline::pipeline;
use mtaio::queue::Overflow;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobKind, Jobs};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::{Fallback, SharedRateLimiter};
use mtaio_redis::stream::{Consumer, Entry, Publisher};
use mtaio_redis::{Address, Endpoint, RedisBuilder, RedisNode};
use mtaio_test::ms;
use serde::{Deserialize, Serialize};

use super::tally::Tally;
use super::{Outage, ROUND, Service};

pub(super) fn node_with(
    service: &Service,
    configure: fn(RedisBuilder) -> RedisBuilder,
) -> RedisNode {
    let host = service.net.host("shop");
    let connect = async move |to: Address| host.connect(&to.to_string()).await;
    let builder = RedisNode::builder(Endpoint::new("redis", 6379)).timeout(ms(200));
    let builder = builder.connect_timeout(ms(200)).backoff(Backoff::constant(ms(50)));
    configure(builder).build(&service.rt, connect).unwrap()
}

fn node(service: &Service) -> RedisNode {
    node_with(service, |builder| builder)
}

/// Runs the server, which crashes and restarts between two rounds, and pings it.
pub(super) async fn server(service: &Service) {
    let Service { rt, tally, net, redis, .. } = service;
    redis.listen(&net.host("redis"), 6379).unwrap();
    let node = node(service);
    service.watch("redis", &node, RedisNode::stats);
    tally.count("redis_connections_total redis");

    let mut was_down = false;
    loop {
        service.round().await;
        let has_replied = node.ping().await.is_ok();
        tally.add("redis_failed_total redis", !has_replied);
        tally.set("redis_connected redis", has_replied);

        rt.sleep_until(service.end_of_round()).await;
        let is_down = service.has(Outage::RedisDown);
        if is_down && !was_down {
            net.host("redis").crash();
        } else if was_down && !is_down {
            redis.listen(&net.host("redis").restart(), 6379).unwrap();
            tally.count("redis_connections_total redis");
        }
        was_down = is_down;
    }
}

pub(super) async fn quota(service: &Service) {
    let Service { rt, tally, .. } = service;
    let rate = Rate::per_second(10).unwrap();
    let limiter = SharedRateLimiter::builder(&node(service), "quota", rate, 10);
    let limiter = limiter.fallback(Fallback::Admit).build(rt).unwrap();
    service.watch("quota", &limiter, SharedRateLimiter::stats);

    loop {
        service.round().await;
        limiter.acquire().await.unwrap();

        let is_down = service.has(Outage::RedisDown);
        tally.count("shared_limit_calls_total quota");
        tally.add("shared_limit_failed_total quota", is_down);
        tally.add("shared_limit_fallback_total quota", is_down);
        tally.set("shared_limit_reachable quota", !is_down);
    }
}

pub(super) async fn leader(service: &Service) {
    let Service { rt, tally, .. } = service;
    let lease = Lease::builder(&node(service), "leader").ttl(ROUND * 4).build(rt).unwrap();
    service.watch("leader", &lease, Lease::stats);

    loop {
        service.round().await;
        let mut has_led = false;
        let lead = lease.run(|_| {
            has_led = true;
            tally.count("lease_taken_total leader");
            tally.set("lease_held leader", 1);
            tally.set("lease_reachable leader", 1);
            pending::<()>()
        });
        lead.await.unwrap_err();

        tally.add("lease_lost_total leader", has_led);
        tally.set("lease_held leader", 0);
        tally.set("lease_reachable leader", 0);
    }
}

#[derive(Serialize, Deserialize)]
struct Mail {
    fails: bool,
}

impl JobKind for Mail {
    const NAME: &str = "mail";
}

async fn send(mail: Job<Mail>, tally: Tally) -> anyhow::Result<()> {
    tally.count("jobs_wait_seconds_count mail");
    tally.count("jobs_run_seconds_count mail");
    anyhow::ensure!(!mail.fails, "no such mailbox");
    Ok(())
}

/// A job per round. One that fails has two attempts, and is then dead until it is removed.
pub(super) async fn jobs(service: &Service) {
    let Service { rt, tally, registry, .. } = service;
    let jobs = Jobs::<Tally>::builder(rt, RedisJobs::new(&node(service))).defaults(|queue| {
        queue.max_attempts(2).backoff(Backoff::constant(ms(10))).remove_dead_after(ROUND * 13)
    });
    let jobs = jobs.register(send).build().unwrap();
    jobs.watch(registry).unwrap();

    let push = async {
        let mut dead = 0;
        loop {
            service.round().await;
            let fails = service.has(Outage::HandlersFail);
            if jobs.push(&Mail { fails }).await.is_ok() {
                tally.add("jobs_succeeded_total mail", !fails);
                tally.add("jobs_failed_total mail", fails);
                tally.add("jobs_given_up_total mail", fails);
                dead += u32::from(fails);
            }
            tally.set("jobs_dead mail", if fails { dead } else { 0 });
            tally.set("jobs_dead_removed_total mail", if fails { 0 } else { dead });
        }
    };
    let _: (_, ()) = join(jobs.workers(2, tally.clone()).into_future(), push).await;
}

/// An entry per round. One that fails becomes a dead letter, which is deleted after the outage.
pub(super) async fn stream(service: &Service) {
    let Service { rt, tally, .. } = service;
    let node = node(service);
    let publisher = Publisher::new(&node, "orders", Overflow::Error(1_000)).unwrap();
    let consumer = Consumer::builder(&node, "orders", "billing").max_attempts(2);
    let consumer = consumer.backoff(Backoff::constant(ms(10))).build(rt).unwrap();
    service.watch("orders", &consumer, Consumer::stats);
    let bill = async |order: Entry| if order.text("is") == Ok("bad") { Err("bad") } else { Ok(()) };
    let billing = pipeline::<&str>().then(bill).build().unwrap();

    let publish = async {
        let mut dead = 0;
        loop {
            service.round().await;
            // The last rounds of the outage leave time for the gauges to be refreshed.
            let is_outage = service.has(Outage::HandlersFail);
            let fails = is_outage && dead < 8;
            if publisher.publish([("is", if fails { "bad" } else { "good" })]).await.is_ok() {
                tally.add("stream_finished_total orders", !fails);
                tally.add("stream_failed_total orders", fails);
                tally.add("stream_given_up_total orders", fails);
                dead += u32::from(fails);
            }
            if dead > 0 && !is_outage {
                service.redis.call(&[b"DEL", consumer.dead_letters().as_bytes()]);
                dead = 0;
            }
            tally.set("stream_dead orders", dead);
        }
    };
    let _: (_, ()) = join(billing.serve(rt, &consumer).into_future(), publish).await;
}
