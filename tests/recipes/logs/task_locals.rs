//! Which task-locals a callback sees, and the loader that doesn't depend on that.

use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio::batch::{Batcher, Debouncer};
use mtaio::policy::{Attempt, Hedge, Policy};
use mtaio_tokio::StrictTokio;
use tokio::time::{sleep, timeout};

use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/tracing_task_locals.rs", load_plan);

const DATABASE: Service = Service("database");

async fn load_plan() -> anyhow::Result<String> {
    DATABASE.call(0).await?;
    sleep(2 * SECOND).await;
    _load_plan().await
}

fn cache<V: Clone>() -> TtlCache<u32, V> {
    let cache = TtlCache::builder(10).default_ttl(MINUTE).stale_while_revalidate(60 * MINUTE);
    cache.build(&StrictTokio).unwrap()
}

fn tenant() -> Option<u32> {
    TENANT.try_with(|tenant| *tenant).ok()
}

#[tokio::test(start_paused = true)]
async fn each_tenant_gets_its_own_value_across_refreshes_that_may_fail() {
    let plans = cache();
    DATABASE.inject(Fault::Fail, 5..=6);
    for _ in 0..5 {
        for tenant in [1, 2] {
            let plan = TENANT.scope(tenant, plan(&plans)).await.unwrap();
            assert_eq!(plan, format!("the plan of {tenant}"));
        }
        sleep(2 * MINUTE).await;
    }

    let stats = plans.stats();
    assert_eq!((DATABASE.called().len(), stats.load_failures), (10, 2));
}

#[tokio::test(start_paused = true)]
async fn a_loader_that_reads_the_task_local_itself_caches_a_wrong_value() {
    let tenants = cache();
    let read = || TENANT.scope(1, tenants.get_or_refresh(&1, async || anyhow::Ok(tenant())));
    assert_eq!(read().await.unwrap(), Some(1));

    sleep(2 * MINUTE).await;
    assert_eq!(read().await.unwrap(), Some(1));
    sleep(SECOND).await;
    assert_eq!(read().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_load_that_is_handed_over_sees_the_next_waiters_task_locals() {
    let cache = cache();
    let load = async || {
        let before = tenant();
        sleep(2 * SECOND).await;
        anyhow::Ok([before, tenant()])
    };

    let cancelled = TENANT.scope(1, timeout(SECOND, cache.get_or_refresh(&0, load)));
    let waiter = TENANT.scope(2, cache.get_or_refresh(&0, load));
    let (_, seen) = futures::future::join(cancelled, waiter).await;
    assert_eq!(seen.unwrap(), [Some(1), Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_hedged_call_and_a_borrowing_loader_see_their_callers_task_locals() {
    let hedge = Hedge::after(SECOND).unwrap();
    let policy = Policy::builder(&StrictTokio).hedge(hedge).build().unwrap();
    let calls = &Mutex::new(Vec::new());
    let call = async move |_: Attempt| {
        calls.lock().unwrap().push(tenant());
        pending::<anyhow::Result<u32>>().await
    };

    let cache = cache();
    let load = cache.get_or_load(&0, || policy.run(call));
    TENANT.scope(1, timeout(MINUTE, load)).await.unwrap_err();
    assert_eq!(*calls.lock().unwrap(), [Some(1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_function_and_a_debounced_call_see_no_task_locals() {
    let batcher =
        Batcher::builder_in_order(&StrictTokio, async |_: Vec<()>| vec![anyhow::Ok(tenant())]);
    let batcher = batcher.build().unwrap();
    assert_eq!(TENANT.scope(1, batcher.call(())).await.unwrap(), None);

    let seen = Arc::new(Mutex::new(Vec::new()));
    let calls = Arc::clone(&seen);
    let save = async move |_: (u32, u32)| {
        calls.lock().unwrap().push(tenant());
        anyhow::Ok(())
    };
    let drafts = Debouncer::builder(&StrictTokio, SECOND, None).build(save).unwrap();
    TENANT.sync_scope(1, || drafts.put(0, 0)).unwrap();
    sleep(MINUTE).await;
    assert_eq!(*seen.lock().unwrap(), [None]);
}
