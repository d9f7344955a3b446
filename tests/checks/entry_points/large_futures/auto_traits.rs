//! The way a future is awaited to save stack space must not cost it an auto trait.
//!
//! That way depends on debug assertions, so `.ci/run optimized` also compiles this without them.

use std::future::{Ready, ready};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use mtaio::TtlCache;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::limit::{Rate, RateLimiter};
use mtaio::pipeline::pipeline;
use mtaio::policy::{Attempt, Endpoints, Fallback, Hedge, Policy, PolicySettings, UnlessPermanent};
use mtaio_tokio::CurrentTokio;

/// Fails to compile unless the future has all of the traits.
macro_rules! assert_impl {
    ($future:expr, $($auto_trait:path),+) => {{
        fn check(_: impl Future $(+ $auto_trait)+) {}
        check($future);
    }};
}

type Error = anyhow::Error;

const SECOND: Duration = Duration::from_secs(1);

fn call<T: Default>() -> Ready<Result<T, Error>> {
    ready(Ok(T::default()))
}

#[test]
fn futures_of_policies_keep_their_auto_traits() {
    let rt = CurrentTokio;
    let rate = Rate::per_second(1).unwrap();
    let run = |_| call::<u32>();
    let open = |_| ready(Ok::<_, Error>(stream::iter([Ok::<u32, Error>(1)])));

    let timeout = Policy::builder(&rt).timeout(SECOND).build().unwrap();
    assert_impl!(timeout.run(run), Send, UnwindSafe, RefUnwindSafe);
    assert_impl!(timeout.run_stream(open), Send);

    let hedge = Policy::builder(&rt).hedge(Hedge::after(SECOND).unwrap()).build().unwrap();
    assert_impl!(hedge.run(run), Send, UnwindSafe, RefUnwindSafe);

    let limiter = RateLimiter::new(&rt, rate, 1).unwrap();
    let limited = Policy::builder(&rt).rate_limit(&limiter).build().unwrap();
    assert_impl!(limited.run(run), Send, UnwindSafe, RefUnwindSafe);

    let settings = Policy::builder(&rt).settings(&PolicySettings::default(), UnlessPermanent);
    let settings = settings.unwrap().build().unwrap();
    assert_impl!(settings.run(run), Send, UnwindSafe, RefUnwindSafe);

    let plain = Policy::builder(&rt).build().unwrap();
    assert_impl!(plain.run(run), Send, UnwindSafe, RefUnwindSafe);
    assert_impl!(plain.run_stream(open), Send);

    let fallback = Fallback::value(1);
    assert_impl!(fallback.run(plain.run(run)), Send, UnwindSafe, RefUnwindSafe);
    assert_impl!(fallback.run(run(Attempt::FIRST)), Send, Sync, UnwindSafe, RefUnwindSafe);

    let hosts = Endpoints::in_order([1]).build(&rt).unwrap();
    assert_impl!(hosts.run(&plain, |_, attempt| run(attempt)), Send);
    assert_impl!(hosts.run_stream(&plain, |_, attempt| open(attempt)), Send);
}

#[test]
fn futures_of_caches_keep_their_auto_traits() {
    let rt = CurrentTokio;

    let cache = Arc::new(TtlCache::<u32, u32>::builder(1).build(&rt).unwrap());
    assert_impl!(cache.get_or_load(&1, call), Send);
    assert_impl!(cache.get_or_load_many(&[1], |_| call::<Vec<_>>()), Send);
    assert_impl!(cache.get_or_refresh(&1, call), Send);
    assert_impl!(cache.get_maybe_stale(&1, call), Send);

    let node = MemoryNode::new(&rt, 1 << 20).unwrap();
    let shared = DistributedCache::<u32, u32>::builder()
        .namespace("mtaio")
        .node("a", node)
        .build(&rt)
        .unwrap();
    let layered = LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
    assert_impl!(layered.get(&1), Send);
    assert_impl!(layered.get_or_load(&1, call), Send);
    assert_impl!(layered.get_or_load_many(&[1], |_| call::<Vec<_>>()), Send);
    assert_impl!(layered.get_or_refresh(&1, call), Send);
}

#[test]
fn futures_of_pipelines_keep_their_auto_traits() {
    let stages = pipeline::<Error>().map(|item: u32| item).build().unwrap();
    assert_impl!(stages.run(&CurrentTokio, stream::iter([1])).for_each(async |_| {}), Send);
}
