//! An operator changes the eviction policy of a server that is in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::lease::Lease;
use mtaio::monitor::{Page, Registry};
use mtaio::pipeline::Source;
use mtaio::queue::Overflow;
use mtaio_redis::lease::RedisLeases;
use mtaio_redis::stream::{Consumer, Publisher};
use mtaio_runtime::{Instant, Runtime};
use mtaio_test::{Hooked, Hooks};

use super::{Deployment, Node};
use crate::common::hosts::{On, PATIENCE};

const GAUGES: [&str; 3] =
    ["mtaio_jobs_evictable", "mtaio_shared_limit_evictable", "mtaio_stream_evictable"];

/// How many seconds a clock is ahead, so that the test needn't wait for the next check.
#[derive(Clone, Default)]
struct Ahead(Arc<AtomicU64>);

impl Ahead {
    fn get(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::Relaxed))
    }
}

impl Hooks for Ahead {
    fn now(&self, rt: &impl Runtime) -> Instant {
        rt.now() + self.get()
    }

    fn sleep_until<R: Runtime>(&self, rt: &R, deadline: Instant) -> R::Sleep {
        rt.sleep_until(deadline.saturating_sub(self.get()))
    }
}

pub(crate) async fn a_changed_policy_sets_the_gauges_but_lists_no_problem(
    it: Deployment<'_, impl Node>,
) {
    let real = it.on;
    let ahead = Ahead::default();
    let on = On::new(&Hooked { rt: real.rt.clone(), hooks: ahead.clone() }, real.connect);
    let it = Deployment { on: &on, ..it };

    let queue = it.queue("mails");
    let limiter = it.rate_limiter("calls", 10_000);
    let lease = Lease::builder(&RedisLeases::new(&it.node), "leader").timeout(PATIENCE);
    let lease = lease.ttl(5 * PATIENCE).build(&on.rt).expect("valid settings");
    let consumer = Consumer::builder(&it.node, "orders", "billing").lease(5 * PATIENCE);
    let consumer = consumer.build(&on.rt).expect("valid settings");
    let use_all = async || {
        queue.push(&String::new()).await.expect("a running service should keep pushing");
        limiter.acquire().await.expect("should be admitted");
        drop(lease.try_acquire().await.expect("`try_acquire` should succeed"));
    };

    let registry = Registry::new();
    let watched = queue.clone();
    registry.watch("mails", move || watched.stats()).expect("a new name");
    let watched = limiter.clone();
    registry.watch("calls", move || watched.stats()).expect("a new name");
    let watched = lease.clone();
    registry.watch("leader", move || watched.stats()).expect("a new name");
    let watched = consumer.clone();
    registry.watch("orders", move || watched.stats()).expect("a new name");
    let raised = || {
        let metrics = registry.gather().to_prometheus();
        let is_raised =
            |gauge| metrics.lines().any(|line| line.starts_with(gauge) && line.ends_with(" 1"));
        GAUGES.map(is_raised)
    };

    // Each component makes its first check.
    let publisher =
        Publisher::new(&it.node, "orders", Overflow::Error(10)).expect("valid settings");
    publisher.publish([("number", "1")]).await.expect("`publish` should succeed");
    let _entry = consumer.take().await.expect("`take` should succeed");
    use_all().await;
    // The consumer checks after a refresh of its statistics, so wait for two of those.
    for lag in 1..=2 {
        publisher.publish([("number", "2")]).await.expect("`publish` should succeed");
        real.until("the consumer doesn't refresh", async || consumer.stats().lag == Some(lag))
            .await;
    }
    assert_eq!(raised(), [false; 3]);

    it.configure("maxmemory 100mb");
    it.configure("maxmemory-policy allkeys-lru");
    ahead.0.store(30, Ordering::Relaxed);
    let is_noticed = async || {
        use_all().await;
        raised() == [true; 3] && lease.stats().may_be_evicted
    };
    real.until("the change isn't noticed", is_noticed).await;

    let problems = Page::new(&on.rt, "shop", &registry).problems();
    assert!(!problems.iter().any(|problem| problem.to_string().contains("evict")), "{problems:?}");
}
