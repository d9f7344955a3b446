//! Each component recovers from a server that hangs, although its callers leave before its timeout.
//! It also does if connecting takes longer than callers wait.

use std::error::Error;
use std::time::Duration;

use futures_util::future::join;
use mtaio::RuntimeExt;
use mtaio::cache::DistributedCache;
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_runtime::Network;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::callers::{Callers, Visits};
use mtaio_test::ms;

const CALLERS: Callers = Callers { every: ms(200), leave_after: ms(90), during: ms(35_000) };
const HANG_FROM: Duration = ms(2_000);
const HANG_UNTIL: Duration = ms(12_000);
/// Enough for a reconnect's backoff, and for a lease whose reply was lost to expire.
const RECOVERY: Duration = ms(15_000);

fn recovers(program: impl AsyncFn(&Sim, RedisNode) -> Result<Visits, Box<dyn Error>>) {
    recovers_on(default_node, &program);
    recovers_on(slowly_connecting_node, &program);
}

fn default_node(_: &Net, app: Host) -> RedisNode {
    RedisNode::builder(Endpoint::new("redis", 6379)).connect(&app).unwrap()
}

fn slowly_connecting_node(net: &Net, app: Host) -> RedisNode {
    net.set_all_links(Link::new().latency(ms(5)));
    let delay = CALLERS.slow_connect(&app);
    let host = app.clone();
    let connect = async move |to: Address| {
        delay.call().await?;
        host.dial(to.host(), to.port()).await
    };

    RedisNode::builder(Endpoint::new("redis", 6379)).build(&app, connect).unwrap()
}

fn recovers_on(
    node: fn(&Net, Host) -> RedisNode,
    program: &impl AsyncFn(&Sim, RedisNode) -> Result<Visits, Box<dyn Error>>,
) {
    let visits = Sim::run(0, async |rt| {
        let net = Net::new(&rt);
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        let node = node(&net, net.host("app"));
        let hang = async {
            rt.sleep(HANG_FROM).await;
            net.partition(["app"], ["redis"]);
            rt.sleep(HANG_UNTIL - HANG_FROM).await;
            net.heal();
        };

        let (visits, ()) = join(program(&rt, node), hang).await;
        // Let the components release what they hold.
        rt.sleep(ms(60_000)).await;
        net.host("redis").crash();
        visits.unwrap()
    });

    assert_ne!(visits.arrived(HANG_FROM..HANG_UNTIL).left, 0, "the hang should reach callers");
    visits.assert_served(HANG_UNTIL + RECOVERY..);
}

#[test]
fn a_distributed_cache_recovers() {
    recovers(async |rt, node| {
        let cache = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("redis", node)
            .build(rt)?;
        Ok(CALLERS.run(rt, async |_| cache.get(&1).await).await)
    });
}

#[test]
fn a_shared_rate_limiter_recovers() {
    recovers(async |rt, node| {
        let limiter =
            SharedRateLimiter::builder(&node, "api", Rate::per_second(10)?, 1).build(rt)?;
        Ok(CALLERS.run(rt, async |_| limiter.acquire().await).await)
    });
}

#[test]
fn a_shared_concurrency_limiter_recovers() {
    recovers(async |rt, node| {
        let limiter = SharedConcurrencyLimiter::builder(&node, "api", 2).build(rt)?;
        Ok(CALLERS.run(rt, async |_| limiter.acquire().await).await)
    });
}

#[test]
fn a_lease_recovers() {
    recovers(async |rt, node| {
        let lease = Lease::builder(&node, "report").build(rt)?;
        Ok(CALLERS.run(rt, async |_| lease.run(|_fence| rt.sleep(ms(5))).await).await)
    });
}

#[test]
fn claims_recover() {
    recovers(async |rt, node| {
        let once = Once::builder(&node, "mails").build(rt)?;
        let claim = async |id: u64| once.claim(&id.to_string()).await.ok().flatten().ok_or(());
        Ok(CALLERS.run(rt, claim).await)
    });
}

#[cfg(feature = "jobs")]
#[test]
fn pushing_jobs_recovers() {
    recovers(async |rt, node| {
        let store = mtaio_redis::jobs::RedisJobs::new(&node);
        let queue = mtaio_jobs::JobQueue::<u64>::builder("mails").build(rt, store)?;
        Ok(CALLERS.run(rt, async |id| queue.push(&id).await).await)
    });
}

/// Here the handler hangs, not the server.
#[cfg(feature = "jobs")]
#[test]
fn job_workers_recover_only_with_a_timeout() {
    let run = |has_timeout| {
        Sim::run(0, async |rt| {
            let mut queue = mtaio_jobs::JobQueue::<u64>::builder("mails");
            if has_timeout {
                queue = queue.timeout(ms(3_000));
            }
            let queue = queue.build(&rt, mtaio_jobs::MemoryStore::new()).unwrap();

            let mail = mtaio_test::callers::Dependency::new(&rt, ms(50), HANG_FROM..HANG_UNTIL);
            let stop = mtaio::CancellationToken::new();
            stop.cancel_on(&rt, rt.sleep(CALLERS.during + ms(5_000)));
            let workers = queue
                .run(2, move |_: mtaio_jobs::Job<u64>| mail.call())
                .until(&stop)
                .drain_within(ms(1));

            let submit = async |id| {
                let receipt = queue.push(&id).await.unwrap();
                queue.wait(&receipt.id).await.unwrap().into_result()
            };
            let callers = Callers { leave_after: ms(2_000), ..CALLERS };
            join(callers.run(&rt, submit), workers.into_future()).await.0
        })
    };

    run(true).assert_served(HANG_UNTIL + RECOVERY..);
    assert_eq!(run(false).arrived(HANG_UNTIL..).served, 0);
}
