//! Who waits for a load, and when keys are invalidated, according to "Caches".

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use mtaio::cache::Invalidate;
use mtaio::event::{Event, Flow};
use mtaio::time::timeout;
use mtaio::{EventEmitter, Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

struct Changed;

impl Event for Changed {
    const NAME: &'static str = "changed";
}

#[test]
fn every_caller_waits_for_a_reload_but_none_during_the_backoff() {
    Sim::run(0, async |rt| {
        let builder = TtlCache::builder(10).default_ttl(SECOND).stale_on_error(60 * MINUTE);
        let cache = builder.build(&rt).unwrap();
        cache.insert(1, 400);
        rt.sleep(2 * SECOND).await;

        let wait = async || {
            let start = rt.now();
            let load = || timeout(&rt, 10 * SECOND, pending::<u32>());
            assert_eq!(cache.get_or_load(&1, load).await.unwrap(), 400);
            rt.now() - start
        };
        wait().await;
        wait().await;
        assert_eq!(wait().await, Duration::ZERO);

        rt.sleep(30 * SECOND).await;
        assert_eq!(join(wait(), wait()).await, (10 * SECOND, 10 * SECOND));
    });
}

#[test]
fn finish_loads_within_ends_a_hang_of_get_or_refresh_and_of_get_or_load() {
    Sim::run(0, async |rt| {
        let cache = TtlCache::builder(10).finish_loads_within(SECOND).build(&rt).unwrap();
        let cache: Arc<TtlCache<u32, u32>> = Arc::new(cache);
        let hang = pending::<io::Result<u32>>;

        assert!(timeout(&rt, MINUTE, cache.get_or_refresh(&1, hang)).await.is_ok());
        assert!(timeout(&rt, MINUTE, cache.get_or_load(&2, hang)).await.is_ok());
    });
}

#[test]
fn a_handler_that_stops_an_event_prevents_only_an_invalidation_behind_a_pipe() {
    Sim::run(0, async |rt| {
        let first = EventEmitter::new();
        let second = EventEmitter::new();
        first.on(async |_: &Changed| Flow::Stop);
        first.of::<Changed>().pipe(&second);
        let direct = cache_on(&rt, &first);
        let piped = cache_on(&rt, &second);

        assert!(first.emit(Changed).await.is_ok());
        assert_eq!(direct.get(&1), None);
        assert_eq!(piped.get(&1), Some(400));
    });
}

#[test]
fn caches_are_invalidated_in_the_order_of_their_calls_of_invalidate_on() {
    Sim::run(0, async |rt| {
        let emitter = EventEmitter::new();
        let inner = cache_on(&rt, &emitter);
        let outer = Arc::new(TtlCache::<u32, u32>::new(&rt, 10).unwrap());
        outer.invalidate_on(&emitter, move |_: &Changed| {
            assert_eq!(inner.get(&1), None);
            Invalidate::All
        });

        let report = emitter.emit(Changed).await;
        assert_eq!((report.ran, report.failed()), (2, 0));
    });
}

/// Returns a cache with one value, which a `Changed` of `emitter` removes.
fn cache_on(rt: &Sim, emitter: &EventEmitter) -> Arc<TtlCache<u32, u32>> {
    let cache = Arc::new(TtlCache::new(rt, 10).unwrap());
    cache.invalidate_on(emitter, |_: &Changed| Invalidate::All);
    cache.insert(1, 400);
    cache
}
