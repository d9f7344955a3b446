//! Shared limiters in a process that stalls while a reply is on its way.

use std::assert_matches;
use std::time::Duration;

use mtaio::limit::{AcquireError, Rate};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

/// The request has been sent by then, and hasn't arrived yet.
const IN_FLIGHT: Duration = Duration::from_micros(500);

fn simulate(scenario: impl AsyncFn(&Sim, &Net)) {
    Sim::explore(Explore::new().seeds(0..10), async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        scenario(&rt, &net).await;
    });
}

fn node(host: &Host) -> RedisNode {
    RedisNode::builder("redis://redis".parse().unwrap()).connect(host).unwrap()
}

/// Returns a limiter that is connected, and has loaded its scripts.
async fn rate_limiter(host: &Host) -> SharedRateLimiter {
    let limiter = SharedRateLimiter::builder(&node(host), "calls", Rate::per_second(5).unwrap(), 1);
    let limiter = limiter.build(host).unwrap();
    limiter.acquire().await.unwrap();
    host.sleep(ms(300)).await;
    limiter
}

/// Returns a limiter with one permit and a TTL of 1 s, which is connected too.
async fn concurrency_limiter(host: &Host) -> SharedConcurrencyLimiter {
    let limiter = SharedConcurrencyLimiter::builder(&node(host), "exports", 1);
    let limiter = limiter.ttl(ms(1_000)).build(host).unwrap();
    drop(limiter.acquire().await.unwrap());
    host.sleep(ms(100)).await;
    limiter
}

#[test]
fn a_stall_starts_no_outage_of_a_rate_limit() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let limiter = rate_limiter(&api).await;
        let caller = limiter.clone();
        let call = api.spawn(async move { caller.acquire().await });
        rt.sleep(IN_FLIGHT).await;

        api.stall(ms(700));
        call.await.unwrap().unwrap();
        assert_eq!(limiter.stats().failed, 0);
    });
}

#[test]
fn a_stall_starts_no_outage_of_a_concurrency_limit() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let limiter = concurrency_limiter(&api).await;
        let caller = limiter.clone();
        let call = api.spawn(async move { caller.acquire().await });
        rt.sleep(IN_FLIGHT).await;

        api.stall(ms(700));
        drop(call.await.unwrap().unwrap());
        assert_eq!(limiter.stats().failed, 0);
    });
}

#[test]
fn a_silent_server_gets_20_ms_more_only_if_the_timeout_is_50_ms_late() {
    // The timeout is 500 ms.
    for (stall, failure) in [(100, 500), (540, 540), (550, 570), (700, 720)] {
        simulate(async |rt, net| {
            let api = net.host("api");
            let limiter = rate_limiter(&api).await;
            net.partition(["api"], ["redis"]);
            let start = rt.now();
            let call = api.spawn(async move { limiter.acquire().await });
            rt.sleep(IN_FLIGHT).await;

            api.stall(ms(stall));
            assert_matches!(call.await.unwrap(), Err(AcquireError::Unavailable { .. }));
            assert_eq!((rt.now() - start).as_millis(), failure);
        });
    }
}

#[test]
fn a_grant_that_expired_during_a_stall_is_not_used() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let other = concurrency_limiter(&net.host("other")).await;
        let stalled = concurrency_limiter(&api).await;
        let waiter = api.spawn(async move { stalled.acquire().await });
        rt.sleep(IN_FLIGHT).await;

        api.stall(ms(1_800));
        rt.sleep(ms(1_200)).await;
        let permit = other.acquire().await.unwrap();
        rt.sleep(ms(1_000)).await;
        assert!(!waiter.is_finished(), "the caller should wait for the permit");

        drop(permit);
        drop(waiter.await.unwrap().unwrap());
    });
}

#[test]
fn a_grant_that_nearly_expired_during_a_stall_is_renewed_in_time() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let other = concurrency_limiter(&net.host("other")).await;
        let stalled = concurrency_limiter(&api).await;
        let waiter = api.spawn(async move { stalled.acquire().await });
        rt.sleep(IN_FLIGHT).await;

        api.stall(ms(900));
        let permit = waiter.await.unwrap().unwrap();
        rt.sleep(ms(150)).await;
        let second = rt.spawn(async move { other.acquire().await });
        rt.sleep(ms(1_000)).await;
        assert!(!second.is_finished(), "the other instance should wait for the permit");

        drop(permit);
        drop(second.await.unwrap().unwrap());
    });
}
