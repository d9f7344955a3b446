//! With default settings, a load or a refresh that hangs is replaced, and a slow one finishes.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_test::{Census, ms};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const HANGS: Duration = Duration::from_secs(1_000_000);

/// Its loads return their number, from 1.
#[derive(Clone)]
struct Origin<R> {
    rt: R,
    loads: Arc<AtomicU32>,
    running: Census,
    latency: fn(u32) -> Duration,
}

impl<R: Runtime> Origin<R> {
    fn new(rt: &R, latency: fn(u32) -> Duration) -> Self {
        Self { rt: rt.clone(), loads: Arc::default(), running: Census::default(), latency }
    }

    fn load(&self) -> impl Future<Output = Result<u32, ()>> + use<R> {
        let Self { rt, loads, running, latency } = self.clone();
        async move {
            let _running = running.enter();
            let number = loads.fetch_add(1, Ordering::Relaxed) + 1;
            rt.sleep(latency(number)).await;
            Ok(number)
        }
    }
}

/// The latency of each load, the number of the load that succeeds, and the second at which it does.
type Case = (fn(u32) -> Duration, u32, u64);

const CASES: [Case; 4] = [
    (|_| SECOND * 50, 1, 50),
    (|number| if number == 1 { HANGS } else { ms(100) }, 2, 60),
    (|number| if number <= 2 { HANGS } else { ms(100) }, 3, 60 + 120),
    (|_| SECOND * 90, 2, 60 + 90),
];

/// Calls `read` once a second until it returns a loaded value, and checks that against `case`.
async fn check(rt: &impl Runtime, case: Case, mut read: impl AsyncFnMut() -> Option<u32>) {
    let (_, expected, second) = case;
    let began = rt.now();
    while rt.now() - began < SECOND * 600 {
        if let Some(number @ 1..) = read().await {
            let took = (rt.now() - began).as_secs();
            assert!((second..second + 10).contains(&took), "load {number} ended after {took} s");
            return assert_eq!(number, expected);
        }
        rt.sleep(SECOND).await;
    }
    panic!("load {expected} should have ended after {second} s");
}

async fn a_load_that_impatient_callers_pass_on_is_replaced<R: Runtime>(rt: R) {
    for case in CASES {
        let origin = Origin::new(&rt, case.0);
        let cache = Arc::new(TtlCache::new(&rt, 10).expect("valid settings"));
        let mut callers = Vec::new();
        let read = async || {
            let clock = rt.clone();
            let shared = Arc::clone(&cache);
            let load = origin.load();
            callers.push(rt.spawn(async move {
                timeout(&clock, ms(2_300), shared.get_or_refresh(&7, || load)).await.is_ok()
            }));
            cache.get(&7)
        };
        check(&rt, case, read).await;

        rt.sleep(SECOND * 3).await;
        assert_eq!(origin.running.now(), 0);
    }
}

fn stale_cache(rt: &impl Runtime) -> Arc<TtlCache<u32, u32>> {
    let builder = TtlCache::builder(10).stale_while_revalidate(HOUR).max_refreshes(1);
    let cache = Arc::new(builder.build(rt).expect("valid settings"));
    cache.insert_with_ttl(7, 0, ms(1));
    cache
}

async fn a_refresh_is_replaced<R: Runtime>(rt: R) {
    for case in CASES {
        let origin = Origin::new(&rt, case.0);
        let cache = stale_cache(&rt);
        rt.sleep(SECOND).await;

        let read = async || {
            let load = origin.load();
            cache.get_or_refresh(&7, || load).await.ok()
        };
        check(&rt, case, read).await;
        assert_eq!((origin.running.now(), origin.running.most()), (0, 1));
    }
}

async fn a_key_that_is_always_slow_restarts_only_once<R: Runtime>(rt: R) {
    let origin = Origin::new(&rt, |_| SECOND * 90);
    let cache = stale_cache(&rt);
    for _ in 0..120 {
        rt.sleep(SECOND * 10).await;
        let load = origin.load();
        assert!(cache.get_or_refresh(&7, || load).await.is_ok());
    }
    rt.sleep(SECOND * 100).await;
    assert!(cache.stats().loads >= 3);
    assert_eq!(cache.stats().load_failures, 1);
}

async fn a_slow_refresh_continues_while_a_caller_waits_for_it<R: Runtime>(rt: R) {
    let origin = Origin::new(&rt, |_| SECOND * 90);
    let cache = stale_cache(&rt);
    rt.sleep(SECOND).await;
    let load = origin.load();
    assert_eq!(cache.get_or_refresh(&7, || load).await.ok(), Some(0));

    rt.sleep(SECOND * 50).await;
    assert_eq!(cache.get_or_load(&7, || origin.load()).await.ok(), Some(1));
}

async fn a_layered_refresh_is_replaced<R: Runtime>(rt: R) {
    for case in CASES {
        let origin = Origin::new(&rt, case.0);
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
        let shared = DistributedCache::builder().namespace("prices").node("ada", node);
        let shared = shared.default_ttl(HOUR).build(&rt).expect("valid settings");
        let cache = LayeredCache::<u32, u32>::builder(&shared).local_ttl(SECOND * 30);
        let cache = cache.refresh_ahead(0.1).build().expect("valid settings");
        cache.insert(&7, &0).await.expect("the node is up");
        rt.sleep(HOUR / 5).await;

        let read = async || {
            let load = origin.load();
            cache.get_or_refresh(&7, async || load.await.map(Some)).await.ok()?
        };
        check(&rt, case, read).await;
        rt.sleep(SECOND * 3).await;
    }
}

mtaio_test::in_virtual_time!(
    seeds = 10;
    a_load_that_impatient_callers_pass_on_is_replaced,
    a_refresh_is_replaced,
    a_key_that_is_always_slow_restarts_only_once,
    a_slow_refresh_continues_while_a_caller_waits_for_it,
    a_layered_refresh_is_replaced,
);
