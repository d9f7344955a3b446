//! A call that is no longer polled holds up no other call, from the first connect onward.

use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use mtaio_test::unpolled::Sweep;
use mtaio_test::{LONG, ms};

/// Runs `scenario` with a function that returns a new client of one server.
fn simulate(scenario: impl AsyncFn(&Sim, &dyn Fn() -> RedisNode)) {
    Sim::explore(Explore::new().seeds(0..3).allow_leaks(), async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        let redis = Redis::new(&rt);
        redis.listen(&net.host("redis"), 6379).unwrap();

        let host = net.host("client");
        let node = || RedisNode::builder(Endpoint::new("redis", 6379)).connect(&host).unwrap();
        scenario(&rt, &node).await;
    });
}

fn new_name(rt: &impl mtaio::Runtime) -> String {
    rt.entropy().to_string()
}

#[test]
fn commands_and_leases() {
    simulate(async |rt, node| {
        let lease = async || Lease::builder(&node(), new_name(rt)).ttl(6 * LONG).build(rt).unwrap();
        let once = async || Once::builder(&node(), new_name(rt)).build(rt).unwrap();

        Sweep::new(rt, LONG)
            .with("RedisNode::get", async || node(), async |it| it.get(b"key").await)
            .with(
                "RedisNode::insert_if",
                async || node(),
                async |it| it.insert_if(b"key", None, b"value", None).await,
            )
            .with("Once::claim", once, async |it| it.claim("id").await)
            .with("Lease::try_acquire", lease, async |it| it.try_acquire().await)
            .with("Lease::run", lease, async |it| it.run(|_| rt.sleep(ms(1))).await)
            .run()
            .await;
    });
}

#[test]
fn shared_limiters() {
    simulate(async |rt, node| {
        let tokens = async || {
            let rate = Rate::per_second(100).unwrap();
            SharedRateLimiter::builder(&node(), new_name(rt), rate, 1).build(rt).unwrap()
        };
        let permits = async || {
            SharedConcurrencyLimiter::builder(&node(), new_name(rt), 100).build(rt).unwrap()
        };

        Sweep::new(rt, LONG)
            .with("SharedRateLimiter::acquire", tokens, async |it| it.acquire().await)
            .with("SharedRateLimiter::reserve", tokens, async |it| {
                it.reserve(1).await.map(|cost| cost.settle(1))
            })
            .with("SharedConcurrencyLimiter", permits, async |it| it.acquire().await.map(drop))
            .run()
            .await;
    });
}

#[test]
#[cfg(feature = "streams")]
fn streams() {
    simulate(async |rt, node| {
        use mtaio::queue::Overflow;
        use mtaio_redis::stream::Publisher;

        let publisher =
            async || Publisher::new(&node(), "orders", Overflow::Error(10_000)).unwrap();
        Sweep::new(rt, LONG)
            .with("Publisher::publish", publisher, async |it| it.publish([("order", "1")]).await)
            .run()
            .await;
    });
}

#[test]
#[cfg(feature = "jobs")]
fn jobs() {
    use std::sync::Arc;

    use mtaio_redis::jobs::RedisJobs;
    use mtaio_runtime::DynRuntime;

    use crate::support::unpolled::sweep_jobs;

    simulate(async |rt, node| {
        sweep_jobs(&DynRuntime::new(rt), Arc::new(RedisJobs::new(&node())), LONG).await;
    });
}
