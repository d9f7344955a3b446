//! The cache as a stage of a policy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::join_all;
use mtaio::cache::TtlCache;
use mtaio::policy::{Attempt, CircuitBreaker, Fallback, Hedge, Policy, PolicyError, Retry};
use mtaio::time::Deadline;
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{LONG, eventually, in_virtual_time, ms, on_every_runtime};

type Cache = Arc<TtlCache<String, u32>>;

fn cache<R: Runtime>(rt: &R) -> Cache {
    Arc::new(TtlCache::builder(100).build(rt).expect("valid capacity"))
}

/// Counts the calls.
#[derive(Clone, Default)]
struct Calls(Arc<AtomicU32>);

impl Calls {
    fn next(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn count(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}

async fn a_cached_result_skips_the_call<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().expect("valid settings");
    let policy = Policy::builder(&rt)
        .deadline(Duration::from_secs(60))
        .cache(&cache)
        .retry(retry)
        .timeout(Duration::from_secs(50))
        .build()
        .expect("valid settings");
    for (key, expected) in [("a", 3), ("a", 3), ("b", 4), ("a", 3)] {
        let call = async |attempt: Attempt| match calls.next() {
            // The first two attempts fail. The retry is inside the cache's stage.
            call @ (1 | 2) => Err(format!("{call} at {attempt:?}")),
            call => Ok(call),
        };
        assert_eq!(policy.run_for(key, call).await, Ok(expected));
    }
    let stats = cache.stats();
    assert_eq!((calls.count(), stats.loads, stats.hits, stats.misses), (4, 2, 2, 2));
}

async fn an_error_reaches_all_waiters_and_is_not_cached<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let policy = Policy::builder(&rt).cache(&cache).build().expect("valid settings");
    let run = || {
        let (rt, calls) = (rt.clone(), calls.clone());
        policy.run_for("a", async move |_: Attempt| {
            let call = calls.next();
            rt.sleep(ms(5)).await;
            if call == 1 { Err(call) } else { Ok(call) }
        })
    };
    let answers = join_all([run(), run(), run()]).await;
    assert_eq!(answers, [const { Err(PolicyError::Failed(1)) }; 3]);
    assert_eq!((run().await, calls.count()), (Ok(2), 2));
}

async fn outer_stages_run_for_each_caller<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let policy = Policy::builder(&rt)
        .fallback(Fallback::value(0))
        .deadline(ms(20))
        .cache(&cache)
        .build()
        .expect("valid settings");
    let slow = rt.clone();
    let answer = policy.run_for("a", async move |_: Attempt| {
        slow.sleep(Duration::from_secs(500)).await;
        Ok::<_, String>(1)
    });
    assert_eq!(answer.await, Ok(0));
    // Neither the value of a fallback nor a failure is cached.
    assert_eq!((cache.len(), cache.stats().load_failures), (0, 1));
}

async fn a_waiter_times_out_at_its_deadline<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let policy = Policy::builder(&rt).cache(&cache).build().expect("valid settings");
    let hangs = rt.spawn({
        let (policy, calls) = (policy.clone(), calls.clone());
        async move {
            let hang = async move |_: Attempt| {
                calls.next();
                std::future::pending::<Result<u32, String>>().await
            };
            policy.run_for("a", hang).await
        }
    });
    while calls.count() == 0 {
        rt.sleep(ms(1)).await;
    }
    let waits = policy.run_for("a", async |_: Attempt| Ok::<_, String>(1));
    let late = Deadline::after(&rt, ms(10)).run(&rt, waits).await;
    match late {
        Ok(Err(PolicyError::Elapsed(_))) | Err(_) => {}
        other => panic!("{other:?}"),
    }
    drop(hangs);
}

async fn an_outer_deadline_applies_only_to_its_caller<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().expect("valid settings");
    let policy = Policy::builder(&rt).cache(&cache).retry(retry).timeout(60 * LONG);
    let policy = policy.build().expect("valid settings");
    let run = || {
        let (policy, calls) = (policy.clone(), calls.clone());
        async move {
            let call = async move |_: Attempt| match calls.next() {
                1 => std::future::pending::<Result<u32, String>>().await,
                call => Ok(call),
            };
            policy.run_for("a", call).await
        }
    };
    let deadline = Ambient::current().with_deadline(rt.now() + ms(20));
    let short = deadline.enter(|| rt.spawn(run()));
    eventually(&rt, "the first has called", || calls.count() == 1).await;
    assert_eq!(run().await, Ok(2));
    assert!(matches!(short.await.expect("the task should finish"), Err(PolicyError::Elapsed(_))));
}

async fn invalid_stage_orders_are_rejected<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let builder = || Policy::builder(&rt);
    let breaker = CircuitBreaker::builder(&rt).build().expect("valid settings");
    let hedge = Hedge::after(ms(5)).expect("valid settings");
    let refused = [
        builder().breaker_with(&breaker, |(): &()| true).cache(&cache).build().map(drop),
        builder().hedge(hedge).cache(&cache).build().map(drop),
        builder().cache(&cache).fallback(Fallback::value(0)).build().map(drop),
        builder().cache(&cache).cache(&cache).build().map(drop),
    ];
    let fields =
        refused.map(|refused| refused.expect_err("the setting should be rejected").field());
    assert_eq!(fields, ["breaker", "hedge", "fallback", "cache"]);
    assert!(builder().cache(&cache).breaker_with(&breaker, |(): &()| true).build().is_ok());
}

on_every_runtime!(
    seeds = 10;
    a_cached_result_skips_the_call,
    a_waiter_times_out_at_its_deadline,
    invalid_stage_orders_are_rejected,
);

in_virtual_time!(
    seeds = 10;
    an_error_reaches_all_waiters_and_is_not_cached,
    outer_stages_run_for_each_caller,
    an_outer_deadline_applies_only_to_its_caller,
);
