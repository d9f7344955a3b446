//! A loader's closure is called in its caller's task, even for a background refresh.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCacheBuilder};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_test::ms;

const TTL: Duration = Duration::from_secs(100);

tokio::task_local! {
    static TENANT: u32;
}

/// Without a tenant, this falls back to tenant 0.
fn plan() -> impl Future<Output = io::Result<u32>> {
    assert_eq!(Deadline::current(), None);
    let tenant = TENANT.try_with(|tenant| *tenant).unwrap_or(0);
    async move { Ok(tenant) }
}

fn plans() -> TtlCacheBuilder<u32, u32> {
    TtlCache::builder(10).default_ttl(TTL)
}

async fn a_refresh_sees_its_callers_tenant<R: Runtime>(rt: R) {
    for builder in [plans(), plans().finish_loads_within(TTL)] {
        let cache = Arc::new(builder.refresh_ahead(0.5).build(&rt).expect("valid settings"));
        cache.insert(7, 1);
        rt.sleep(TTL * 3 / 4).await;

        let read = TENANT.scope(7, cache.get_or_refresh(&7, plan));
        assert_matches!(Deadline::after(&rt, TTL).run(&rt, read).await, Ok(Ok(1)));
        rt.sleep(ms(10)).await;
        assert_eq!(cache.get(&7), Some(7));
    }
}

async fn a_layered_refresh_sees_its_callers_tenant<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let shared = DistributedCache::builder().namespace("plans").node("ada", node).default_ttl(TTL);
    let shared = shared.build(&rt).expect("valid settings");
    let cache = LayeredCache::<u32, u32>::builder(&shared).local_ttl(TTL).refresh_ahead(0.5);
    let cache = cache.build().expect("valid settings");
    cache.insert(&7, &1).await.expect("the node is up");
    rt.sleep(TTL * 3 / 4).await;

    let load = || futures::TryFutureExt::map_ok(plan(), Some);
    let read = TENANT.scope(7, cache.get_or_refresh(&7, load));
    assert_matches!(Deadline::after(&rt, TTL).run(&rt, read).await, Ok(Ok(Some(1))));
    rt.sleep(ms(10)).await;
    assert_eq!(shared.get(&7).await.ok(), Some(Some(7)));
}

async fn a_caller_that_only_waits_does_not_call_its_closure<R: Runtime>(rt: R) {
    for builder in [plans(), plans().finish_loads_within(TTL)] {
        let cache = Arc::new(builder.build(&rt).expect("valid settings"));
        let sleep = rt.sleep(ms(10));
        let first = cache.get_or_refresh(&7, async || {
            sleep.await;
            io::Result::Ok(1)
        });
        let unused = || -> std::future::Pending<io::Result<u32>> { panic!("it should wait") };
        let (first, second) = futures::join!(first, cache.get_or_refresh(&7, unused));
        assert_eq!((first.ok(), second.ok()), (Some(1), Some(1)));
    }
}

/// The second caller continues the first one's load, leaves at the soft timeout, and can't use the
/// result, because it expects another type of error.
async fn a_closure_is_not_called_after_a_soft_timeout<R: Runtime>(rt: R) {
    let builder = plans().stale_on_error(TTL).soft_timeout(ms(100));
    let cache = Arc::new(builder.build(&rt).expect("valid settings"));
    cache.insert_with_ttl(7, 1, ms(1));
    rt.sleep(ms(2)).await;

    let sleep = rt.sleep(ms(200));
    let first = cache.get_or_refresh(&7, async || {
        sleep.await;
        Err::<u32, _>("down")
    });
    let first = mtaio::time::timeout(&rt, ms(10), first);
    let first = async { first.await.is_err() };
    let (has_left, second) = futures::join!(first, TENANT.scope(7, cache.get_or_refresh(&7, plan)));
    assert_eq!((has_left, second.ok()), (true, Some(1)));

    rt.sleep(ms(500)).await;
    assert_eq!(cache.get(&7), None);
}

mtaio_test::in_virtual_time!(
    seeds = 10;
    a_refresh_sees_its_callers_tenant,
    a_layered_refresh_sees_its_callers_tenant,
    a_caller_that_only_waits_does_not_call_its_closure,
    a_closure_is_not_called_after_a_soft_timeout,
);
