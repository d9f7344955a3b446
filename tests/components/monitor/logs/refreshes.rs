//! A cache warns of the failures that its callers don't see, but not of every one.

use std::sync::Arc;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache, TtlCacheBuilder};
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio::time::Deadline;
use mtaio_sim::{Explore, Sim};
use mtaio_test::log::set_subscriber;
use mtaio_test::ms;

use super::{event_lines, logged, recorder};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const FAILED: &str = "WARN [] a background refresh failed";
const STALE: &str = "WARN [] a stale value was served because a load failed";

fn prices() -> TtlCacheBuilder<u32, u32> {
    TtlCache::builder(10_000).name("prices").default_ttl(SECOND).stale_on_error(HOUR)
}

/// Returns a cache whose first `keys` keys have an expired value.
async fn expired(
    rt: &Sim,
    builder: TtlCacheBuilder<u32, u32>,
    keys: u32,
) -> Arc<TtlCache<u32, u32>> {
    let cache = Arc::new(builder.build(rt).unwrap());
    for key in 0..keys {
        cache.insert(key, 0);
    }
    rt.sleep(2 * SECOND).await;
    cache
}

fn shared(rt: &Sim) -> DistributedCache<u32, u32> {
    let node = MemoryNode::new(rt, 1 << 20).unwrap();
    let shared = DistributedCache::builder().namespace("users").default_ttl(60 * SECOND);
    shared.node("ada", node).build(rt).unwrap()
}

fn warnings(mut lines: Vec<String>) -> Vec<String> {
    lines.retain(|line| line.starts_with("WARN"));
    lines
}

async fn bomb<T>() -> Result<T, &'static str> {
    panic!("on purpose")
}

#[test]
fn failed_refreshes_are_limited_for_each_cache_and_error_type() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = expired(&rt, prices().stale_while_revalidate(HOUR), 100).await;
        let other = expired(&rt, prices().stale_while_revalidate(HOUR), 1).await;
        for key in 0..50 {
            cache.get_or_refresh(&key, async || Err("down")).await.unwrap();
            rt.sleep(ms(1)).await;
        }
        cache.get_or_refresh(&50, async || Err(())).await.unwrap();
        rt.sleep(ms(1)).await;
        other.get_or_refresh(&0, async || Err("down")).await.unwrap();
        rt.sleep(10 * SECOND).await;

        for key in 51..53 {
            cache.get_or_refresh(&key, async || Err("down")).await.unwrap();
            rt.sleep(ms(1)).await;
        }
    });
    let line = |rest| format!("{FAILED} cache=\"prices\" error.type={rest}");
    let mut expected = vec![line("\"&str\""); 10];
    expected.extend(["\"()\"", "\"&str\"", "\"&str\" omitted=40", "\"&str\""].map(line));
    assert_eq!(warnings(lines), expected);
}

#[test]
#[ignore = "slow"]
fn an_open_breaker_causes_ten_warnings_in_ten_seconds_which_count_all_failures() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    let failures = Sim::run(0, async |rt| {
        let cache = expired(&rt, prices().stale_while_revalidate(HOUR), 5_000).await;
        let breaker = CircuitBreaker::builder(&rt).window(1).open_for(HOUR).build().unwrap();
        let policy = Policy::builder(&rt).breaker(&breaker).build().unwrap();
        let fetch = policy.wrap(async |_key: u32| Err::<u32, _>("down"));

        // A request per millisecond, until the first one of the second interval.
        for key in (0..5_000).cycle().take(10_001) {
            let fetch = fetch.clone();
            cache.get_or_refresh(&key, move || fetch(key)).await.unwrap();
            rt.sleep(ms(1)).await;
        }
        cache.stats().load_failures
    });

    let mut events = log.events();
    events.retain(|event| event.field("cache").is_some());
    let omitted = events.iter().map(|event| event.field("omitted").map(|it| it.parse().unwrap()));
    let mut expected = vec![None; 10];
    expected.push(Some(failures - 11));
    assert_eq!(omitted.collect::<Vec<Option<u64>>>(), expected);
    assert!(failures > 9_000, "most requests should start a refresh: {failures}");
}

#[test]
fn loads_that_fail_after_a_soft_timeout_are_limited_too() {
    let (lines, _) = logged(async |rt: Sim| {
        let builder = prices().soft_timeout(ms(1)).finish_loads_within(SECOND);
        let cache = expired(&rt, builder, 51).await;
        for keys in [0..50, 50..51] {
            for key in keys {
                cache.get_or_refresh(&key, std::future::pending::<Result<_, &str>>).await.unwrap();
            }
            rt.sleep(20 * SECOND).await;
        }
    });

    let fields = "cache=\"prices\" error.type=\"timeout\"";
    let abandoned = format!("WARN [] a load failed after its caller had left {fields}");
    let mut expected = vec![format!("{STALE} {fields}")];
    expected.extend(vec![abandoned.clone(); 10]);
    expected.push(format!("{abandoned} omitted=40"));
    assert_eq!(warnings(lines), expected);
}

#[test]
fn a_refresh_that_panics_is_logged_within_its_own_limit() {
    for load_limit in [None, Some(SECOND)] {
        let log = recorder();
        let _guard = set_subscriber(log.clone());
        let run = Explore::new().run_seed(0, async move |rt: Sim| {
            let mut builder = prices().stale_while_revalidate(HOUR);
            if let Some(limit) = load_limit {
                builder = builder.finish_loads_within(limit);
            }
            let cache = expired(&rt, builder, 40).await;
            for key in 0..20 {
                cache.get_or_refresh(&key, async || Err("down")).await.unwrap();
            }
            rt.sleep(ms(1)).await;
            for key in 20..40 {
                cache.get_or_refresh(&key, bomb).await.unwrap();
            }
            rt.sleep(ms(1)).await;
        });

        assert!(run.is_err(), "the panics should still end their tasks");
        let lines = |kind| vec![format!("{FAILED} cache=\"prices\" error.type={kind:?}"); 10];
        assert_eq!(warnings(event_lines(&log)), [lines("&str"), lines("panic")].concat());
    }
}

#[test]
fn a_panic_is_logged_after_a_soft_timeout_and_in_a_layered_cache() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    let run = Explore::new().run_seed(0, async |rt: Sim| {
        let cache = expired(&rt, prices().soft_timeout(ms(10)), 1).await;
        let clock = rt.clone();
        let load = async move || {
            clock.sleep(ms(20)).await;
            bomb().await
        };
        cache.get_or_refresh(&0, load).await.unwrap();
        rt.sleep(SECOND).await;

        let layered = LayeredCache::builder(&shared(&rt))
            .local_ttl(Duration::from_mins(1))
            .refresh_ahead(0.1)
            .build()
            .unwrap();
        layered.get_or_refresh(&0, async || Ok::<_, &str>(Some(0))).await.unwrap();
        rt.sleep(40 * SECOND).await;
        layered.get_or_refresh(&0, bomb).await.unwrap();
        rt.sleep(5 * SECOND).await;
    });

    assert!(run.is_err(), "the panics should still end their tasks");
    let expected = [
        format!("{STALE} cache=\"prices\" error.type=\"timeout\""),
        format!("{FAILED} cache=\"prices\" error.type=\"panic\""),
        format!("{FAILED} namespace=\"users\" error.type=\"panic\""),
    ];
    assert_eq!(warnings(event_lines(&log)), expected);
}

#[test]
fn stale_values_are_logged_once_a_minute() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = expired(&rt, prices(), 120).await;
        for key in 0..120 {
            assert_eq!(cache.get_or_load(&key, async || Err("down")).await.unwrap(), 0);
            rt.sleep(SECOND).await;
        }
    });
    assert_eq!(warnings(lines), vec![format!("{STALE} cache=\"prices\" error.type=\"&str\""); 2]);
}

#[test]
fn a_stale_value_that_hides_a_hung_origin_is_logged() {
    for builder in [prices(), prices().soft_timeout(ms(10)), prices().finish_loads_within(ms(10))] {
        let (lines, _) = logged(async |rt: Sim| {
            let cache = expired(&rt, builder, 1).await;
            for _ in 0..5 {
                let clock = rt.clone();
                let load = async move || {
                    clock.sleep(HOUR).await;
                    Ok::<_, &str>(1)
                };
                let read = cache.get_or_refresh(&0, load);
                let read = Deadline::after(&rt, SECOND).attach(read);
                assert_eq!(read.await.unwrap(), 0);
            }
            rt.sleep(2 * HOUR).await;
        });
        assert_eq!(warnings(lines), [format!("{STALE} cache=\"prices\" error.type=\"timeout\"")]);
    }
}

#[test]
fn a_cache_does_not_warn_of_an_error_that_it_returns_or_of_a_refresh_that_succeeds() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = expired(&rt, prices().stale_while_revalidate(HOUR), 1).await;
        assert_eq!(cache.get_or_refresh(&0, async || Ok::<_, &str>(1)).await.unwrap(), 0);
        cache.get_or_refresh(&1, async || Err("down")).await.unwrap_err();
        rt.sleep(SECOND).await;

        let layered = LayeredCache::builder(&shared(&rt))
            .local_ttl(Duration::from_mins(1))
            .stale_on_error(HOUR)
            .build()
            .unwrap();
        layered.get_or_load(&0, async || Err("down")).await.unwrap_err();
    });
    assert_eq!(warnings(lines), [""; 0]);
}

#[test]
fn a_layered_cache_logs_a_stale_value_with_the_type_of_the_origins_error() {
    let (lines, _) = logged(async |rt: Sim| {
        let layered = LayeredCache::builder(&shared(&rt))
            .local_ttl(Duration::from_mins(1))
            .stale_on_error(HOUR)
            .build()
            .unwrap();
        layered.get_or_load(&0, async || Ok::<_, &str>(Some(4))).await.unwrap();
        rt.sleep(120 * SECOND).await;

        for _ in 0..5 {
            assert_eq!(layered.get_or_load(&0, async || Err("down")).await.unwrap(), Some(4));
            rt.sleep(SECOND).await;
        }
    });
    assert_eq!(warnings(lines), [format!("{STALE} namespace=\"users\" error.type=\"&str\"")]);
}
