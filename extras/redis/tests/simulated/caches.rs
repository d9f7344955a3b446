//! Shared caches on the simulated Redis.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use mtaio::cache::{CacheNode, DistributedCache, Invalidation, LayeredCache, LayeredCacheBuilder};
use mtaio::monitor::{Page, Registry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::caches::promises::{Client, check};
use mtaio_test::caches::slow_loads;
use mtaio_test::ms;

const TTL: Duration = Duration::from_secs(10);
const KEEP_REMOVALS: Duration = Duration::from_secs(1);

/// A server with a round trip of 20 ms.
fn start(rt: &Sim, has_tracking: bool) -> (Net, Redis) {
    let net = Net::new(rt);
    net.set_all_links(Link::new().latency(ms(10)));
    let redis = Redis::new(rt);
    redis.listen(&net.host("redis"), 6379).unwrap();
    if !has_tracking {
        redis.intercept(|command| (command[0] == b"CLIENT").then(|| Reply::Error("NOPERM".into())));
    }
    (net, redis)
}

fn node(net: &Net, name: &str, tracked: &str) -> RedisNode {
    let host = net.host(name);
    let connect = async move |to: Address| host.connect(&to.to_string()).await;
    let builder = RedisNode::builder(Endpoint::new("redis", 6379)).track(tracked);
    builder.build(&net.host(name), connect).unwrap()
}

fn instance(net: &Net, name: &str) -> LayeredCacheBuilder<u32, u32> {
    let node = node(net, name, "users:");
    let shared = DistributedCache::<u32, u32>::builder()
        .node("cache-1", node.clone())
        .namespace("users")
        .default_ttl(TTL)
        .keep_removals(KEEP_REMOVALS)
        .tags_of(|key, _| (*key == 1).then_some("one"));
    LayeredCache::builder(&shared.build(&net.host(name)).unwrap())
        .invalidations(node.invalidations(20).unwrap())
        .stale_on_error(100 * TTL)
}

/// What a read returns while the origin is down.
async fn fallback(cache: &LayeredCache<u32, u32>, key: u32) -> Option<u32> {
    cache.get_or_load(&key, async || Err(())).await.ok().flatten()
}

#[test]
fn promises_hold_with_and_without_tracking() {
    for has_tracking in [true, false] {
        Sim::explore(Explore::new().seeds(0..5), |rt| async move {
            let (net, _) = start(&rt, has_tracking);
            net.set_all_links(Link::new().latency(ms(1)).jitter(ms(3)).partial_io(0.2));
            let client =
                |name| Client::new(node(&net, name, ""), |node| node.invalidations(1_000).ok());
            check(&rt, ["a", "b"].map(client), has_tracking).await;
        });
    }
}

#[test]
fn a_slow_load_is_cached_unless_its_key_changes() {
    Sim::run(0, |rt| async move {
        let (net, _) = start(&rt, true);
        let connect = || {
            let node = node(&net, "api", "");
            let invalidations = node.invalidations(1_000).ok();
            (node, invalidations)
        };
        slow_loads::check(&rt, connect).await;
    });
}

#[test]
fn a_load_that_cannot_check_the_server_for_too_long_is_not_stored() {
    Sim::run(0, |rt| async move {
        let (net, _) = start(&rt, true);
        let [a, b] = ["a", "b"].map(|name| instance(&net, name).build().unwrap());
        let load = async || {
            net.partition(["a"], ["redis"]);
            b.remove(&0).await.unwrap();
            rt.sleep(10 * KEEP_REMOVALS).await;
            net.heal();
            rt.sleep(10 * KEEP_REMOVALS).await;
            Ok::<_, ()>(Some(7))
        };
        a.get_or_load(&0, load).await.unwrap();
        assert_eq!(b.get(&0).await.ok(), Some(None));

        a.get_or_load(&0, async || Ok::<_, ()>(Some(8))).await.unwrap();
        assert_eq!(b.get(&0).await.ok(), Some(Some(8)), "the next load should be stored");
    });
}

#[test]
fn the_server_reports_the_expiry_of_a_key_that_nobody_reads() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt, true);
        redis.call(&[b"SET", b"ada", b"36", b"PX", b"500"]);
        let begun = rt.now();
        let node = node(&net, "a", "");
        node.insert(b"bob", b"41", Some(ms(600))).await.unwrap();

        let changes: Vec<_> = node.invalidations(10).unwrap().take(2).collect().await;
        assert_eq!(changes, [*b"ada", *b"bob"].map(|key| Invalidation::Key(key.into())));
        assert!(rt.now() - begun < ms(900));
    });
}

#[test]
fn a_batch_that_expired_long_ago_replaces_errors() {
    Sim::run(0, |rt| async move {
        let (net, _) = start(&rt, true);
        let cache = instance(&net, "a").build().unwrap();
        // More than the buffer of invalidations holds.
        let keys: Vec<u32> = (0..50).collect();
        let load = async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, 7)));
        cache.get_or_load_many(&keys, load).await.unwrap();

        rt.sleep(30 * TTL).await;
        for key in keys {
            assert_eq!(fallback(&cache, key).await, Some(7), "key {key}");
        }
        net.host("redis").crash();
        assert_eq!(fallback(&cache, 0).await, Some(7));
    });
}

#[test]
fn a_hot_key_never_fails_around_its_expiry() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let (net, _) = start(&rt, true);
        net.set_all_links(Link::new().latency(ms(1)).jitter(ms(3)).partial_io(0.2));
        let cache = instance(&net, "a").build().unwrap();
        cache.insert(&0, &7).await.unwrap();
        rt.sleep(TTL - ms(50)).await;
        let read = async |delay| {
            for _ in 0..40 {
                rt.sleep(ms(delay)).await;
                assert_eq!(fallback(&cache, 0).await, Some(7));
            }
        };
        join_all((1..5).map(read)).await;
    });
}

#[test]
fn an_invalidated_value_stays_gone_after_its_traces_have_expired() {
    for delay in [TTL / 2, TTL - ms(100), TTL, 2 * TTL] {
        for change in ["remove", "clear", "tag", "replace", "flush"] {
            Sim::run(0, |rt| async move {
                let (net, redis) = start(&rt, true);
                let [a, b] = ["a", "b"].map(|name| instance(&net, name).build().unwrap());
                let key = u32::from(change == "tag");
                a.insert(&key, &7).await.unwrap();

                rt.sleep(delay).await;
                match change {
                    "remove" => b.remove(&key).await.unwrap(),
                    "clear" => b.clear().await.unwrap(),
                    "tag" => b.invalidate_tag("one").await.unwrap(),
                    "replace" => b.insert(&key, &8).await.unwrap(),
                    _ => drop(redis.call(&[b"FLUSHDB"])),
                }
                rt.sleep(2 * TTL).await;
                assert_eq!(fallback(&a, key).await, None, "{change} after {delay:?}");
            });
        }
    }
}

#[test]
fn an_expiry_after_a_lost_connection_proves_nothing() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt, true);
        let cache = instance(&net, "a").build().unwrap();
        cache.insert(&0, &7).await.unwrap();

        let host = net.host("redis").restart();
        redis.call(&[b"SET", b"users:v1:0", b"an unreported change", b"EX", b"15"]);
        redis.listen(&host, 6379).unwrap();
        while cache.get(&2).await.is_err() {
            rt.sleep(ms(100)).await;
        }
        rt.sleep(2 * TTL).await;
        assert_eq!(fallback(&cache, 0).await, None);
    });
}

#[test]
fn only_a_lost_connection_is_a_problem() {
    for has_tracking in [true, false] {
        Sim::run(0, |rt| async move {
            let (net, _) = start(&rt, has_tracking);
            let cache = instance(&net, "a").build().unwrap();
            let registry = Registry::new();
            let watched = cache.clone();
            registry.watch("users", move || watched.clone()).unwrap();
            let page = Page::new(&rt, "shop", &registry);

            for _ in 0..10 {
                let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
                assert_eq!(problems, [""; 0]);
                cache.get_or_load(&0, async || Ok::<_, ()>(Some(7))).await.unwrap();
                rt.sleep(ms(700)).await;
            }
            assert_eq!(cache.stats().losses, 0);

            net.host("redis").crash();
            for _ in 0..5 {
                cache.get(&2).await.unwrap_err();
                rt.sleep(ms(2_000)).await;
            }
            assert_eq!(cache.stats().losses, 1, "failed reconnections should not count");
            assert!(page.problems().iter().any(|problem| problem.to_string().contains("lost")));
        });
    }
}

#[test]
fn clear_has_a_timeout_for_each_step_of_a_long_scan() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt, true);
        for number in 0..40_000 {
            redis.call(&[b"SET", number.to_string().as_bytes(), b""]);
        }
        let cache = instance(&net, "a").build().unwrap();
        let keys: Vec<u32> = (0..100).collect();
        cache.remote().insert_many(keys.iter().zip(&keys)).await.unwrap();

        let begun = rt.now();
        cache.clear().await.unwrap();
        assert!(rt.now() - begun > KEEP_REMOVALS);
        assert_eq!(
            redis.call(&[b"DBSIZE"]),
            Reply::Integer(40_001),
            "the marker should still exist"
        );

        let begun = rt.now();
        let cut = async {
            rt.sleep(ms(100)).await;
            net.partition(["a"], ["redis"]);
        };
        join(cache.clear(), cut).await.0.unwrap_err();
        assert!(rt.now() - begun < ms(1_200));
    });
}

#[test]
fn eight_instances_load_a_hot_key_once_per_period() {
    for has_tracking in [true, false] {
        Sim::explore(Explore::new().seeds(0..2), |rt| async move {
            let (net, _) = start(&rt, has_tracking);
            let build =
                |number| instance(&net, &format!("api-{number}")).refresh_ahead(0.5).build();
            let caches: Vec<_> = (0..8).map(|number| build(number).unwrap()).collect();
            caches[0].insert(&1, &0).await.unwrap();

            let loads = Arc::new(AtomicU32::new(0));
            let end = rt.now() + 10 * TTL;
            let read = async |cache: &LayeredCache<u32, u32>| {
                while rt.now() < end {
                    let begun = rt.now();
                    let sleep = rt.sleep(ms(if rt.entropy() % 10 < 1 { 2_000 } else { 400 }));
                    let counter = Arc::clone(&loads);
                    let load = || async move {
                        let number = counter.fetch_add(1, Ordering::SeqCst) + 1;
                        sleep.await;
                        Ok::<_, ()>(Some(number))
                    };
                    let value = cache.get_or_refresh(&1, load).await.unwrap().unwrap();
                    assert!(rt.now() - begun < ms(200), "a caller waited for the origin");
                    assert!(value + 1 >= loads.load(Ordering::SeqCst), "a refresh was missed");
                    rt.sleep(ms(200)).await;
                }
            };
            join_all(caches.iter().map(read)).await;
            let loads = loads.load(Ordering::SeqCst);
            assert!((15..=20).contains(&loads), "{loads} loads in 20 periods");
        });
    }
}
