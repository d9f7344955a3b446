//! Callers whose deadlines are shorter than `node_timeout`.

use mtaio::cache::{LayeredCache, Link, NodeFaults};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

use crate::cache::shared::{alone, three};

in_virtual_time!(
    seeds = 5;
    a_silent_node_is_bypassed_until_it_responds,
    hurried_callers_never_eject_a_slow_node,
);

async fn a_silent_node_is_bypassed_until_it_responds<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let shared = alone(&rt, &nodes, 0);
    let cache =
        LayeredCache::builder(&shared).local_ttl(ms(60_000)).build().expect("valid settings");

    nodes[0].set_link(Link::Silent);
    for key in 0..100 {
        let load = cache.get_or_load(&key, async || Ok::<_, ()>(Some(7)));
        let is_loaded = matches!(timeout(&rt, ms(800), load).await, Ok(Ok(Some(7))));
        assert_eq!(is_loaded, key >= 3, "call {key}");
        rt.sleep(ms(100)).await;
    }
    assert_eq!(shared.stats().unreachable, 1);

    nodes[0].set_link(Link::Up);
    rt.sleep(ms(2_100)).await;
    shared.insert(&1, &1).await.expect("`insert` should succeed");
    assert_eq!(shared.stats().unreachable, 0);
}

async fn hurried_callers_never_eject_a_slow_node<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    nodes[0].set_faults(NodeFaults::new().latency(ms(200), ms(950))).expect("valid settings");
    let shared = alone(&rt, &nodes, 0);
    for key in 0..100 {
        let begun = rt.now();
        assert!(!matches!(timeout(&rt, ms(100), shared.get(&key)).await, Ok(Ok(_))));
        assert!(rt.now() - begun >= ms(100), "call {key} was rejected");
    }
    shared.insert(&1, &1).await.expect("`insert` should succeed");
}
