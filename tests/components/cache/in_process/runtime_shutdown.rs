//! A cache that outlives its runtime, such as one in a `static` that several tests use.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::RuntimeExt;
use mtaio::cache::TtlCache;
use mtaio_test::{Dyn, Host, SmolOwn, TokioCurrentThread, TokioMultiThread, ms, watched};

use crate::cache::in_process::loading::{Cache, Origin};

/// Creates a cache on a runtime that ends, and uses it on another one.
fn outlives_its_runtime<H: Host>(name: &'static str) {
    watched(name, || {
        let cache: Cache = H::run(|rt| async move {
            let cache = TtlCache::builder(100)
                .default_ttl(Duration::from_secs(1_000))
                .refresh_ahead(0.000_005)
                .build(&rt);
            Arc::new(cache.expect("valid settings"))
        });
        cache.insert(7, 0);
        H::run(|rt| async move {
            let origin = Origin::default();
            for expected in 1..=3 {
                rt.sleep(ms(20)).await;
                let origin = origin.clone();
                let load = move || async move { Ok::<_, Infallible>(origin.next()) };
                let value = cache.get_or_refresh(&7, load).await.expect("the load should succeed");
                assert_eq!((value, cache.get(&7)), (expected, Some(expected)));
            }
            rt.sleep(ms(20)).await;
            // A failed load keeps the value, and the next call tries again.
            for _ in 0..2 {
                let value = cache.get_or_refresh(&7, || async { Err::<u32, _>("down") }).await;
                assert_eq!(value.expect("expected the stale value"), 3);
            }
            assert_eq!(cache.stats().load_failures, 2);

            let loads = (0..20).map(|_| {
                let load = || async {
                    rt.sleep(ms(5)).await;
                    Ok::<_, Infallible>(origin.next())
                };
                cache.get_or_load(&8, load)
            });
            assert!(join_all(loads).await.iter().all(|loaded| matches!(loaded, Ok(4))));
        });
    });
}

#[test]
fn on_tokio() {
    outlives_its_runtime::<TokioCurrentThread>("on_tokio, current thread");
    outlives_its_runtime::<TokioMultiThread>("on_tokio, several threads");
    outlives_its_runtime::<Dyn<TokioCurrentThread>>("on_tokio, behind a `DynRuntime`");
}

#[test]
fn on_smol() {
    outlives_its_runtime::<SmolOwn>("on_smol");
    outlives_its_runtime::<Dyn<SmolOwn>>("on_smol, behind a `DynRuntime`");
}
