//! A policy as the loader of a cache.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::join_all;
use mtaio::cache::{LoadError, TtlCache};
use mtaio::policy::{Attempt, Policy, PolicyError, Retry};
use mtaio::time::Deadline;
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{LONG, eventually, in_virtual_time, ms, on_every_runtime};

use super::loading::Failed;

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
        .deadline(Duration::from_mins(1))
        .retry(retry)
        .timeout(Duration::from_secs(50))
        .build()
        .expect("valid settings");
    for (key, expected) in [("a", 3), ("a", 3), ("b", 4), ("a", 3)] {
        let call = async |attempt: Attempt| match calls.next() {
            // The first two attempts fail. The retry is inside the cache's load.
            call @ (1 | 2) => Err(format!("{call} at {attempt:?}")),
            call => Ok(call),
        };
        assert_eq!(cache.get_or_load(key, || policy.run(call)).await.ok(), Some(expected));
    }
    let stats = cache.stats();
    assert_eq!((calls.count(), stats.loads, stats.hits, stats.misses), (4, 2, 2, 2));
}

async fn an_error_reaches_all_waiters_and_is_not_cached<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let policy = Policy::builder(&rt).build().expect("valid settings");
    let call = async |_: Attempt| {
        let call = calls.next();
        rt.sleep(ms(5)).await;
        if call == 1 { Err(Failed(call)) } else { Ok(call) }
    };
    let run = || cache.get_or_load("a", || policy.run(call));
    for result in join_all([run(), run(), run()]).await {
        assert_matches!(result, Err(LoadError::Failed(error)) if *error == PolicyError::Failed(Failed(1)));
    }
    assert_eq!((run().await.ok(), calls.count()), (Some(2), 2));
}

async fn a_waiter_times_out_at_its_deadline<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let policy = Policy::builder(&rt).build().expect("valid settings");
    let hangs = rt.spawn({
        let (cache, policy, calls) = (Arc::clone(&cache), policy.clone(), calls.clone());
        async move {
            let hang = async move |_: Attempt| {
                calls.next();
                std::future::pending::<Result<u32, String>>().await
            };
            cache.get_or_load("a", || policy.run(hang)).await
        }
    });
    while calls.count() == 0 {
        rt.sleep(ms(1)).await;
    }
    let waits = cache.get_or_load("a", || policy.run(async |_: Attempt| Ok::<_, String>(1)));
    let late = Deadline::after(&rt, ms(10)).run(&rt, waits).await;
    match late {
        Ok(Err(LoadError::Elapsed(_))) | Err(_) => {}
        other => panic!("{other:?}"),
    }
    drop(hangs);
}

async fn an_outer_deadline_applies_only_to_its_caller<R: Runtime>(rt: R) {
    let (cache, calls) = (cache(&rt), Calls::default());
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().expect("valid settings");
    let policy = Policy::builder(&rt).retry(retry).timeout(60 * LONG);
    let policy = policy.build().expect("valid settings");
    let run = || {
        let (cache, policy, calls) = (Arc::clone(&cache), policy.clone(), calls.clone());
        async move {
            let call = async move |_: Attempt| match calls.next() {
                1 => std::future::pending::<Result<u32, String>>().await,
                call => Ok(call),
            };
            cache.get_or_load("a", || policy.run(call)).await
        }
    };
    let deadline = Ambient::current().with_deadline(rt.now() + ms(20));
    let short = deadline.enter(|| rt.spawn(run()));
    eventually(&rt, "the first has called", || calls.count() == 1).await;
    assert_eq!(run().await.ok(), Some(2));
    assert_matches!(short.await.expect("the task should finish"), Err(LoadError::Elapsed(_)));
}

on_every_runtime!(
    seeds = 10;
    a_cached_result_skips_the_call,
    a_waiter_times_out_at_its_deadline,
);

in_virtual_time!(
    seeds = 10;
    an_error_reaches_all_waiters_and_is_not_cached,
    an_outer_deadline_applies_only_to_its_caller,
);
