//! Near values while nodes are unreachable: the number of loads, and the age of the values.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::cache::{Invalidations, Invalidator, LayeredCache, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, on_every_runtime};

use crate::cache::shared::{Node, over, three};

type Cache = LayeredCache<u32, u64>;

const KEYS: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);

/// A cache over one node, with the source of its invalidations.
fn cache<R: Runtime>(rt: &R, keep: Option<Duration>) -> (Node, Invalidator, Cache) {
    let [node, ..] = three(rt, ms(0));
    let remote = over(std::slice::from_ref(&node), 1).build(rt);
    let (invalidator, told) = Invalidations::channel(100).expect("valid capacity");
    let builder = LayeredCache::builder(&remote.expect("valid settings")).invalidations(told);
    let builder = match keep {
        Some(period) => builder.keep_near_while_unreachable(period),
        None => builder,
    };
    (node, invalidator, builder.build().expect("valid settings"))
}

fn cut(node: &Node, invalidator: &Invalidator) {
    node.set_link(Link::Down);
    invalidator.lost();
}

on_every_runtime!(seeds = 10; near_values_can_be_configured_to_outlast_their_node);

async fn near_values_can_be_configured_to_outlast_their_node<R: Runtime>(rt: R) {
    for keep in [None, Some(60 * SECOND)] {
        let (node, invalidator, cache) = cache(&rt, keep);
        cache.insert(&1, &10).await.expect("`insert` should succeed");
        cut(&node, &invalidator);
        assert_eq!(cache.get(&1).await.ok(), keep.map(|_| Some(10)));
    }
}

/// Reads ten hot keys for ten seconds without the node, and returns the number of loads. Each value is the
/// time of its load, in milliseconds since the outage began.
async fn loads_in_an_outage(rt: &Sim, keep: Option<Duration>) -> u64 {
    let (node, invalidator, cache) = cache(rt, keep);
    for key in 0..KEYS {
        cache.insert(&key, &0).await.expect("`insert` should succeed");
    }
    // The near values are old, and no change was reported.
    rt.sleep(10 * SECOND).await;
    cut(&node, &invalidator);
    let (begun, loads) = (rt.now(), AtomicU64::new(0));
    let now = || (rt.now() - begun).as_millis() as u64;
    let load = async || {
        loads.fetch_add(1, Ordering::Relaxed);
        let value = now();
        rt.sleep(ms(3)).await;
        Ok::<_, ()>(Some(value))
    };
    while now() < 10_000 {
        for key in 0..KEYS {
            let value = cache.get_or_load(&key, load).await.expect("the load should succeed");
            let age = now() - value.expect("expected a value");
            assert!(Duration::from_millis(age) <= keep.unwrap_or(ms(3)), "{age} ms old");
        }
        rt.sleep(ms(10)).await;
    }
    let loads = loads.into_inner();

    // When the node is back and its breaker closed, changes are seen immediately.
    node.set_link(Link::Up);
    invalidator.lost();
    rt.sleep(10 * SECOND).await;
    for key in 0..KEYS {
        cache.get(&key).await.expect("`get` should succeed");
        cache.remote().insert(&key, &77).await.expect("`insert` should succeed");
        invalidator.key(format!("mtaio:v1:{key}").into_bytes());
        assert_eq!(cache.get(&key).await.ok(), Some(Some(77)));
    }
    loads
}

#[test]
fn the_origin_is_called_once_per_key_and_period() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(3)), |rt| async move {
        let loads = loads_in_an_outage(&rt, Some(SECOND)).await;
        assert!((80..=100).contains(&loads), "{loads} loads");
        let loads = loads_in_an_outage(&rt, None).await;
        assert!(loads > 2_000, "{loads} loads");
    });
}

#[test]
fn the_grace_period_starts_when_the_connection_is_lost() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let (node, invalidator, cache) = cache(&rt, Some(SECOND));
        for key in 0..4 {
            cache.insert(&key, &10).await.unwrap();
        }
        rt.sleep(SECOND).await;
        cut(&node, &invalidator);
        rt.sleep(ms(600)).await;
        assert_eq!(cache.get(&0).await.ok(), Some(Some(10)));
        // Another loss in the same outage, such as that of another node, does not restart the time.
        invalidator.lost();
        assert_eq!(cache.get(&0).await.ok(), Some(Some(10)));
        assert_eq!(cache.get(&1).await.ok(), Some(Some(10)));
        rt.sleep(ms(400)).await;
        for key in 0..3 {
            assert!(cache.get(&key).await.is_err(), "{key}: the grace period should be over");
        }

        // After a short disconnect, the node is read once.
        node.set_link(Link::Up);
        invalidator.lost();
        rt.sleep(10 * SECOND).await;
        assert_eq!(cache.get(&3).await.ok(), Some(Some(10)));
    });
}

#[test]
fn local_changes_are_not_reverted() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let (node, invalidator, cache) = cache(&rt, Some(SECOND));
        for key in 0..4 {
            cache.insert(&key, &10).await.unwrap();
        }
        cut(&node, &invalidator);
        // Before and after the loss is detected.
        cache.insert(&0, &11).await.unwrap_err();
        cache.remove(&1).await.unwrap_err();
        assert_eq!(cache.get_many(&[2, 3]).await.ok(), Some(vec![Some(10), Some(10)]));
        cache.insert(&2, &11).await.unwrap_err();
        cache.remove(&3).await.unwrap_err();
        for key in 0..4 {
            assert!(
                cache.get(&key).await.is_err(),
                "{key} may have changed, so the read should fail"
            );
        }
        let loaded = cache.get_or_load(&0, async || Ok::<_, ()>(Some(12))).await;
        assert_eq!((loaded.ok(), cache.get(&0).await.ok()), (Some(Some(12)), Some(Some(12))));
    });
}

/// Each failed attempt to connect is another loss. The origin may take longer than the time between them.
#[test]
fn a_load_is_kept_and_shared_although_the_node_is_lost_again() {
    Sim::run(0, |rt| async move {
        let (node, invalidator, cache) = cache(&rt, Some(10 * SECOND));
        cut(&node, &invalidator);
        let loads = AtomicU64::new(0);
        let load = async || {
            loads.fetch_add(1, Ordering::Relaxed);
            rt.sleep(SECOND).await;
            Ok::<_, ()>(Some(10))
        };
        let late = async || {
            rt.sleep(ms(500)).await;
            invalidator.lost();
            cache.get_or_load(&1, &load).await.ok()
        };
        let (first, second) = futures::join!(cache.get_or_load(&1, &load), late());
        assert_eq!((first.ok(), second), (Some(Some(10)), Some(Some(10))));
        assert_eq!((cache.get(&1).await.ok(), loads.into_inner()), (Some(Some(10)), 1));
    });
}

/// So it can be served instead of an error for the whole period, however late it is read.
#[test]
fn a_doubtful_value_expires_when_it_is_read() {
    Sim::run(0, |rt| async move {
        let [node, ..] = three(&rt, ms(0));
        let remote = over(std::slice::from_ref(&node), 1).build(&rt);
        let (invalidator, told) = Invalidations::channel(9).unwrap();
        let cache = LayeredCache::builder(&remote.unwrap()).invalidations(told);
        let cache = cache.stale_on_error(SECOND).build().unwrap();
        cache.insert(&1, &10).await.unwrap();
        cut(&node, &invalidator);
        assert!(cache.get(&2).await.is_err(), "an uncached key should fail");
        rt.sleep(5 * SECOND).await;
        assert_eq!(cache.get(&1).await.ok(), Some(Some(10)));
        rt.sleep(2 * SECOND).await;
        assert!(cache.get(&1).await.is_err(), "the value should have expired");
    });
}
