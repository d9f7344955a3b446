//! Insertions while the nodes are down are kept in the near cache, and written when the nodes are back.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::cache::{
    DistributedCache, DistributedError, Invalidations, LayeredCache, Link, NodeFaults,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{first_seeds, ms, on_every_runtime};

use crate::cache::shared::{alone, over, three};

const SECOND: Duration = Duration::from_secs(1);

on_every_runtime!(seeds = 10; keeping_unwritten_values_can_be_enabled);

async fn keeping_unwritten_values_can_be_enabled<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = over(&nodes[..1], 1).build(&rt).expect("valid settings");
    let plain = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_secs(60))
        .build()
        .expect("valid settings");
    let keeps = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_secs(60))
        .keep_writes_while_unreachable(60 * SECOND);
    let keeps = keeps.build().expect("valid settings");
    keeps.insert(&1, &10).await.expect("`insert` should succeed");
    nodes[0].set_link(Link::Down);
    let failed = plain.insert(&1, &11).await.expect_err("should fail during the outage");
    assert!(matches!(failed, DistributedError::Quorum(_)));
    keeps.insert(&1, &11).await.expect("`insert` should succeed");
    assert_eq!(keeps.get(&1).await.ok(), Some(Some(11)));
    assert!(plain.get(&1).await.is_err());
}

#[test]
fn an_unwritten_value_is_kept_and_written_later() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes[..1], 1).build(&rt).unwrap();
        let (invalidator, told) = Invalidations::channel(9).unwrap();
        let cache = LayeredCache::builder(&remote).invalidations(told);
        let cache = cache.keep_writes_while_unreachable(10 * SECOND).build().unwrap();
        for key in 0..3 {
            cache.insert(&key, &10).await.unwrap();
        }
        nodes[0].set_link(Link::Down);
        invalidator.lost();
        cache.insert(&1, &11).await.unwrap();
        cache.remove(&2).await.unwrap_err();
        for _ in 0..9 {
            // Each failed attempt to connect is another loss.
            invalidator.lost();
            assert_eq!(cache.get(&1).await.ok(), Some(Some(11)));
            rt.sleep(SECOND).await;
        }
        rt.sleep(SECOND).await;
        assert!(cache.get(&1).await.is_err(), "the value should have expired");

        nodes[0].set_link(Link::Up);
        invalidator.lost();
        // The breaker of `over` is open for 5 s.
        rt.sleep(7 * SECOND).await;
        let other = alone(&rt, &nodes, 0);
        assert_eq!(other.get_many(&[0, 1, 2]).await.ok(), Some(vec![Some(10), Some(11), None]));
        assert_eq!(cache.get(&1).await.ok(), Some(Some(11)));
    });
}

/// With a stale value to return, loads from a failing origin back off. The nodes are still queried every
/// time.
#[test]
fn a_failing_origin_is_backed_off() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes[..1], 1).default_ttl(SECOND);
        let remote = remote.build(&rt).unwrap();
        let cache = LayeredCache::builder(&remote)
            .local_ttl(Duration::from_secs(60))
            .stale_on_error(3_600 * SECOND);
        let cache = cache.build().unwrap();
        cache.insert(&1, &10).await.unwrap();
        rt.sleep(2 * SECOND).await;
        let loads = AtomicU64::new(0);
        let fails = async || {
            loads.fetch_add(1, Ordering::Relaxed);
            Err::<Option<u64>, _>("down")
        };
        for _ in 0..500 {
            assert_eq!(cache.get_or_load(&1, fails).await.ok(), Some(Some(10)));
            rt.sleep(ms(20)).await;
        }
        assert_eq!(
            loads.load(Ordering::Relaxed),
            5,
            "expected two loads at 0 s, and one at 1, 3 and 7 s"
        );
        alone(&rt, &nodes, 0).insert(&1, &11).await.unwrap();
        assert_eq!(cache.get_or_load(&1, fails).await.ok(), Some(Some(11)));
    });
}

/// A successful insertion reaches the nodes, so one that can't be replayed fails.
#[test]
fn only_values_that_the_nodes_will_get_are_kept() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let tagged = over(&nodes[..1], 1).tags_of(|_, _| ["all"]).build(&rt);
        let tagged = LayeredCache::builder(&tagged.unwrap()).local_ttl(Duration::from_secs(60));
        let tagged = tagged.keep_writes_while_unreachable(60 * SECOND).build().unwrap();
        nodes[0].set_link(Link::Down);
        tagged.insert(&1, &10).await.unwrap_err();

        nodes[0].set_link(Link::Up);
        let large = DistributedCache::<u32, Vec<u8>>::builder()
            .namespace("mtaio")
            .node("ada", nodes[0].clone());
        let large = large.max_value_size(4 << 20).build(&rt).unwrap();
        let large = LayeredCache::builder(&large)
            .local_ttl(Duration::from_secs(60))
            .keep_writes_while_unreachable(60 * SECOND);
        let large = large.build().unwrap();
        large.insert(&2, &vec![0; 2 << 20]).await.expect_err("the size limit should apply");
        assert_eq!(large.get(&2).await.ok(), Some(None));
        nodes[0].set_link(Link::Down);
        let mut kept = 0;
        while large.insert(&kept, &vec![0; 500_000]).await.is_ok() {
            kept += 1;
            assert!(kept < 100, "at most 16 MiB should be kept");
        }
        assert!(kept > 30, "{kept}");
    });
}

#[test]
fn an_older_value_does_not_replace_it_after_the_outage() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes[..1], 1).build(&rt).unwrap();
        let (invalidator, told) = Invalidations::channel(9).unwrap();
        let cache = LayeredCache::builder(&remote).invalidations(told);
        let cache = cache.keep_writes_while_unreachable(10 * SECOND).build().unwrap();
        cache.insert(&1, &10).await.unwrap();
        nodes[0].set_link(Link::Down);
        cache.insert(&1, &11).await.unwrap();
        nodes[0].set_link(Link::Up);
        for _ in 0..30 {
            invalidator.lost();
            assert_eq!(cache.get(&1).await.ok(), Some(Some(11)));
            rt.sleep(ms(100)).await;
        }
    });
}

/// A concurrent read may replace the value that exists only in this process.
#[test]
fn an_insertion_that_succeeds_is_seen() {
    Sim::explore(Explore::new().seeds(first_seeds(50)), |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes[..1], 1).build(&rt).unwrap();
        let cache = LayeredCache::builder(&remote)
            .local_ttl(Duration::from_secs(60))
            .keep_writes_while_unreachable(10 * SECOND);
        let cache = cache.build().unwrap();
        nodes[0].set_link(Link::Down);
        nodes[0].set_faults(NodeFaults::new().latency(ms(0), ms(20))).unwrap();
        let load = async || Ok::<_, ()>(Some(10));
        let (inserted, loaded) = futures::join!(cache.insert(&1, &11), cache.get_or_load(&1, load));
        assert!(loaded.is_ok());
        if inserted.is_ok() {
            assert_eq!(cache.get(&1).await.ok(), Some(Some(11)));
        }
    });
}
