//! A layered cache whose origin is down.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::LayeredCache;
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::{alone, over, three};

const SECOND: Duration = Duration::from_secs(1);

/// With a stale value to return, loads from a failing origin back off. The nodes are still queried every
/// time.
#[test]
fn a_failing_origin_is_backed_off() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes[..1], 1).default_ttl(SECOND);
        let remote = remote.build(&rt).unwrap();
        let cache = LayeredCache::builder(&remote)
            .local_ttl(Duration::from_mins(1))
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
