//! A failing origin: callers get the stale value, and reloads back off.

use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{TtlCache, TtlCacheBuilder};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms};

use crate::cache::in_process::loading::{Cache, Failed, Origin};

const SECOND: Duration = Duration::from_secs(1);

/// A cache with an expired value of key 7.
async fn cache<R: Runtime>(
    rt: &R,
    stale: fn(TtlCacheBuilder<u32, u32>) -> TtlCacheBuilder<u32, u32>,
) -> Cache {
    let cache = stale(TtlCache::builder(100)).build(rt).expect("valid settings");
    cache.insert_with_ttl(7, 70, ms(1));
    rt.sleep(ms(2)).await;
    Arc::new(cache)
}

async fn many_reads_in_an_outage_call_the_origin_only_twice<R: Runtime>(rt: R) {
    let (cache, origin) =
        (cache(&rt, |cache| cache.stale_on_error(3_600 * SECOND)).await, Origin::default());
    let fails = async || Err::<u32, _>(Failed(origin.next()));
    for _ in 0..500 {
        assert_eq!(cache.get_or_load(&7, fails).await.expect("expected the stale value"), 70);
    }
    // The first failure may be a fluke.
    assert!(origin.loads() <= 3, "{} loads", origin.loads());
    assert_eq!(cache.stats().stale, 500);
    // Without a stale value there is nothing else to return.
    for number in 1..4 {
        let failed = async || Err::<u32, _>(Failed(number));
        assert_eq!(
            cache.get_or_load(&8, failed).await.expect_err("the call should fail").failure(),
            Some(&Failed(number))
        );
    }
    // A new value ends the backoff.
    cache.insert_with_ttl(7, 71, ms(1));
    rt.sleep(ms(2)).await;
    assert_eq!(
        cache.get_or_load(&7, async || Ok::<_, Failed>(72)).await.expect("the load should succeed"),
        72
    );
}

in_virtual_time!(seeds = 5; many_reads_in_an_outage_call_the_origin_only_twice);

/// Reads key 7 every 100 ms for a minute, and returns the times of the origin calls, in seconds.
async fn asked<F: Future<Output = Option<u32>>>(
    rt: &Sim,
    read: impl Fn() -> F,
    origin: &Origin,
) -> Vec<u64> {
    let (begun, mut asked) = (rt.now(), Vec::new());
    for _ in 0..600 {
        let before = origin.loads();
        assert_eq!(read().await, Some(70));
        rt.sleep(ms(100)).await;
        asked.extend((before < origin.loads()).then(|| (rt.now() - begun).as_secs()));
    }
    asked
}

#[test]
fn the_backoff_grows_for_every_way_to_load() {
    Sim::run(0, |rt| async move {
        let expected = [0, 0, 1, 3, 7, 15, 31];
        let origin = Origin::default();
        let on_error = cache(&rt, |cache| cache.stale_on_error(3_600 * SECOND)).await;
        let read =
            || async { on_error.get_or_load(&7, async || Err(Failed(origin.next()))).await.ok() };
        assert_eq!(asked(&rt, read, &origin).await, expected);
        let well = async || Ok::<_, Failed>(71);
        assert_eq!(
            on_error.get_or_load(&7, well).await.ok(),
            Some(70),
            "the backoff should still apply"
        );
        rt.sleep(30 * SECOND).await;
        assert_eq!(on_error.get_or_load(&7, well).await.ok(), Some(71));

        let many = cache(&rt, |cache| cache.stale_on_error(3_600 * SECOND)).await;
        let fails = async |_: Vec<u32>| Err::<Vec<(u32, u32)>, _>(Failed(origin.next()));
        let read = || async { many.get_or_load_many(&[7], fails).await.ok()?.swap_remove(0) };
        assert_eq!(asked(&rt, read, &origin).await, expected);

        let revalidated = cache(&rt, |cache| cache.stale_while_revalidate(3_600 * SECOND)).await;
        let read = || async {
            let origin = origin.clone();
            revalidated.get_or_refresh(&7, async move || Err(Failed(origin.next()))).await.ok()
        };
        assert_eq!(asked(&rt, read, &origin).await, expected);
    });
}

/// A backoff ends with its entry, even if the entry is evicted.
#[test]
fn backoffs_take_no_memory_without_entries() {
    let run = || {
        Sim::run(0, |rt| async move {
            let cache = TtlCache::<u32, u32>::builder(10).shards(1);
            let cache = cache.stale_on_error(3_600 * SECOND).build(&rt).unwrap();
            for key in 0..5_000 {
                cache.insert_with_ttl(key, 1, ms(1));
                rt.sleep(ms(2)).await;
                let old = cache.get_or_load(&key, async || Err::<u32, _>("down")).await;
                assert_eq!(old.ok(), Some(1));
            }
            cache
        })
    };
    let mut cache = None;
    let left = allocation_counter::measure(|| cache = Some(run())).bytes_current;
    assert!(cache.is_some_and(|cache| cache.stats().expirations > 4_000));
    assert!(left < 50_000, "{left} bytes for 10 entries");
}

#[test]
fn a_stale_value_that_retain_rejects_is_never_served() {
    Sim::run(0, |rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10).default_ttl(ms(10)).stale_on_error(ms(1_000));
        let cache = cache.build(&rt).unwrap();
        cache.insert_many([(1, 10), (2, 20)]);
        rt.sleep(ms(20)).await;

        cache.retain(|key, _| *key != 1);
        assert_eq!(cache.get_or_load(&1, async || Err(())).await.ok(), None);
        assert_eq!(cache.get_or_load(&2, async || Err(())).await.ok(), Some(20));
    });
}
